//! Finds out whether a connection uses the NATS server of its own host.

use super::Bus;
use async_nats::ServerInfo;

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
