//! Builds the response to a DNS message, as CoreDNS does with the configuration that kubeadm gives it.

use super::DnsState;
use super::records::{Lookup, QueryType, RecordData, inner};
use crate::network::CLUSTER_DOMAIN;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::collections::HashSet;
use std::net::IpAddr;

/// TTL of cluster records and of negative responses, in seconds. It is short because Services change.
const TTL_S: u32 = 5;
/// The longest query. Longer ones are dropped, since compressed names take much more memory once they are parsed.
const QUERY_LIMIT_BYTES: usize = 4_096;
/// Largest UDP response unless the client advertises more with EDNS.
pub const DATAGRAM_LIMIT: usize = 512;
/// Longest CNAME chain that is followed.
const ALIAS_LIMIT: usize = 8;
/// The most SRV targets whose addresses are added to a response.
const ADDITIONAL_TARGETS_LIMIT: usize = 256;
/// The version of Kubernetes' DNS specification, and the TTL of its record.
const SCHEMA_VERSION: (&str, u32) = ("1.1.0", 28_800);
/// The name server in the SOA record, and the Service that it stands for, both within the cluster domain.
const NAME_SERVER: (&str, &str) = ("ns.dns", "kube-dns.kube-system.svc");

/// The response to a message; `None` if it is not a query.
pub async fn answer(bytes: &[u8], names: &DnsState, stream: bool) -> Option<Vec<u8>> {
    if bytes.len() > QUERY_LIMIT_BYTES {
        return None;
    }
    let request =
        Message::from_vec(bytes).ok().filter(|message| message.metadata.message_type == MessageType::Query)?;
    let query = request.queries.first()?;
    let (name, kind) = (query.name(), query.query_type());
    let mut response = empty_response(&request);
    if let Some(code) = refusal(&request, kind) {
        response.metadata.response_code = code;
        return response.to_vec().ok();
    }
    let found = match fixed_records(name, kind, names) {
        Some(records) => Some(records),
        None => match names.lookup(&name.to_ascii(), wanted(kind)) {
            Lookup::Known(mut found) => {
                // Most clients use the first record, so rotate them by the query id.
                let first = usize::from(request.metadata.id).checked_rem(found.len()).unwrap_or(0);
                found.rotate_left(if kind == RecordType::PTR { 0 } else { first });
                Some(follow_aliases(records(name, &found), kind, names).await)
            }
            Lookup::Unknown => None,
            Lookup::Foreign => {
                response.metadata.response_code = ResponseCode::ServFail;
                let forwarded = names.forwarder.forward(&name.to_ascii(), bytes, stream).await;
                return forwarded.or_else(|| response.to_vec().ok());
            }
        },
    };
    response.metadata.authoritative = true;
    response.metadata.response_code = if found.is_some() { ResponseCode::NoError } else { ResponseCode::NXDomain };
    response.answers = found.unwrap_or_default();
    if response.answers.is_empty() {
        // Resolvers cache a negative response only if it has one.
        response.authorities.extend(start_of_authority());
    }
    response.additionals = target_addresses(&response.answers, names);
    encode(response, if stream { u16::MAX.into() } else { usize::from(request.max_payload()).max(DATAGRAM_LIMIT) })
}

fn empty_response(request: &Message) -> Message {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.queries.clone_from(&request.queries);
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(request.max_payload());
        response.edns = Some(edns);
    }
    response
}

fn refusal(request: &Message, kind: RecordType) -> Option<ResponseCode> {
    match kind {
        _ if !matches!(request.metadata.op_code, OpCode::Query) => Some(ResponseCode::NotImp),
        _ if request.version() > 0 => Some(ResponseCode::BADVERS),
        RecordType::AXFR | RecordType::IXFR => Some(ResponseCode::Refused),
        _ => None,
    }
}

fn wanted(kind: RecordType) -> QueryType {
    match kind {
        RecordType::A => QueryType::Address,
        RecordType::AAAA => QueryType::Ipv6Address,
        RecordType::SRV => QueryType::Port,
        RecordType::PTR => QueryType::Name,
        _ => QueryType::Other,
    }
}

