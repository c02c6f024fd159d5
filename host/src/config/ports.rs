//! Finds free ports, also while other clusters on this machine are starting.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// The distance between the ports that clusters try, and how many they try.
const PORT_STEP: usize = 10;
const PORT_TRIES: usize = 100;
/// Ports that are neither well known nor ephemeral. A chosen port is opened later, and again after each restart. In
/// between, the kernel could give an ephemeral one to any connection.
const QUIET_PORTS: std::ops::Range<u16> = 20_000..30_000;

/// The ports that one command has chosen. Until it is dropped, no command chooses them again.
#[derive(Default)]
pub struct Ports {
    /// Those already tried, and those of other clusters, which may be stopped or not have opened them.
    taken: BTreeSet<u16>,
    /// A process opens its port only later. An abstract socket stands in for it, and ends with this process.
    reserved: BTreeMap<u16, UnixListener>,
}

impl Ports {
    pub fn avoiding(taken: BTreeSet<u16>) -> Self {
        Self { taken, reserved: BTreeMap::new() }
    }

    /// Returns `preferred` if it is free, or else another free port. 0 asks for any.
    pub fn choose(&mut self, preferred: u16) -> u16 {
        let nearby = (preferred..=u16::MAX).step_by(PORT_STEP).take(PORT_TRIES).filter(|_| preferred != 0);
        for port in nearby {
            // Another cluster has it, or is about to.
            if !self.reserve(port) {
                continue;
            }
            if is_unused(port) {
                return port;
            }
            if port == preferred {
                break;
            }
        }
        let mut random = std::iter::repeat_with(|| rand::random_range(QUIET_PORTS)).take(PORT_TRIES);
        random.find(|port| self.reserve(*port) && is_unused(*port)).unwrap_or(preferred)
    }

    /// Returns whether the port was still to be had.
    fn reserve(&mut self, port: u16) -> bool {
        if !self.taken.insert(port) {
            return false;
        }
        let name = SocketAddr::from_abstract_name(format!("kubus-port-{port}"));
        match name.and_then(|name| UnixListener::bind_addr(&name)) {
            Ok(socket) => self.reserved.insert(port, socket).is_none(),
            Err(error) => error.kind() != ErrorKind::AddrInUse,
        }
    }
}

/// [`Ports::choose`] for a host, which has only one cluster.
pub fn chooser() -> impl FnMut(u16) -> u16 {
    let mut ports = Ports::default();
    move |preferred| ports.choose(preferred)
}

/// Whether this process could listen on the port.
pub fn is_unused(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_commands_do_not_choose_the_same_port_before_it_is_opened() {
        let preferred = Ports::default().choose(0);
        let mut first = Ports::default();
        let chosen = first.choose(preferred);
        assert_ne!(Ports::default().choose(preferred), chosen);
        assert_ne!(Ports::avoiding([preferred].into()).choose(preferred), preferred);
    }

    #[test]
    fn substitutes_for_a_busy_port_are_distinct_and_not_ephemeral() {
        let listeners: Vec<_> = (0..100).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")).collect();
        let busy = listeners.iter().map(|listener| listener.local_addr().expect("an address").port());
        let chosen: BTreeSet<u16> = busy.chain([0; 400]).map(chooser()).collect();
        assert_eq!(chosen.len(), 500);
        assert!(chosen.iter().all(|port| QUIET_PORTS.contains(port)));
    }

    #[test]
    fn one_command_gets_a_preferred_port_only_once() {
        let mut ports = Ports::default();
        let first = ports.choose(0);
        assert_ne!(ports.choose(first), first);
    }
}
