//! A second connection of a node's agent on a control plane, to a bus server elsewhere: where the host dies its own bus server dies
//! with it, and somebody must be left who sees that the agent has hung up.

use crate::{Bus, Credentials, heartbeat};
use kubus_proto::heartbeat::Heartbeat;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::watch;

/// How often it is looked whether there are other servers now.
const PERIOD: Duration = Duration::from_secs(5);

/// The second connection, where there is one. Clones share it.
#[derive(Clone)]
pub struct Witness(watch::Receiver<Option<Bus>>);

impl Witness {
    /// Of the agent that speaks over `bus` and has its credentials in `file`.
    pub fn start(bus: Bus, file: PathBuf) -> Self {
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(keep(bus, file, sender));
        Self(receiver)
    }

    /// Publishes a heartbeat here too: where this connection ends and the agent does not, that is heard at once.
    pub async fn publish(&self, heartbeat: &Heartbeat) {
        let bus = self.0.borrow().clone();
        if let Some(bus) = bus {
            // The agent's own connection carries it as well, and the next one comes in a second.
            _ = heartbeat::publish(&bus, heartbeat).await;
        }
    }
}

/// Keeps the second connection for as long as there are servers elsewhere. Does nothing on a host that has no bus server, and
/// ends where there will never be others.
async fn keep(bus: Bus, file: PathBuf, witness: watch::Sender<Option<Bus>>) {
    let Some(nats) = bus.nats() else { return };
    let mut known: Option<Vec<String>> = None;
    loop {
        // What the bus server sees the agent come from is the host's own address where it speaks with its own server.
        let here = nats.server_info().client_ip.parse().ok();
        // A file that cannot be read now can be at the next look.
        let credentials = Credentials::load(&file).ok();
        if credentials.as_ref().is_some_and(Credentials::names_all_servers) {
            return;
        }
        if let Some(credentials) = credentials
            && let Some(servers) = elsewhere(&credentials.servers, here)
            && known.as_ref() != Some(&servers)
        {
            // The old connection ends when the new one stands, or it would look like the agent's end.
            let credentials = Credentials { servers: servers.clone(), ..credentials };
            if let Ok(new) = tokio::time::timeout(PERIOD, Bus::connect_renewing(&credentials, &file)).await {
                tracing::debug!(?servers, "another bus server will know when this agent ends");
                witness.send_replace(Some(new));
                known = Some(servers);
            }
        }
        tokio::select! {
            () = tokio::time::sleep(PERIOD) => {}
            () = witness.closed() => return,
        }
    }
}

/// Those of `servers` that are not at `here`, if one of them is and others are not.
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
