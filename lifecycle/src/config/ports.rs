//! Finds free ports, also while other clusters on this machine are starting.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// The distance between the ports that clusters try, and how many they try.
const PORT_STEP: usize = 10;
const PORT_TRIES: usize = 100;

/// The ports that one command has chosen. Until it is dropped, no other command chooses them.
#[derive(Default)]
pub struct Ports {
    /// The ports of other clusters, which may be stopped or not have opened them.
    taken: BTreeSet<u16>,
    /// A process opens its port only later. An abstract socket stands in for it, and ends with this process.
    reserved: BTreeMap<u16, UnixListener>,
}

impl Ports {
    pub fn avoiding(taken: BTreeSet<u16>) -> Self {
        Self { taken, reserved: BTreeMap::new() }
    }

    /// Returns `preferred` if it is free, or else another free port.
    pub fn choose(&mut self, preferred: u16) -> u16 {
        if preferred == 0 || self.reserve(preferred) {
            return unused_or_ephemeral(preferred);
        }
        // Another cluster has it, or is about to.
        let mut next = (preferred..=u16::MAX).step_by(PORT_STEP).take(PORT_TRIES);
        let free = next.find(|port| self.reserve(*port) && unused_or_ephemeral(*port) == *port);
        free.unwrap_or_else(|| unused_or_ephemeral(0))
    }

    /// Returns whether no other cluster has the port.
    fn reserve(&mut self, port: u16) -> bool {
        if self.taken.contains(&port) {
            return false;
        }
        let name = SocketAddr::from_abstract_name(format!("kubus-port-{port}"));
        match name.and_then(|name| UnixListener::bind_addr(&name)) {
            Ok(socket) => self.reserved.insert(port, socket).is_none(),
            Err(error) => error.kind() != ErrorKind::AddrInUse || self.reserved.contains_key(&port),
        }
    }
}

/// Returns `preferred` if nothing listens on it, or else an ephemeral port.
pub fn unused_or_ephemeral(preferred: u16) -> u16 {
    let bind = |port| TcpListener::bind(("127.0.0.1", port))?.local_addr();
    bind(preferred).or_else(|_| bind(0)).map_or(preferred, |address| address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_commands_do_not_choose_the_same_port_before_it_is_opened() {
        let preferred = unused_or_ephemeral(0);
        let mut first = Ports::default();
        let chosen = first.choose(preferred);
        assert_ne!(Ports::default().choose(preferred), chosen);
        assert_ne!(Ports::avoiding([preferred].into()).choose(preferred), preferred);
    }
}
