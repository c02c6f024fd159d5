//! Reads the client's address from the header that a load balancer sends first.
//! <https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>

use ipnet::IpNet;
use ppp::{v1, v2};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};

const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest header is `PROXY UNKNOWN` with its line end.
const SHORTEST_BYTES: usize = 15;
const V1_LIMIT_BYTES: usize = 107;
/// The addresses and the extensions, which the protocol would let grow to 64 KiB.
const V2_LIMIT_BYTES: usize = 4 << 10;

/// The load balancers. Their connections must have a header, and those of others cannot have one.
#[derive(Clone, Default)]
pub struct TrustedProxies(pub Arc<[IpNet]>);

impl TrustedProxies {
    pub fn contains(&self, peer: SocketAddr) -> bool {
        self.0.iter().any(|cidr| cidr.contains(&peer.ip().to_canonical()))
    }
}

/// A client's connection to the load balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    pub address: SocketAddr,
    /// The load balancer's.
    pub port: u16,
}

/// Reads a header, and no byte after it. `None` is a connection of the load balancer itself, such as a health check.
pub async fn read_client(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Client>> {
    tokio::time::timeout(HEADER_TIMEOUT, read_header(stream)).await?.and_then(|header| source(&header))
}

async fn read_header(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut header = vec![0; SHORTEST_BYTES];
    stream.read_exact(&mut header).await?;
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        header.push(stream.read_u8().await?);
        let start = header.len();
        let length = usize::from(u16::from_be_bytes([header[start - 2], header[start - 1]]));
        if length > V2_LIMIT_BYTES {
            return Err(io::Error::other("the header is too long"));
        }
        header.resize(start + length, 0);
        stream.read_exact(&mut header[start..]).await?;
    } else if header.starts_with(v1::PROTOCOL_PREFIX.as_bytes()) {
        while !header.ends_with(b"\n") && header.len() < V1_LIMIT_BYTES {
            header.push(stream.read_u8().await?);
        }
    } else {
        return Err(io::Error::other("there is no header; turn the PROXY protocol on in the load balancer"));
    }
    Ok(header)
}

fn source(header: &[u8]) -> io::Result<Option<Client>> {
    if header.starts_with(v2::PROTOCOL_PREFIX) {
        let header = v2::Header::try_from(header).map_err(io::Error::other)?;
        return Ok(match header.addresses {
            _ if header.command == v2::Command::Local => None,
            v2::Addresses::IPv4(ends) => {
                Some(Client { address: (ends.source_address, ends.source_port).into(), port: ends.destination_port })
            }
            v2::Addresses::IPv6(ends) => {
                Some(Client { address: (ends.source_address, ends.source_port).into(), port: ends.destination_port })
            }
            v2::Addresses::Unspecified | v2::Addresses::Unix(_) => None,
        });
    }
    Ok(match v1::Header::try_from(header).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(ends) => {
            Some(Client { address: (ends.source_address, ends.source_port).into(), port: ends.destination_port })
        }
        v1::Addresses::Tcp6(ends) => {
            Some(Client { address: (ends.source_address, ends.source_port).into(), port: ends.destination_port })
        }
        v1::Addresses::Unknown => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn both_versions_name_the_client_and_leave_the_request_unread() {
        let client: SocketAddr = "192.0.2.1:5000".parse().expect("an address");
        let binary = |command: v2::Command| {
            let builder =
                v2::Builder::with_addresses(v2::Version::Two | command, v2::Protocol::Stream, (client, client));
            builder.write_tlv(v2::Type::NoOp, &[0; 9]).and_then(v2::Builder::build).expect("a header")
        };
        for (header, expected) in [
            (b"PROXY TCP4 192.0.2.1 192.0.2.2 5000 80\r\n".to_vec(), Some(Client { address: client, port: 80 })),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (binary(v2::Command::Proxy), Some(Client { address: client, port: 5000 })),
            (binary(v2::Command::Local), None),
        ] {
            let connection = [&header[..], b"GET"].concat();
            let mut rest = &connection[..];
            assert_eq!(read_client(&mut rest).await.expect("valid"), expected);
            assert_eq!(rest, b"GET");
            for length in 0..header.len() {
                assert!(read_client(&mut &header[..length]).await.is_err());
            }
        }
    }

    #[tokio::test]
    async fn a_connection_without_a_valid_header_is_refused() {
        for start in [
            "GET / HTTP/1.1\r\n\r\n",
            "PROXY TCP4 a b 1 2\r\n",
            "PROXY TCP4 192.0.2.1\r",
            "PROXY ",
            "\r\n\r\n\0\r\nQUIT\n",
        ] {
            let connection = format!("{start}{}", "x".repeat(70_000));
            assert!(read_client(&mut connection.as_bytes()).await.is_err(), "{start:?}");
        }
    }
}
