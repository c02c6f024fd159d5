//! The scenario for DNS: the `resolv.conf` of each policy, and the response to each type of query for each kind of name.

use super::Observations;
use super::probe::DEADLINE;
use super::site::{SERVICES, Site};
use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};
use kubus_tests::traffic::inside;
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{TcpStream, UdpSocket};

const SERVER: &str = "10.96.0.10:53";
/// The name server in the sandbox's `resolv.conf`.
const UPSTREAM: &str = "198.51.100.2:53";
/// Names and the types to query for each. `~` stands for the domain of the Services.
const QUERIES: [(&str, &str); 7] = [
    ("web~ WeB~ headless~ portless~ idle~ missing~ outside~ alias~ loop~ dangling~", "A AAAA SRV TXT CNAME MX SOA NS"),
    ("a.web~ 10-0-0-1.web~ 10-0-0-2.web~ c.web~ a.headless~ 10-0-0-2.headless~ c.headless~ www.outside~", "A SRV"),
    ("_http._tcp.web~ _dns._udp.web~ _http._udp.web~ _tcp.web~ _http._tcp.headless~ _http._tcp.a.headless~", "A SRV"),
    ("cluster.local svc.cluster.local kube-public.svc.cluster.local missing.svc.cluster.local", "A NS SOA"),
    ("1-2-3-4.default.pod.cluster.local 1-2-3-4.missing.pod.cluster.local x.default.pod.cluster.local", "A AAAA"),
    ("dns-version.cluster.local ns.dns.cluster.local example.org missing.example.org", "A TXT"),
    ("20.0.96.10.in-addr.arpa 1.0.0.10.in-addr.arpa 2.0.0.10.in-addr.arpa 3.0.0.10.in-addr.arpa", "PTR A"),
];

