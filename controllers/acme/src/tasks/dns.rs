//! A DNS client without a cache, so that a corrected record counts at once. The C library cannot look up CAA or TXT.

use hickory_proto::ProtoError;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::DecodeError;
use kubus_api::acme::{Settings, parse_server};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(5);
/// Without EDNS, a server truncates a longer response.
const UDP_LIMIT_BYTES: usize = 512;
/// The addresses of one name that are used.
const ADDRESSES_LIMIT: usize = 16;

#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("/etc/resolv.conf names no server; set acme-resolvers")]
    NoResolver,
    #[error("the server does not respond")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error("the server responds with \"{0}\"")]
    Refused(ResponseCode),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Encode(#[from] ProtoError),
    #[error(transparent)]
    Decode(#[from] DecodeError),
}

pub fn absolute(name: &str) -> Result<Name, ProtoError> {
    Name::from_ascii(format!("{}.", name.trim_end_matches('.')))
}

pub struct Resolver {
    pub servers: Vec<SocketAddr>,
}

impl Resolver {
    pub async fn new(settings: &Settings) -> Self {
        if !settings.resolvers.is_empty() {
            return Self { servers: settings.resolvers.iter().filter_map(|text| parse_server(text)).collect() };
        }
        let file = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
        let servers = file.lines().filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
        Self { servers: servers.filter_map(parse_server).collect() }
    }

    pub async fn lookup(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, DnsError> {
        let mut result = Err(DnsError::NoResolver);
        for server in &self.servers {
            result = query(*server, name, kind).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    pub async fn addresses(&self, name: &str) -> Result<Vec<IpAddr>, DnsError> {
        let mut records = self.lookup(name, RecordType::A).await?;
        records.extend(self.lookup(name, RecordType::AAAA).await?);
        // Sorted, so that a message that lists them stays the same.
        let addresses: BTreeSet<_> = records.iter().filter_map(RData::ip_addr).map(|ip| ip.to_canonical()).collect();
        Ok(addresses.into_iter().take(ADDRESSES_LIMIT).collect())
    }
}

/// The records of a name, with the CNAMEs that lead to them. A name that does not exist has none.
pub async fn query(server: SocketAddr, name: &str, kind: RecordType) -> Result<Vec<RData>, DnsError> {
    Ok(exchange(server, name, kind).await?.answers.into_iter().map(|record| record.data).collect())
}

pub async fn exchange(server: SocketAddr, name: &str, kind: RecordType) -> Result<Message, DnsError> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(absolute(name)?, kind));
    let response = match over_udp(server, &request).await {
        Ok(response) if response.id == request.id && !response.truncation => response,
        // This is also the retry after a lost datagram.
        _ => over_tcp(server, &request).await?,
    };
    match response.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(DnsError::Refused(code)),
    }
}

async fn over_udp(server: SocketAddr, request: &Message) -> Result<Message, DnsError> {
    let local: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((local, 0)).await?;
    socket.connect(server).await?;
    socket.send(&request.to_vec()?).await?;
    let mut response = vec![0; UDP_LIMIT_BYTES];
    let length = timeout(UDP_TIMEOUT, socket.recv(&mut response)).await??;
    Ok(Message::from_vec(&response[..length])?)
}

pub async fn over_tcp(server: SocketAddr, request: &Message) -> Result<Message, DnsError> {
    let request = request.to_vec()?;
    let length = u16::try_from(request.len()).map_err(std::io::Error::other)?;
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&[&length.to_be_bytes()[..], &request].concat()).await?;
        let mut response = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut response).await?;
        Ok(Message::from_vec(&response)?)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}
