//! Detects changes of the host's packet filter, so that an idle node need not run `nft` and `iptables` to check its rules.

use super::host::CHECK;
use super::netfilter;
use kubus_os::netlink;
use nix::sys::socket::{NetlinkAddr, bind};
use std::io::{Read, Write};
use std::os::fd::AsRawFd;
use tokio::net::UdpSocket;
use tokio::time::{Interval, MissedTickBehavior};

/// `NFT_MSG_GETGEN`, `NFT_MSG_NEWGEN` and `NFTA_GEN_ID` of `linux/netfilter/nf_tables.h`.
const GET_GENERATION: u16 = 0xa10;
const GENERATION: u16 = 0xa0f;
const ID: u16 = 1;
/// `NFT_MSG_DELTABLE`.
const TABLE_DELETED: u16 = 0xa02;
/// The bit of `NFNLGRP_NFTABLES` of `linux/netfilter/nfnetlink.h`.
const EVENTS_GROUP: u32 = 1 << 6;
/// The longest batch of events that the kernel sends.
const EVENTS_BYTES: usize = 8 << 10;
/// The tables of legacy iptables, whose changes nothing counts.
const LEGACY_TABLES: [&str; 2] = ["/proc/net/ip_tables_names", "/proc/net/ip6_tables_names"];

/// The nftables generation at the last check.
#[derive(Default)]
pub struct Ruleset(Option<u32>);

impl Ruleset {
    /// Whether any table may have changed since the last call.
    pub fn has_changed(&mut self) -> bool {
        let before = std::mem::replace(&mut self.0, generation());
        before.is_none() || before != self.0
    }
}

/// When to check that the node's table is there: periodically, and at once after any table was deleted, since
/// NetworkPolicy is not enforced without it.
pub struct Checks {
    interval: Interval,
    events: Option<UdpSocket>,
}

impl Checks {
    pub fn start() -> Self {
        let mut interval = tokio::time::interval(CHECK);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let events = subscribe().inspect_err(|error| tracing::warn!(%error, "cannot follow the events of nftables"));
        Self { interval, events: events.ok() }
    }

    /// Waits until the next check is due. It is cancel safe.
    pub async fn tick(&mut self) {
        let Some(events) = &self.events else {
            self.interval.tick().await;
            return;
        };
        tokio::select! {
            _ = self.interval.tick() => {}
            () = next_deletion(events) => {}
        }
    }
}

fn subscribe() -> std::io::Result<UdpSocket> {
    let socket = netfilter::open()?;
    socket.set_nonblocking(true)?;
    bind(socket.as_raw_fd(), &NetlinkAddr::new(0, EVENTS_GROUP))?;
    // Receiving is the same call for every datagram socket.
    UdpSocket::from_std(socket.into())
}

/// Also returns if events were lost, as they are when a large table is flushed.
async fn next_deletion(events: &UdpSocket) {
    let mut buffer = vec![0; EVENTS_BYTES];
    while let Ok(length) = events.recv(&mut buffer).await {
        if has_deletion(&buffer[..length]) {
            return;
        }
    }
}

fn has_deletion(mut events: &[u8]) -> bool {
    while let Some((kind, _, rest)) = netlink::next_message(events) {
        if kind == TABLE_DELETED {
            return true;
        }
        events = rest;
    }
    false
}

/// Whether the host has rules that [`Ruleset`] does not cover.
pub fn has_legacy_tables() -> bool {
    LEGACY_TABLES.iter().any(|path| std::fs::read(path).is_ok_and(|names| !names.is_empty()))
}

/// The kernel responds within the write, so this does not block.
fn generation() -> Option<u32> {
    let mut socket = netfilter::open().ok()?;
    socket.write_all(&netfilter::request(GET_GENERATION, 0, 0, &[])).ok()?;
    let mut buffer = [0; 256];
    let length = socket.read(&mut buffer).ok()?;
    let (_, content, _) = netlink::next_message(&buffer[..length]).filter(|(kind, ..)| *kind == GENERATION)?;
    Some(u32::from_be_bytes(netlink::attributes(content.get(netfilter::HEADER_BYTES..)?).remove(&ID)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleted_table_is_found_among_other_events() {
        let chain_deleted = netfilter::request(0xa05, 0, 2, &[]);
        let table_deleted = netfilter::request(TABLE_DELETED, 0, 2, &[]);
        assert!(!has_deletion(&chain_deleted));
        assert!(has_deletion(&[chain_deleted, table_deleted].concat()));
    }
}
