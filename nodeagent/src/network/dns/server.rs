//! The node's DNS server, on one port for UDP and TCP.

use super::DnsState;
use super::records::{Lookup, QueryType, RecordData};
use super::socket::Socket;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, PTR, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use kubus_client::internal::panics::contain;
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::{Id, JoinSet};

/// TTL of cluster records in seconds. It is short because Services change.
const TTL_S: u32 = 5;
/// Concurrent queries; further ones wait.
const QUERIES_LIMIT: usize = 1_024;
/// The longest query. Longer ones are dropped, since compressed names take much more memory once they are parsed.
const QUERY_LIMIT_BYTES: usize = 4_096;
/// Concurrent TCP connections; further ones wait.
const CONNECTIONS_LIMIT: usize = 512;
/// TCP connections per client. Further ones are closed, so that one pod cannot take them all.
const CLIENT_CONNECTIONS_LIMIT: usize = 64;
/// Largest UDP response unless the client advertises more with EDNS.
const DATAGRAM_LIMIT: usize = 512;
/// Read and write timeout of a TCP connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest CNAME chain that is followed.
const ALIAS_LIMIT: usize = 8;

/// Starts the server and returns its port.
pub async fn start(names: Arc<DnsState>) -> std::io::Result<u16> {
    let tcp = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).await?;
    let port = tcp.local_addr()?.port();
    let udp = Arc::new(Socket::bind(port).await?);
    let permits = Arc::new(Semaphore::new(QUERIES_LIMIT));
    tokio::spawn(serve_datagrams(udp, names.clone(), permits.clone()));
    tokio::spawn(serve_connections(tcp, names, permits));
    Ok(port)
}

async fn serve_datagrams(socket: Arc<Socket>, names: Arc<DnsState>, permits: Arc<Semaphore>) {
    let mut buffer = vec![0; 65_535];
    loop {
        // An error concerns one client, which closed its port before the response arrived.
        let Ok((length, client)) = socket.receive(&mut buffer).await else { continue };
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let (request, socket, names) = (buffer[..length].to_vec(), socket.clone(), names.clone());
        tokio::spawn(async move {
            let _permit = permit;
            if let Some(answer) = contain(answer(&request, &names, false)).await.flatten() {
                let _ = socket.send(&answer, &client).await;
            }
        });
    }
}

async fn serve_connections(listener: TcpListener, names: Arc<DnsState>, permits: Arc<Semaphore>) {
    let (mut connections, mut clients) = (JoinSet::new(), HashMap::<Id, IpAddr>::new());
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_LIMIT => {
                let Ok((stream, client)) = accepted else {
                    // Temporary, such as running out of file descriptors.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                };
                if clients.values().filter(|known| **known == client.ip()).count() >= CLIENT_CONNECTIONS_LIMIT {
                    continue;
                }
                let (names, permits) = (names.clone(), permits.clone());
                let connection = connections.spawn(async move {
                    if let Err(error) = serve_connection(stream, &names, &permits).await {
                        tracing::debug!(%error, %client, "a DNS connection over TCP failed");
                    }
                });
                clients.insert(connection.id(), client.ip());
            }
            Some(ended) = connections.join_next_with_id() => {
                clients.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
            }
        }
    }
}

async fn serve_connection(mut stream: TcpStream, names: &DnsState, permits: &Semaphore) -> std::io::Result<()> {
    while let Ok(length) = tokio::time::timeout(IDLE_TIMEOUT, stream.read_u16()).await {
        let mut request = vec![0; usize::from(length?)];
        tokio::time::timeout(IDLE_TIMEOUT, stream.read_exact(&mut request)).await??;
        // Acquired per query, so that an idle connection holds no permit.
        let permit = permits.acquire().await;
        let Some(answer) = contain(answer(&request, names, true)).await.flatten() else { return Ok(()) };
        drop(permit);
        let length = u16::try_from(answer.len()).unwrap_or(u16::MAX);
        let message = [&length.to_be_bytes()[..], &answer].concat();
        tokio::time::timeout(IDLE_TIMEOUT, stream.write_all(&message)).await??;
    }
    Ok(())
}

