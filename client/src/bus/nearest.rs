//! Moves a connection back to the first server of its credentials, after a failover or a start before that server's.
//!
//! An API server that stays on another host's NATS server shares that server's partitions. Two of them then keep a
//! quorum that the clients of all other servers cannot reach.

use super::Bus;
use crate::Credentials;
use async_nats::ServerInfo;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The pause between checks of the first server, and their timeout.
const INTERVAL: Duration = Duration::from_secs(1);
/// Checks in a row that it must pass. A server that has just started has no routes yet.
const CHECKS: u32 = 3;
/// The most checks in a row, for a server that responds but keeps refusing the client.
const CHECKS_LIMIT: u32 = 300;

/// Keeps `bus` on the first server of `credentials` whenever that responds. Never returns.
pub fn prefer_first_server(bus: Bus, credentials: &Credentials) -> impl Future<Output = ()> + use<> {
    let first = credentials.servers.first().and_then(|server| server.split_once("://")?.1.parse::<SocketAddr>().ok());
    async move {
        if let (Some(first), Some(nats)) = (first, bus.nats()) {
            let (mut link, mut needed, mut passed) = (bus.link(), CHECKS, 0);
            loop {
                let is_connected = link.borrow_and_update().connected;
                let current = nats.server_info();
                if !is_other(&current.host, current.port, first) {
                    (needed, passed) = (CHECKS, 0);
                    if link.changed().await.is_err() {
                        break;
                    }
                    continue;
                }
                tokio::time::sleep(INTERVAL).await;
                passed = if is_connected && responds(first).await { passed + 1 } else { 0 };
                if passed >= needed {
                    tracing::info!(from = current.host, to = %first, "returning to the nearest NATS server");
                    (needed, passed) = (CHECKS_LIMIT.min(needed * 2), 0);
                    _ = nats.force_reconnect().await;
                }
            }
        }
        std::future::pending().await
    }
}

/// The NATS server that `bus` uses, if it runs on this host.
pub fn local_server(bus: &Bus) -> Option<ServerInfo> {
    Some(bus.nats()?.server_info()).filter(|server| server.host == server.client_ip)
}

/// Waits until `bus` uses a NATS server on this host that is not called `known`, and returns its name.
pub async fn next_local_server(bus: &Bus, known: &str) -> String {
    let mut link = bus.link();
    loop {
        // The NATS client reports a reconnect before it stores the server's details, but completes a flush after that.
        _ = bus.flush().await;
        if let Some(server) = local_server(bus).filter(|server| server.server_name != known) {
            return server.server_name;
        }
        if link.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// Whether the server that listens on `host` and `port` is certainly not `first`.
fn is_other(host: &str, port: u16, first: SocketAddr) -> bool {
    host.parse::<IpAddr>().is_ok_and(|host| !host.is_unspecified() && SocketAddr::new(host, port) != first)
}

/// Whether the server sends its greeting. The kernel accepts connections for a frozen one too.
async fn responds(server: SocketAddr) -> bool {
    let greeting = async { TcpStream::connect(server).await?.read_u8().await };
    matches!(tokio::time::timeout(INTERVAL, greeting).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_another_known_address_is_left() {
        let first = SocketAddr::from(([10, 0, 0, 1], 4222));
        for (host, port, expected) in [
            ("10.0.0.1", 4222, false),
            ("10.0.0.2", 4222, true),
            ("10.0.0.1", 4223, true),
            ("0.0.0.0", 4222, false),
            ("nats", 4222, false),
        ] {
            assert_eq!(is_other(host, port, first), expected, "{host}:{port}");
        }
    }
}
