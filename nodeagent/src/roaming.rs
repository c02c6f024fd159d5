//! Follows a host that changes networks. The node's address is part of its rules, listeners, probes and statuses, so the
//! agent restarts in place to change it. Containers keep running.

use crate::config::host_address;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, UdpSocket};
use std::os::unix::process::CommandExt;
use std::time::Duration;

/// A new address must be the same in two checks, so that a short gap between two networks causes no restart of its own.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the host's new address once `current` is outdated. Without a `current` it never returns.
pub async fn next_address(current: Option<IpAddr>) -> IpAddr {
    let Some(current) = current else { return std::future::pending().await };
    let mut previous = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_gone = UdpSocket::bind((current, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable);
        let candidate = host_address().parse().ok().filter(|routed| replaces(*routed, current, is_gone));
        match candidate {
            Some(address) if candidate == previous => return address,
            _ => previous = candidate,
        }
    }
}

/// Whether the source address of the default route should become the node's. A VPN that only takes that route changes nothing.
fn replaces(routed: IpAddr, current: IpAddr, is_gone: bool) -> bool {
    routed != current && (is_gone || current.is_loopback())
}

/// Executes this binary again with the same arguments and process ID, which needs no supervisor. Returns only on failure.
pub fn restart() -> io::Error {
    kubus_os::process::flush_log();
    let mut arguments = std::env::args_os();
    std::process::Command::new("/proc/self/exe").arg0(arguments.next().unwrap_or_default()).args(arguments).exec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_changes_only_if_it_is_gone_or_was_the_offline_fallback() {
        let [home, office, offline] = [[192, 0, 2, 2], [198, 51, 100, 7], [127, 0, 0, 1]].map(IpAddr::from);
        assert!(replaces(office, home, true));
        assert!(replaces(offline, home, true));
        assert!(replaces(home, offline, false));
        assert!(!replaces(office, home, false));
        assert!(!replaces(offline, offline, false));
    }
}