/// The response to a message; `None` if it is not a query.
async fn answer(bytes: &[u8], names: &DnsState, stream: bool) -> Option<Vec<u8>> {
    if bytes.len() > QUERY_LIMIT_BYTES {
        return None;
    }
    let message = Message::from_vec(bytes).ok()?;
    let query = message.queries.first()?;
    let lookup = names.lookup(&query.name().to_ascii(), wanted(query.query_type()));
    if lookup == Lookup::Foreign {
        return match names.forwarder.forward(&query.name().to_ascii(), bytes, stream).await {
            Some(answer) => Some(answer),
            None => respond(&message, ResponseCode::ServFail, Vec::new(), stream),
        };
    }
    let (code, records) = match lookup {
        Lookup::Known(mut found) => {
            // Most clients use the first record, so rotate them by the query id.
            let first = usize::from(message.metadata.id).checked_rem(found.len()).unwrap_or(0);
            found.rotate_left(first);
            (ResponseCode::NoError, records(query.name(), &found))
        }
        Lookup::Unknown | Lookup::Foreign => (ResponseCode::NXDomain, Vec::new()),
    };
    let records = follow_aliases(records, query.query_type(), names).await;
    respond(&message, code, records, stream)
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

fn respond(request: &Message, code: ResponseCode, answers: Vec<Record>, stream: bool) -> Option<Vec<u8>> {
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.response_code = code;
    response.metadata.authoritative = code != ResponseCode::ServFail;
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.queries.clone_from(&request.queries);
    response.answers = answers;
    let whole = response.to_vec().ok()?;
    let limit =
        request.edns.as_ref().map_or(DATAGRAM_LIMIT, |edns| usize::from(edns.max_payload()).max(DATAGRAM_LIMIT));
    if stream || whole.len() <= limit {
        return Some(whole);
    }
    // The client retries over TCP. Those that cannot, such as musl before 1.2.4, use the records that fit.
    response.metadata.truncation = true;
    // Binary search for how many fit. Records differ in size, because only the first names are compressed.
    let all = std::mem::take(&mut response.answers);
    let (mut part, mut fitting, mut too_many) = (response.to_vec().ok()?, 0, all.len());
    while too_many - fitting > 1 {
        let count = usize::midpoint(fitting, too_many);
        response.answers = all[..count].to_vec();
        let bytes = response.to_vec().ok()?;
        if bytes.len() <= limit {
            (part, fitting) = (bytes, count);
        } else {
            too_many = count;
        }
    }
    Some(part)
}

fn records(name: &Name, found: &[RecordData]) -> Vec<Record> {
    let data = |data: &RecordData| {
        let other = |text: &str| Name::from_ascii(format!("{text}.")).ok();
        Some(match data {
            RecordData::Address(IpAddr::V4(address)) => RData::A(A(*address)),
            RecordData::Address(IpAddr::V6(address)) => RData::AAAA(AAAA(*address)),
            RecordData::Alias(to) => RData::CNAME(CNAME(other(to)?)),
            RecordData::Port(port, host) => RData::SRV(SRV::new(0, 100, *port, other(host)?)),
            RecordData::Name(name) => RData::PTR(PTR(other(name)?)),
        })
    };
    found.iter().filter_map(data).map(|data| Record::from_rdata(name.clone(), TTL_S, data)).collect()
}

/// Appends the records of each CNAME's target, inside or outside the cluster.
async fn follow_aliases(mut records: Vec<Record>, kind: RecordType, names: &DnsState) -> Vec<Record> {
    for _ in 0..ALIAS_LIMIT {
        let Some(RData::CNAME(CNAME(target))) = records.last().map(|record| record.data.clone()) else { break };
        let lookup = names.lookup(&target.to_ascii(), wanted(kind));
        let more = match lookup {
            Lookup::Known(found) => self::records(&target, &found),
            Lookup::Unknown => Vec::new(),
            Lookup::Foreign => names.forwarder.look_up(&target, kind).await,
        };
        if more.is_empty() {
            break;
        }
        records.extend(more);
    }
    records
}

/// The server's address in tests.
#[cfg(test)]
fn local(port: u16) -> std::net::SocketAddr {
    std::net::SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests {
    use super::super::records::Records;
    use super::super::upstream::Upstreams;
    use super::*;
    use hickory_proto::op::Query;
    use k8s_openapi::api::core::v1::Service;
    use k8s_openapi::api::discovery::v1::EndpointSlice;
    use serde_json::json;
    use std::collections::BTreeMap;
    use std::net::SocketAddr;
    use tokio::net::TcpSocket;

    #[tokio::test]
    async fn a_client_that_keeps_connections_leaves_others_theirs() {
        let port = start(Arc::new(DnsState::default())).await.expect("a port");
        let connect = async |client: [u8; 4]| {
            let socket = TcpSocket::new_v4().expect("a socket");
            socket.bind(SocketAddr::from((client, 0))).expect("an address");
            socket.connect(local(port)).await.expect("a connection")
        };
        let mut held = Vec::new();
        for _ in 0..CLIENT_CONNECTIONS_LIMIT {
            held.push(connect([127, 0, 0, 1]).await);
        }
        let mut more = connect([127, 0, 0, 1]).await;
        let closed = tokio::time::timeout(IDLE_TIMEOUT / 2, more.read_u8()).await.expect("it is closed at once");
        assert!(closed.is_err(), "{closed:?}");

        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii("a.b.cluster.local.").expect("a name"), RecordType::A));
        let bytes = request.to_vec().expect("a message");
        let mut other = connect([127, 0, 0, 2]).await;
        other.write_u16(u16::try_from(bytes.len()).expect("short")).await.expect("sent");
        other.write_all(&bytes).await.expect("sent");
        assert!(other.read_u16().await.expect("an answer") > 0);
    }

    #[tokio::test]
    async fn a_datagram_has_what_fits_and_each_time_another_is_first() {
        let service: Service = serde_json::from_value(json!({"metadata": {"name": "many", "namespace": "default"},
            "spec": {"clusterIP": "None"}}))
        .expect("a service");
        let endpoints: Vec<_> = (1..=200).map(|number| json!({"addresses": [format!("10.0.0.{number}")]})).collect();
        let slice: EndpointSlice =
            serde_json::from_value(json!({"metadata": {}, "addressType": "IPv4", "endpoints": endpoints}))
                .expect("a slice");
        let key = ("default".to_owned(), "many".to_owned());
        let known = Arc::new(DnsState::default());
        known.set(key.clone(), Some(Records::new([&service], &[(key, vec![&slice])].into())));
        let name = Name::from_ascii("many.default.svc.cluster.local.").expect("a name");
        let mut found = Vec::new();
        for (id, stream) in [(7, false), (7, true), (8, true)] {
            let mut request = Message::query();
            request.metadata.id = id;
            request.add_query(Query::query(name.clone(), RecordType::A));
            let answer = answer(&request.to_vec().expect("a message"), &known, stream).await.expect("an answer");
            assert!(stream || answer.len() <= DATAGRAM_LIMIT);
            found.push(Message::from_vec(&answer).expect("a message"));
        }
        let [part, whole, next] = found.as_slice() else { panic!("three answers") };
        assert!(part.metadata.truncation && part.answers.len() > 20, "{} fit", part.answers.len());
        assert_eq!((whole.metadata.truncation, whole.answers.len()), (false, 200));
        assert_eq!((&whole.answers[0], &whole.answers[1]), (&part.answers[0], &next.answers[0]));
        let port = start(known).await.expect("a port");
        let aliased = Upstreams::default().look_up(&name, RecordType::A, &[local(port)]).await;
        assert_eq!(aliased.len(), 200, "what does not fit is asked for by TCP");
    }

    #[tokio::test]
    async fn a_service_is_found_by_udp_and_tcp() {
        let service: Service = serde_json::from_value(json!({"metadata": {"name": "board", "namespace": "default"},
            "spec": {"clusterIP": "10.96.0.7", "ports": [{"port": 80}]}}))
        .expect("a service");
        let names = Arc::new(DnsState::default());
        names.set(("default".into(), "board".into()), Some(Records::new([&service], &BTreeMap::new())));
        let port = start(names).await.expect("a port");
        for (name, code, answers) in [
            ("board.default.svc.cluster.local.", ResponseCode::NoError, 1),
            ("a.b.cluster.local.", ResponseCode::NXDomain, 0),
        ] {
            let mut request = Message::query();
            request.add_query(Query::query(Name::from_ascii(name).expect("a name"), RecordType::A));
            let bytes = request.to_vec().expect("a message");
            for stream in [false, true] {
                let answer = Upstreams::default().forward(&bytes, stream, &[local(port)]).await.expect("an answer");
                let answer = Message::from_vec(&answer).expect("a message");
                assert_eq!((answer.metadata.response_code, answer.answers.len()), (code, answers), "{name}");
                assert_eq!(answer.metadata.id, request.metadata.id);
            }
        }
    }
}
