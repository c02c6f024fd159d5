//! A second connection from a control plane host's node agent to a NATS server on another host. If the host fails, its
//! own NATS server fails too, and only another one can report the agent's disconnect.

use crate::bus::manager::connect_pinned;
use crate::{Bus, Credentials, heartbeat};
use kubus_proto::heartbeat::Heartbeat;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// How often the server list is checked for changes.
const PERIOD: Duration = Duration::from_secs(5);

/// The second connection, if there is one. Clones share it.
#[derive(Clone)]
pub struct SecondaryConnection(watch::Receiver<Option<Bus>>);

impl SecondaryConnection {
    /// Starts maintaining it for the agent that uses `bus` and the credentials in `file`.
    pub fn start(bus: Bus, file: PathBuf) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(maintain(bus, file, sender));
        Self(receiver)
    }

    /// Publishes a heartbeat on this connection too, so that losing only this connection is not taken for a dead node.
    pub async fn publish(&self, heartbeat: &Heartbeat) {
        let bus = self.0.borrow().clone();
        if let Some(bus) = bus {
            // The main connection carries it too, and the next one follows in a second.
            _ = heartbeat::report::send(&bus, heartbeat, None).await;
        }
    }
}

/// Maintains the connection while other hosts run NATS servers. Does nothing on a host without one, and returns in a
/// single-host cluster.
async fn maintain(bus: Bus, file: PathBuf, sender: watch::Sender<Option<Bus>>) {
    let Some(nats) = bus.nats() else { return };
    let mut known: Option<Vec<String>> = None;
    loop {
        // When connected to the local server, the client address is the host's own.
        let here = nats.server_info().client_ip.parse().ok();
        // An unreadable file is retried in the next period.
        let credentials = Credentials::load(&file).ok();
        if credentials.as_ref().is_some_and(Credentials::names_all_servers) {
            return;
        }
        if let Some(credentials) = credentials
            && let Some(servers) = elsewhere(&credentials.servers, here)
            && known.as_ref() != Some(&servers)
        {
            // Keep the old connection until the new one is up, or its disconnect would look like the agent exiting.
            let credentials = Credentials { servers: servers.clone(), ..credentials };
            if let Ok(new) = tokio::time::timeout(PERIOD, connect_pinned(&credentials, &file, bus.heartbeat())).await {
                tracing::debug!(?servers, "opened a secondary connection to another host's NATS server");
                sender.send_replace(Some(new));
                known = Some(servers);
            }
        }
        tokio::select! {
            () = tokio::time::sleep(PERIOD) => {}
            () = sender.closed() => return,
        }
    }
}

/// The servers on other hosts, provided that one server is at `here` and at least one is not.
fn elsewhere(servers: &[String], here: Option<IpAddr>) -> Option<Vec<String>> {
    let here = here?;
    let is_here = |server: &&String| {
        let address = server.split_once("://").map_or(server.as_str(), |(_, address)| address);
        address.parse::<SocketAddr>().is_ok_and(|address| address.ip() == here)
    };
    let (own, others): (Vec<&String>, Vec<&String>) = servers.iter().partition(is_here);
    (!own.is_empty() && !others.is_empty()).then(|| others.into_iter().cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_host_with_a_bus_server_needs_another() {
        let servers = |all: &[&str]| all.iter().map(|at| format!("tls://{at}:4222")).collect::<Vec<_>>();
        for (all, here, expected) in [
            (&["10.0.0.1", "10.0.0.2"][..], Some("10.0.0.1"), Some(&["10.0.0.2"][..])),
            (&["10.0.0.1", "10.0.0.2"], Some("10.0.0.3"), None),
            (&["10.0.0.1"], Some("10.0.0.1"), None),
            (&["127.0.0.1", "127.0.0.1"], Some("127.0.0.1"), None),
            (&["[fd00::1]", "[fd00::2]"], Some("fd00::2"), Some(&["[fd00::1]"])),
            (&["10.0.0.1", "10.0.0.2"], None, None),
        ] {
            let here = here.map(|here| here.parse().expect("an address"));
            assert_eq!(elsewhere(&servers(all), here), expected.map(servers), "{all:?} {here:?}");
        }
    }
}
