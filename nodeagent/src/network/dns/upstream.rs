//! Sends queries unchanged to upstream name servers.

use crate::network::resolver::ResolvConf;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, Record, RecordType};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};

/// Timeout per server.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before a UDP query is sent again.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(600);

/// The host's name servers.
pub fn servers() -> Vec<SocketAddr> {
    addresses(&ResolvConf::of_host())
}

fn addresses(settings: &ResolvConf) -> Vec<SocketAddr> {
    settings.servers.iter().filter_map(|server| Some(SocketAddr::new(server.parse().ok()?, 53))).collect()
}

/// Tries the servers in order and returns the first response.
pub async fn forward(query: &[u8], stream: bool, servers: &[SocketAddr]) -> Option<Vec<u8>> {
    for server in servers {
        let asked = async { if stream { over_tcp(query, *server).await } else { over_udp(query, *server).await } };
        if let Ok(Ok(response)) = tokio::time::timeout(TIMEOUT, asked).await {
            return Some(response);
        }
    }
    None
}

async fn over_udp(query: &[u8], server: SocketAddr) -> std::io::Result<Vec<u8>> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { std::net::Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut response = vec![0; 65_535];
    loop {
        let Ok(received) = tokio::time::timeout(RETRANSMIT_DELAY, socket.recv(&mut response)).await else {
            socket.send(query).await?;
            continue;
        };
        let length = received?;
        // The id rules out a late response to the port's previous user.
        if response.get(..2) == query.get(..2) {
            response.truncate(length);
            return Ok(response);
        }
    }
}

async fn over_tcp(query: &[u8], server: SocketAddr) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_u16(u16::try_from(query.len()).map_err(std::io::Error::other)?).await?;
    stream.write_all(query).await?;
    let mut response = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

/// Records of a name outside the cluster.
pub async fn look_up(name: &Name, kind: RecordType, servers: &[SocketAddr]) -> Vec<Record> {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(Query::query(name.clone(), kind));
    let Ok(bytes) = query.to_vec() else { return Vec::new() };
    let read = |response: Vec<u8>| Message::from_vec(&response).ok();
    let mut response = forward(&bytes, false, servers).await.and_then(read);
    if response.as_ref().is_some_and(|part| part.metadata.truncation) {
        // Truncated: retry over TCP.
        response = forward(&bytes, true, servers).await.and_then(read).or(response);
    }
    response.map(|response| response.answers).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_are_read_and_nothing_else() {
        let text =
            "# nameserver 9.9.9.9\nsearch example.com\nnameserver 192.0.2.53\nnameserver  2001:db8::53\nnameserver x\n";
        let expected = ["192.0.2.53:53", "[2001:db8::53]:53"].map(|address| address.parse().expect("an address"));
        assert_eq!(addresses(&ResolvConf::read(text)), expected);
    }

    #[tokio::test]
    async fn a_question_that_got_lost_is_asked_again() {
        let server = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a socket");
        let address = server.local_addr().expect("an address");
        tokio::spawn(async move {
            let mut query = [0; 16];
            server.recv_from(&mut query).await.expect("a question");
            let (length, client) = server.recv_from(&mut query).await.expect("the same question");
            server.send_to(&query[..length], client).await.expect("sent");
        });
        assert_eq!(forward(&[1, 2, 3], false, &[address]).await, Some(vec![1, 2, 3]));
    }
}
