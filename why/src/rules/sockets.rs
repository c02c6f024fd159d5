//! Judges a pod's port by the sockets that listen in its network.

use crate::text::enumerate;
use crate::typed::{OrEmpty, Pod};
use crate::view::View;
use kubus_telemetry::Sockets;
use std::net::SocketAddr;

/// How a pod listens on a port.
pub enum Listening {
    /// On an address that others can reach.
    Reachable,
    /// Only on this address.
    Loopback(SocketAddr),
    /// Not on this port, but on these addresses.
    Elsewhere(Vec<SocketAddr>),
    /// On this port, but only with this protocol.
    OtherProtocol(&'static str),
}

/// `None` if the pod's sockets are not known.
pub fn check(view: &View, pod: Pod, port: u16, protocol: &str) -> Option<Listening> {
    judge(&view.sockets(pod)?, port, protocol)
}

/// How a TCP port was used by the run of a container that failed its probe. The node remembers that for a run that it has
/// stopped, while the next one may not have opened its ports yet.
pub fn in_failed_run(view: &View, pod: Pod, container: &str, port: u16) -> Option<Listening> {
    let status = pod.statuses().find(|status| status.name == container)?;
    let mut sockets = view.sockets(pod)?;
    let id = status.terminated.unwrap_or(status.previous).container_id.or_empty().rsplit('/').next()?;
    if status.running.is_none() || sockets.tcp.is_empty() && sockets.stopped.contains_key(id) {
        sockets.tcp = sockets.stopped.remove(id)?;
    }
    judge(&sockets, port, "TCP")
}

fn judge(sockets: &Sockets, port: u16, protocol: &str) -> Option<Listening> {
    let other = if protocol == "TCP" { "UDP" } else { "TCP" };
    let all = sockets.of(protocol)?;
    let nearest = all.iter().filter(|address| address.port() == port).min_by_key(|address| address.ip().is_loopback());
    Some(match nearest {
        Some(address) if address.ip().is_loopback() => Listening::Loopback(*address),
        Some(_) => Listening::Reachable,
        None if sockets.of(other)?.iter().any(|address| address.port() == port) => Listening::OtherProtocol(other),
        None => Listening::Elsewhere(all),
    })
}

impl Listening {
    /// A line of evidence, unless the port is reachable.
    pub fn problem(&self) -> Option<String> {
        Some(match self {
            Self::Reachable => return None,
            Self::Loopback(address) => {
                format!(
                    "the pod listens on {address}, which only its own containers can reach; bind to 0.0.0.0 or [::]"
                )
            }
            Self::OtherProtocol(other) => {
                format!("the protocol is wrong: the pod listens on that port only with {other}")
            }
            Self::Elsewhere(all) if all.is_empty() => "the pod listens on no port of that protocol".to_owned(),
            Self::Elsewhere(all) => format!("the pod listens only on {}", enumerate(all)),
        })
    }
}
