//! The scenario for Services and host ports: clients in a pod, on the node and outside live through endpoint changes.

use super::probe::{NONE, PORT, Probe, serve, settle};
use super::site::{Pod, SERVICES, SLICES, Site};
use super::{KUBUS, Observations};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};

const HOST_PORT: u16 = 9_100;
const PROXY_NAME: &str = "service.kubernetes.io/service-proxy-name";
const HEADLESS: &str = "service.kubernetes.io/headless";

/// The addresses of the Service with this number.
struct Addresses {
    cluster: Ipv4Addr,
    external: Ipv4Addr,
    load_balancer: Ipv4Addr,
    node_port: u16,
}

impl Addresses {
    fn of(site: &Site, service: u8) -> Self {
        Self {
            cluster: Ipv4Addr::new(10, 96, 0, 100 + service),
            external: Ipv4Addr::new(198, 18, site.number, service),
            load_balancer: Ipv4Addr::new(198, 19, site.number, service),
            node_port: 30_000 + u16::from(service),
        }
    }

    /// A probe for each address from each client.
    fn probes(&self, site: &Site, pod: &Pod) -> Vec<Probe> {
        let servers = [
            ("cluster IP", (self.cluster, PORT)),
            ("external IP", (self.external, PORT)),
            ("load balancer", (self.load_balancer, PORT)),
            ("node port", (site.node_address, self.node_port)),
        ];
        let mut all: Vec<Probe> =
            servers.into_iter().flat_map(|(name, to)| probes(site, pod, name, to.into())).collect();
        all.retain(|probe| probe.name != "outside to cluster IP");
        all
    }

    /// Creates the Service with more `labels` and `spec`.
    fn create(&self, site: &Site, name: &str, labels: &Value, mut spec: Value) {
        spec["type"] = "LoadBalancer".into();
        spec["loadBalancerClass"] = "example.com/manual".into();
        spec["clusterIP"] = json!(self.cluster);
        spec["externalIPs"] = json!([self.external]);
        spec["ports"] = ports(&json!({"port": PORT, "nodePort": self.node_port}));
        site.create(SERVICES, &json!({"metadata": {"name": name, "labels": labels}, "spec": spec}));
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": self.load_balancer}]}}});
        site.patch(&format!("{SERVICES}/{name}/status"), &status);
    }
}

fn probes(site: &Site, pod: &Pod, name: &str, server: SocketAddr) -> [Probe; 3] {
    [("pod", &pod.network()), ("node", &site.node), ("outside", &site.outside)]
        .map(|(client, network)| Probe::new(format!("{client} to {name}"), network, server))
}

/// A TCP and a UDP port with these fields.
fn ports(fields: &Value) -> Value {
    let port = |protocol: &str| {
        let mut port = fields.clone();
        (port["name"], port["protocol"]) = (protocol.to_lowercase().into(), protocol.into());
        port
    };
    json!([port("TCP"), port("UDP")])
}

/// Runs `observe` on all probes at once.
fn each(probes: &mut [Probe], step: &str, observe: impl Fn(&mut Probe) -> String + Sync) -> Observations {
    let observe = &observe;
    std::thread::scope(|scope| {
        let threads =
            probes.iter_mut().map(|probe| scope.spawn(move || (format!("{step}, {}", probe.name), observe(probe))));
        threads.collect::<Vec<_>>().into_iter().map(|thread| thread.join().expect("no panic")).collect()
    })
}

/// Waits until new connections reach `tcp` and the UDP flow reaches `udp`.
fn follow(probes: &mut [Probe], step: &str, tcp: &str, udp: &str) -> Observations {
    each(probes, step, |probe| {
        let (tcp, udp) = (settle(tcp, || probe.new_connection()), settle(udp, || probe.datagram()));
        format!("TCP {tcp}, UDP {udp}")
    })
}

/// Creates the pods `client`, `a` and `b`, among others, and runs the scenario.
pub fn observe(site: &Site) -> Observations {
    for (name, spec) in super::dns::pod_specs() {
        site.create_pod(name, spec, &json!([]));
    }
    let [client, a, b] = ["client", "a", "b"].map(|name| site.pod(name));
    serve(&a.network(), b'a');
    serve(&b.network(), b'b');
    std::thread::scope(|scope| {
        let host_ports = scope.spawn(|| host_ports(site, &client));
        let variants = create_variants(site, &a);
        let mut seen = endpoint_changes(site, &client, &a, &b);
        // The proxy has by now applied changes that are later than these Services.
        seen.extend(observe_variants(site, &client, &variants));
        seen.extend(host_ports.join().expect("no panic"));
        seen
    })
}

