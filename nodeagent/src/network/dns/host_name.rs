//! The name by which pods reach the machine that they run on.

use super::records::{Lookup, QueryType, RecordData};
use crate::network::host::DOCKER_BRIDGE;
use crate::network::subnet::Layout;
use kubus_os::arp::Interface;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

const NAME: &str = "host.kubus.internal";
/// Listing the interfaces of a node with many pods is too slow for each query.
const CACHE_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub struct HostName {
    layout: Option<watch::Receiver<Option<Layout>>>,
    cached: Mutex<Option<(Instant, Vec<IpAddr>)>>,
}

impl HostName {
    pub fn new(layout: watch::Receiver<Option<Layout>>) -> Self {
        Self { layout: Some(layout), cached: Mutex::default() }
    }

    /// `None` for any other name.
    pub fn lookup(&self, name: &str, wanted: QueryType) -> Option<Lookup> {
        if !name.trim_end_matches('.').eq_ignore_ascii_case(NAME) {
            return None;
        }
        let mut cached = self.cached.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|(since, _)| since.elapsed() > CACHE_TIME);
        let (_, addresses) = cached.get_or_insert_with(|| (Instant::now(), self.addresses()));
        let matching = addresses.iter().copied().filter(|address| QueryType::of(*address) == wanted);
        Some(Lookup::Known(matching.map(RecordData::Address).collect()))
    }

    /// A node in a container has the machine in its `/etc/hosts`. Otherwise it is the address of the pods' bridge, which
    /// exists offline too and stays the same on every network.
    fn addresses(&self) -> Vec<IpAddr> {
        let listed = listed_addresses(&std::fs::read_to_string("/etc/hosts").unwrap_or_default());
        if !listed.is_empty() {
            return listed;
        }
        let network = self.layout.as_ref().and_then(|layout| layout.borrow().as_ref()?.network.clone());
        let bridge = network.as_ref().map_or(DOCKER_BRIDGE, |network| network.bridge.as_str());
        let interfaces = Interface::all().unwrap_or_default().into_iter().filter(|interface| interface.name == bridge);
        interfaces.map(|interface| interface.address.addr()).filter(IpAddr::is_ipv4).collect()
    }
}

/// A loopback entry is for the host's own processes; it would send a pod to itself.
fn listed_addresses(hosts: &str) -> Vec<IpAddr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address: IpAddr = words.next()?.parse().ok()?;
        (!address.is_loopback() && words.any(|name| name == NAME)).then_some(address)
    };
    hosts.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_file_overrides_the_address_except_with_loopback() {
        let hosts = format!("127.0.0.1 {NAME}\n192.0.2.1\tlaptop {NAME}\n192.0.2.2 other # {NAME}\n");
        assert_eq!(listed_addresses(&hosts), [IpAddr::from([192, 0, 2, 1])]);
    }

    #[test]
    fn only_the_host_name_is_kept_from_upstream_servers() {
        let host = HostName::default();
        assert_eq!(host.lookup("Host.Kubus.Internal.", QueryType::Other), Some(Lookup::Known(Vec::new())));
        assert_eq!(host.lookup("db.kubus.internal.", QueryType::Address), None);
    }
}