fn in_cluster(labels: &str) -> Option<Name> {
    Name::from_ascii(format!("{labels}.{CLUSTER_DOMAIN}.")).ok()
}

/// The serial number is constant, because the zone cannot be transferred.
fn start_of_authority() -> Option<Record> {
    let data = SOA::new(in_cluster(NAME_SERVER.0)?, in_cluster("hostmaster")?, 1, 7_200, 1_800, 86_400, TTL_S);
    Some(Record::from_rdata(Name::from_ascii(format!("{CLUSTER_DOMAIN}.")).ok()?, TTL_S, RData::SOA(data)))
}

/// The records that describe the zone itself; `None` for any other query.
fn fixed_records(name: &Name, kind: RecordType, names: &DnsState) -> Option<Vec<Record>> {
    let text = name.to_ascii().to_lowercase();
    let record = |ttl, data| Some(vec![Record::from_rdata(name.clone(), ttl, data)]);
    match (inner(text.trim_end_matches('.'))?, kind) {
        ("", RecordType::SOA) => Some(vec![start_of_authority()?]),
        ("", RecordType::NS) => record(TTL_S, RData::NS(NS(in_cluster(NAME_SERVER.1)?))),
        ("dns-version", RecordType::TXT) => {
            record(SCHEMA_VERSION.1, RData::TXT(TXT::try_from(SCHEMA_VERSION.0.to_owned()).ok()?))
        }
        (labels, _) if labels == NAME_SERVER.0 => Some(records(name, &known(&in_cluster(NAME_SERVER.1)?, kind, names))),
        _ => None,
    }
}

fn known(name: &Name, kind: RecordType, names: &DnsState) -> Vec<RecordData> {
    match names.lookup(&name.to_ascii(), wanted(kind)) {
        Lookup::Known(found) => found,
        Lookup::Unknown | Lookup::Foreign => Vec::new(),
    }
}

fn records(name: &Name, found: &[RecordData]) -> Vec<Record> {
    let weight = u16::try_from(100 / found.len().clamp(1, 100)).unwrap_or(1);
    let data = |data: &RecordData| {
        let other = |text: &str| Name::from_ascii(format!("{text}.")).ok();
        Some(match data {
            RecordData::Address(IpAddr::V4(address)) => RData::A(A(*address)),
            RecordData::Address(IpAddr::V6(address)) => RData::AAAA(AAAA(*address)),
            RecordData::Alias(to) => RData::CNAME(CNAME(other(to)?)),
            RecordData::Port(port, host) => RData::SRV(SRV::new(0, weight, *port, other(host)?)),
            RecordData::Name(name) => RData::PTR(PTR(other(name)?)),
        })
    };
    found.iter().filter_map(data).map(|data| Record::from_rdata(name.clone(), TTL_S, data)).collect()
}

/// Appends the addresses of a CNAME's target. An alias is dropped if it leads to none within the cluster, or if the query
/// is for another type.
async fn follow_aliases(mut found: Vec<Record>, kind: RecordType, names: &DnsState) -> Vec<Record> {
    for _ in 0..ALIAS_LIMIT {
        let Some(RData::CNAME(CNAME(target))) = found.last().map(|record| record.data.clone()) else { return found };
        match kind {
            RecordType::CNAME => return found,
            RecordType::A | RecordType::AAAA => {}
            _ => break,
        }
        match names.lookup(&target.to_ascii(), wanted(kind)) {
            Lookup::Known(more) if !more.is_empty() => found.extend(records(&target, &more)),
            Lookup::Known(_) | Lookup::Unknown => break,
            Lookup::Foreign => {
                found.extend(names.forwarder.look_up(&target, kind).await);
                return found;
            }
        }
    }
    Vec::new()
}