/// The names and specs of pods, one for each `dnsPolicy`.
pub fn pod_specs() -> [(&'static str, Value); 4] {
    let options = json!([{"name": "ndots", "value": "2"}, {"name": "edns0"}]);
    let own = json!({"nameservers": ["192.0.2.53", "192.0.2.54", "192.0.2.55"], "searches": ["example.org"], "options": options});
    [
        ("client", json!({"dnsConfig": own})),
        ("a", json!({"dnsPolicy": "Default", "dnsConfig": own})),
        ("b", json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.53"]}})),
        ("host", json!({"dnsPolicy": "ClusterFirstWithHostNet", "hostNetwork": true})),
    ]
}

/// Serves one address, that of `example.org`, until the test ends.
pub fn serve_upstream() {
    let socket = UdpSocket::bind(UPSTREAM).expect("the sandbox's name server port");
    std::thread::spawn(move || {
        let mut bytes = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut bytes) {
            let mut response = Message::from_vec(&bytes[..length]).expect("a query").into_response();
            let query = response.queries[0].clone();
            if query.name().to_ascii() != "example.org." {
                response.metadata.response_code = ResponseCode::NXDomain;
            } else if query.query_type() == RecordType::A {
                response.add_answer(Record::from_rdata(query.name().clone(), 60, RData::A(A::new(192, 0, 2, 80))));
            }
            _ = socket.send_to(&response.to_vec().expect("a response"), client);
        }
    });
}

pub fn create_services(site: &Site) {
    let ports = |http, dns| json!([{"name": "http", "port": http}, {"name": "dns", "port": dns, "protocol": "UDP"}]);
    let alias = |target: &str| json!({"type": "ExternalName", "externalName": expand(target)});
    for (name, spec) in [
        ("web", json!({"clusterIP": "10.96.0.20", "ports": ports(80, 53)})),
        ("headless", json!({"clusterIP": "None", "ports": ports(80, 53)})),
        ("portless", json!({"clusterIP": "None"})),
        ("idle", json!({"clusterIP": "None", "ports": ports(80, 53)})),
        ("outside", alias("example.org")),
        ("alias", alias("web~")),
        ("loop", alias("loop~")),
        ("dangling", alias("missing~")),
    ] {
        site.create(SERVICES, &json!({"metadata": {"name": name}, "spec": spec}));
    }
    let endpoints = json!([
        {"addresses": ["10.0.0.1"], "hostname": "a"},
        {"addresses": ["10.0.0.2"]},
        {"addresses": ["10.0.0.3"], "hostname": "c", "conditions": {"ready": false}},
    ]);
    for (service, ports) in [("web", ports(8_080, 5_353)), ("headless", ports(8_080, 5_353)), ("portless", json!([]))] {
        site.create_slice(service, json!({}), &ports, &endpoints);
    }
}

fn expand(name: &str) -> String {
    name.replace('~', ".default.svc.cluster.local")
}

pub fn observe(site: &Site) -> Observations {
    let mut seen = Observations::new();
    for (name, _) in pod_specs() {
        let text = std::fs::read_to_string(site.pod(name).process.join("root/etc/resolv.conf")).expect("a resolv.conf");
        // The kubelet lists options in random order.
        let (settings, options) = text.split_once("options ").unwrap_or((&text, ""));
        let options: std::collections::BTreeSet<&str> = options.split_whitespace().collect();
        seen.insert(format!("resolv.conf of {name}"), format!("{settings:?} {options:?}"));
    }
    seen.extend(inside(&site.pod("client").network(), || {
        let mut seen = Observations::new();
        for (names, kinds) in QUERIES {
            for (name, kind) in names.split(' ').flat_map(|name| kinds.split(' ').map(move |kind| (name, kind))) {
                seen.insert(format!("DNS {name} {kind}"), describe(over_udp(&query(name, kind))));
            }
        }
        seen
    }));
    seen.extend(inside(&site.pod("host").network(), || {
        let query = query("web~", "A");
        [("UDP", over_udp(&query)), ("TCP", over_tcp(&query))]
            .map(|(protocol, response)| (format!("DNS from the host network over {protocol}"), describe(response)))
    }));
    seen
}

fn query(name: &str, kind: &str) -> Vec<u8> {
    let mut message = Message::query();
    message
        .add_query(Query::query(Name::from_ascii(expand(name) + ".").expect("a name"), kind.parse().expect("a type")));
    let mut edns = Edns::new();
    edns.set_max_payload(1_232);
    message.edns = Some(edns);
    message.to_vec().expect("a query")
}

fn over_udp(query: &[u8]) -> std::io::Result<Vec<u8>> {
    let (socket, mut response) = (UdpSocket::bind("0.0.0.0:0")?, [0; 4_096]);
    socket.connect(SERVER)?;
    socket.set_read_timeout(Some(DEADLINE))?;
    socket.send(query)?;
    let length = socket.recv(&mut response)?;
    Ok(response[..length].to_vec())
}

fn over_tcp(query: &[u8]) -> std::io::Result<Vec<u8>> {
    let (mut stream, mut length) = (TcpStream::connect(SERVER)?, [0; 2]);
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(&[&u16::try_from(query.len()).expect("short").to_be_bytes()[..], query].concat())?;
    stream.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response)?;
    Ok(response)
}

/// A response without what varies or is configured: the order of records, TTLs and the serial number.
fn describe(response: std::io::Result<Vec<u8>>) -> String {
    let message = Message::from_vec(&response.expect("cluster DNS responds")).expect("a message");
    let record = |record: &Record| {
        let data = match &record.data {
            RData::SOA(zone) => format!("{} {}", zone.mname, zone.rname),
            data => data.to_string(),
        };
        format!("{} {} {data}", record.name, record.record_type()).replace(".default.svc.cluster.local.", "~")
    };
    let sections = [&message.answers, &message.authorities, &message.additionals].map(|records| {
        let mut lines: Vec<String> = records.iter().map(record).collect();
        lines.sort();
        lines.join(", ")
    });
    let (metadata, has_edns) = (&message.metadata, message.edns.is_some());
    format!("{:?} aa={} edns={has_edns} [{}]", metadata.response_code, metadata.authoritative, sections.join(" | "))
}