fn endpoint_changes(site: &Site, client: &Pod, a: &Pod, b: &Pod) -> Observations {
    let addresses = Addresses::of(site, 1);
    let mut probes = addresses.probes(site, client);
    probes.iter().for_each(Probe::send);
    addresses.create(site, "changing", &json!({}), json!({}));
    site.create_slice("changing", json!({}), &ports(&json!({"port": PORT})), &json!([]));
    let ready = |pod: &Pod| json!({"addresses": [pod.address]});
    let terminating =
        json!({"addresses": [a.address], "conditions": {"ready": false, "serving": true, "terminating": true}});
    // A known difference: each side waits for its own result.
    let flow_without_endpoints = if site.number == KUBUS { NONE } else { "b" };
    let mut seen = Observations::new();
    for (step, endpoints, tcp, udp) in [
        ("first endpoint", json!([ready(a)]), "a", "a"),
        ("terminating endpoint", json!([terminating, ready(b)]), "b", "a"),
        ("replaced endpoint", json!([ready(b)]), "b", "b"),
        ("no endpoint", json!([]), NONE, flow_without_endpoints),
        ("only a terminating endpoint", json!([terminating]), "a", "a"),
    ] {
        site.patch(&format!("{SLICES}/changing"), &json!({"endpoints": endpoints}));
        seen.extend(follow(&mut probes, step, tcp, udp));
        seen.extend(each(&mut probes, &format!("{step}, open connection"), |probe| probe.first_connection()));
    }
    seen
}

/// Services whose only endpoint claims to be on another node.
fn create_variants(site: &Site, server: &Pod) -> Vec<(&'static str, Addresses)> {
    let none = || json!({});
    let variants = [
        ("plain", none(), none(), none()),
        ("service-with-proxy-name", json!({PROXY_NAME: "other"}), none(), none()),
        ("slice-with-proxy-name", none(), json!({PROXY_NAME: "other"}), none()),
        ("service-with-headless-label", json!({HEADLESS: ""}), none(), none()),
        ("slice-with-headless-label", none(), json!({HEADLESS: ""}), none()),
        ("external-local", none(), none(), json!({"externalTrafficPolicy": "Local"})),
        ("internal-local", none(), none(), json!({"internalTrafficPolicy": "Local"})),
        ("source-ranges", none(), none(), json!({"loadBalancerSourceRanges": ["192.88.99.0/24"]})),
    ];
    let create = |(number, (name, labels, slice_labels, spec)): (u8, (&'static str, Value, Value, Value))| {
        let addresses = Addresses::of(site, number);
        addresses.create(site, name, &labels, spec);
        let endpoints = json!([{"addresses": [server.address], "nodeName": "elsewhere"}]);
        site.create_slice(name, slice_labels, &ports(&json!({"port": PORT})), &endpoints);
        (name, addresses)
    };
    (2..).zip(variants).map(create).collect()
}

fn observe_variants(site: &Site, client: &Pod, variants: &[(&str, Addresses)]) -> Observations {
    let mut all = Vec::new();
    for (name, addresses) in variants {
        all.extend(addresses.probes(site, client).into_iter().map(|mut probe| {
            probe.name = format!("{name}, {}", probe.name);
            probe
        }));
    }
    let unused = (variants[0].1.cluster, PORT + 1).into();
    all.push(Probe::new("plain, node to unused port".to_owned(), &site.node, unused));
    each(&mut all, "service", |probe| match probe.attempt() {
        // The kernel limits the rate of the ICMP errors that would tell other clients.
        "refused" | "dropped" if !probe.name.contains(", node to") => "failed".to_owned(),
        outcome => outcome.to_owned(),
    })
}

/// One pod after the other has a host port.
fn host_ports(site: &Site, client: &Pod) -> Observations {
    let mut probes = probes(site, client, "host port", (site.node_address, HOST_PORT).into());
    let (mut seen, mut addresses) = (Observations::new(), Vec::new());
    for name in ["x", "y"] {
        if name == "y" {
            site.delete_pod("x");
        }
        probes.iter().for_each(Probe::send);
        site.create_pod(name, json!({}), &ports(&json!({"containerPort": PORT, "hostPort": HOST_PORT})));
        let pod = site.pod(name);
        serve(&pod.network(), name.as_bytes()[0]);
        seen.extend(follow(&mut probes, &format!("pod {name}"), name, name));
        addresses.push(pod.address);
    }
    seen.insert("the next pod reuses the address".to_owned(), (addresses[0] == addresses[1]).to_string());
    seen
}