/// The addresses of the hosts that SRV and NS records name.
fn target_addresses(answers: &[Record], names: &DnsState) -> Vec<Record> {
    let targets = answers.iter().filter_map(|record| match &record.data {
        RData::SRV(service) => Some(&service.target),
        RData::NS(NS(server)) => Some(server),
        _ => None,
    });
    let (mut seen, mut found) = (HashSet::new(), Vec::new());
    for target in targets.filter(|target| seen.insert(*target)).take(ADDITIONAL_TARGETS_LIMIT) {
        for kind in [RecordType::A, RecordType::AAAA] {
            found.extend(records(target, &known(target, kind, names)));
        }
    }
    found
}

/// Encodes a response in at most `limit` bytes.
fn encode(mut response: Message, limit: usize) -> Option<Vec<u8>> {
    let fit = |response: &Message| response.to_vec().ok().filter(|bytes| bytes.len() <= limit);
    if let Some(whole) = fit(&response) {
        return Some(whole);
    }
    // Additional records are optional, so a response without them is not truncated.
    response.additionals.clear();
    if let Some(answers) = fit(&response) {
        return Some(answers);
    }
    // The client retries over TCP. Those that cannot, such as musl before 1.2.4, use the records that fit.
    response.metadata.truncation = true;
    // Binary search for how many fit. Records differ in size, because only the first names are compressed.
    let all = std::mem::take(&mut response.answers);
    let (mut part, mut fitting, mut too_many) = (response.to_vec().ok()?, 0, all.len());
    while too_many - fitting > 1 {
        let count = usize::midpoint(fitting, too_many);
        response.answers = all[..count].to_vec();
        match fit(&response) {
            Some(bytes) => (part, fitting) = (bytes, count),
            None => too_many = count,
        }
    }
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::super::records::Records;
    use super::*;
    use hickory_proto::op::Query;
    use k8s_openapi::api::core::v1::Service;
    use serde_json::json;

    #[tokio::test]
    async fn responses_have_the_sections_that_coredns_sends() {
        let names = DnsState::default();
        let alias = |target| json!({"type": "ExternalName", "externalName": format!("{target}.a.svc.cluster.local")});
        let web = json!({"clusterIP": "10.96.0.7", "ports": [{"name": "http", "port": 80}]});
        for (name, spec) in [("web", web), ("alias", alias("web")), ("loop", alias("loop"))] {
            let service = json!({"metadata": {"name": name, "namespace": "a"}, "spec": spec});
            let service: Service = serde_json::from_value(service).expect("a service");
            names.set(("a".into(), name.into()), Some(Records::new([&service], &Default::default())));
        }
        for (labels, kind, expected) in [
            ("web.a.svc.", RecordType::A, "NoError A||"),
            ("web.a.svc.", RecordType::AAAA, "NoError |SOA|"),
            ("none.a.svc.", RecordType::A, "NXDomain |SOA|"),
            ("_http._tcp.web.a.svc.", RecordType::SRV, "NoError SRV||A"),
            ("alias.a.svc.", RecordType::A, "NoError CNAME A||"),
            ("alias.a.svc.", RecordType::CNAME, "NoError CNAME||"),
            ("loop.a.svc.", RecordType::A, "NoError |SOA|"),
            ("DNS-version.", RecordType::TXT, "NoError TXT||"),
            ("", RecordType::SOA, "NoError SOA||"),
            ("", RecordType::AXFR, "Refused ||"),
        ] {
            let mut request = Message::query();
            request.add_query(Query::query(Name::from_ascii(format!("{labels}cluster.local.")).expect("a name"), kind));
            request.edns = Some(Edns::new());
            let bytes = answer(&request.to_vec().expect("a query"), &names, false).await.expect("a response");
            assert_eq!(answer(&bytes, &names, false).await, None, "a response is not a query");
            let response = Message::from_vec(&bytes).expect("a message");
            let sections = [&response.answers, &response.authorities, &response.additionals]
                .map(|records| records.iter().map(|one| one.record_type().to_string()).collect::<Vec<_>>().join(" "));
            assert_eq!(format!("{:?} {}", response.metadata.response_code, sections.join("|")), expected, "{labels}");
            assert!(response.edns.is_some());
        }
    }
}
