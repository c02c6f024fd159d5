//! Detects changes of the host's packet filter, so that an idle node need not run `nft` and `iptables` to check its rules.

use super::netfilter;
use kubus_os::netlink;
use std::io::{Read, Write};

/// `NFT_MSG_GETGEN`, `NFT_MSG_NEWGEN` and `NFTA_GEN_ID` of `linux/netfilter/nf_tables.h`.
const GET_GENERATION: u16 = 0xa10;
const GENERATION: u16 = 0xa0f;
const ID: u16 = 1;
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
