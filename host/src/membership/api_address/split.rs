//! Leaves the address to a cluster that was recovered without this host.
//!
//! A dropped majority that returns has a quorum and a Lease of its own. With the address, it would receive users' writes,
//! which its hosts discard when they join again.

use super::election::Confirmation;
use super::is_neighbor;
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::membership::{members, survey};
use kubus_client::Bus;
use kubus_proto::server_status::Member;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns once the recovered cluster has the address. It checks at once, and then only while this host has the Lease.
pub async fn wait_for_start(home: &Home, bus: &Bus, mut confirmation: watch::Receiver<Confirmation>) {
    let mut members = Vec::new();
    while !is_superseded(home, &members).await {
        if confirmation.borrow().is_some() {
            sleep(CHECK_INTERVAL).await;
        }
        _ = confirmation.wait_for(Option::is_some).await;
        members = members::list(bus).await.unwrap_or_default();
    }
}

pub async fn wait_for_end(home: &Home) {
    while is_superseded(home, &[]).await {
        sleep(CHECK_INTERVAL).await;
    }
}

async fn is_superseded(home: &Home, members: &[Member]) -> bool {
    let Ok(spec) = ClusterSpec::existing(home) else { return false };
    let Some(address) = spec.api_address() else { return false };
    // A drill at a lost member's address rejects this host too, but does not take the API address.
    let local = spec.address;
    let is_taken = move || is_neighbor(local, IpAddr::V4(*address.ip()));
    survey::is_rejected(&spec, home, members).await && tokio::task::spawn_blocking(is_taken).await.unwrap_or(false)
}
