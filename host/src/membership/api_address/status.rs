//! What `kubus status` and the problem checks say about the API address.

use super::lease::AddressLease;
use super::wait_for_gateway;
use crate::config::spec::ClusterSpec;
use crate::progress::print_line;
use kubus_client::Bus;
use std::time::Duration;

/// Longer than a move of the address.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints the holder, and returns the problem if the address does not work.
pub async fn status(spec: &ClusterSpec, bus: &Bus) -> Option<String> {
    let address = spec.api_address()?;
    let responds = tokio::time::timeout(TIMEOUT, wait_for_gateway(address.into())).await.is_ok();
    let mut lease = AddressLease::new(bus);
    if let Err(error) = lease.read().await {
        return Some(format!("cannot read the Lease of the API address: {error}"));
    }
    let holder = if lease.holder().is_empty() { "no host" } else { lease.holder() };
    print_line!("\nAPI address {}: on {holder}", address.ip());
    // The holder reaches the address through its own firewall.
    let is_missed_by_most = lease.complainants().count() > spec.control_planes.len().saturating_sub(1) / 2;
    (!responds || is_missed_by_most).then(|| {
        format!(
            "the API address {address} does not respond, and is on {holder}; check that the control planes' firewalls \
             allow that port, and see their logs/supervisor.log"
        )
    })
}
