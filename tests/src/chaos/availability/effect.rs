//! Injects one fault on one host, and clears it.

use super::roles::{self, Role, Roles};
use crate::chaos::operator;
use crate::testbed;
use crate::testbed::{Delay, Host, Link, Testbed, drop_incoming, drop_outgoing};
use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::net::Ipv4Addr;

/// The largest packet that passes an MTU black hole, in bytes.
const PATH_MTU: u16 = 1_400;
/// The distance between a host's usual address and its changed one.
const ADDRESS_OFFSET: u32 = 128;
/// The bytes of a journal that damage spares: less than its first record.
const INTACT_BYTES: usize = 16;

/// A fault of one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Drops packets with this TCP port at either end.
    BlockPort(u16),
    /// Other hosts cannot reach this port.
    BlockListener(u16),
    /// The host cannot reach this port of another.
    BlockPortOf(Role, u16),
    /// Drops the packets of one established connection.
    BlockConnection(u16),
    CutLink(Role),
    DropIncoming,
    DropOutgoing,
    Partition,
    /// A partition that ends within the node's grace period.
    BriefPartition,
    /// In percent of incoming packets.
    Loss(u8),
    /// In milliseconds.
    RoundTrip(u32),
    MtuBlackHole,
    /// In Mbit/s.
    Bandwidth(u32),
    Pause(Processes),
    PauseRuntime(&'static str),
    /// In percent of one core.
    Cpu(u32, Processes),
    FreezeDisk,
    Iops(u32),
    /// Kills all processes. The kernel still closes their connections.
    PowerOff,
    /// The same, but the host falls silent first, so its peers receive nothing.
    PowerCut,
    /// `kubus restart`. There is nothing to clear.
    Restart,
    /// A power failure that damages the journal. An operator repairs the member if it refuses to start.
    Journal(Damage),
    NewAddress,
}

/// Some processes of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Processes {
    /// All of Kubus, except simulated nodes, which stand for other hosts.
    Kubus,
    /// Those whose names start with this.
    Named(&'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    Truncated,
    Corrupted,
    Missing,
}

impl Processes {
    fn find(self, host: &Host) -> anyhow::Result<Vec<i32>> {
        let mut daemons = testbed::daemons(host)?;
        daemons.retain(|(name, _)| match self {
            Self::Kubus => !["dockerd", "containerd", "nodeagent-sim"].contains(&name.as_str()),
            Self::Named(prefix) => name.starts_with(prefix),
        });
        ensure!(!daemons.is_empty(), "no process on {} matches {self:?}", host.name);
        Ok(daemons.into_iter().map(|(_, id)| id).collect())
    }

    fn pause(self, host: &Host, is_paused: bool) -> anyhow::Result<()> {
        for id in self.find(host)? {
            // The process may have exited.
            _ = kill(Pid::from_raw(id), if is_paused { Signal::SIGSTOP } else { Signal::SIGCONT });
        }
        Ok(())
    }
}

impl Effect {
    /// Injects the fault on host `on` if `begins` is true, and clears it otherwise.
    pub fn change(self, testbed: &Testbed, roles: &Roles, on: usize, begins: bool) -> anyhow::Result<()> {
        let host = &testbed.hosts[on];
        let peer = |role| &testbed.hosts[roles.peer(on, role)];
        let drop_both = |expression: &str| drop_incoming(host, expression).and(drop_outgoing(host, expression));
        match self {
            Self::Bandwidth(rate) => testbed::limit_bandwidth(host, begins.then_some(rate)),
            Self::Pause(processes) => processes.pause(host, begins),
            Self::PauseRuntime(name) => Processes::Named(name).pause(host, begins),
            Self::Cpu(percent, processes) => {
                testbed::limit_cpu(host, &processes.find(host)?, begins.then_some(percent))
            }
            Self::FreezeDisk => testbed::freeze_disk(host, begins),
            Self::Iops(count) => host.slow_disk(begins.then_some(count)),
            Self::PowerOff if begins => host.power_off(),
            Self::PowerOff => host.power_on(),
            Self::PowerCut if begins => host.unplug(true).and_then(|()| host.power_off()),
            Self::PowerCut => host.unplug(false).and_then(|()| host.power_on()),
            Self::Restart if begins => host.kubus(&["restart"]).map(drop),
            Self::Restart => Ok(()),
            Self::Journal(damage) if begins => host.power_off().and_then(|()| damage_journal(host, on + 1, damage)),
            Self::Journal(_) => host.power_on().and_then(|()| operator::repair_if_refused(testbed, host, on + 1)),
            Self::NewAddress => {
                let changed = Ipv4Addr::from_bits(host.address.to_bits() + ADDRESS_OFFSET);
                let (old, new) = if begins { (host.address, changed) } else { (changed, host.address) };
                testbed::change_address(host, old, new)?;
                host.kubus(&["up", "--address", &new.to_string()]).map(drop)
            }
            // The others are faults of the link.
            _ if !begins => host.set_link(&Link::default()),
            Self::BlockPort(port) => {
                drop_both(&format!("tcp sport {port}")).and(drop_both(&format!("tcp dport {port}")))
            }
            Self::BlockListener(port) => drop_incoming(host, &format!("tcp dport {port}")),
            Self::BlockPortOf(role, port) => {
                drop_outgoing(host, &format!("ip daddr {} tcp dport {port}", peer(role).address))?;
                drop_incoming(host, &format!("ip saddr {} tcp sport {port}", peer(role).address))
            }
            Self::BlockConnection(port) => {
                let (local, remote) = roles::connections(host, port)?.pop().context("the port has no connection")?;
                let ports = format!("{{ {}, {} }}", local.port(), remote.port());
                drop_both(&format!("tcp sport {ports} tcp dport {ports}"))
            }
            Self::CutLink(role) => {
                // Pods' packets carry other addresses than their hosts', so these rules match the next hop.
                let peer = peer(role);
                let mac = crate::testbed::command::run(&format!("ip -n {} -brief link show eth0", peer.name))?;
                let mac = mac.split_whitespace().nth(2).context("the link has no MAC address")?;
                drop_incoming(host, &format!("ether saddr {mac}"))?;
                drop_outgoing(host, &format!("rt ip nexthop {}", peer.address))
            }
            Self::DropIncoming => drop_incoming(host, ""),
            Self::DropOutgoing => drop_outgoing(host, ""),
            Self::Partition | Self::BriefPartition => host.set_link(&Link { is_cut: true, ..Link::default() }),
            Self::Loss(loss_percent) => host.set_link(&Link { loss_percent, ..Link::default() }),
            Self::RoundTrip(ms) => {
                host.set_link(&Link { delay: Some(Delay { mean_ms: ms / 2, spread_ms: 0 }), ..Link::default() })
            }
            Self::MtuBlackHole => drop_incoming(host, &format!("meta length gt {PATH_MTU}")),
        }
    }
}

fn damage_journal(host: &Host, id: usize, damage: Damage) -> anyhow::Result<()> {
    operator::rotate_log(host, id)?;
    let path = host.home().join(format!("data/apiserver-{id}/store.journal"));
    let mut content = std::fs::read(&path).context("cannot read the journal")?;
    match damage {
        Damage::Truncated => content.truncate(INTACT_BYTES),
        Damage::Corrupted => content.iter_mut().skip(INTACT_BYTES).for_each(|byte| *byte = !*byte),
        Damage::Missing => return Ok(std::fs::remove_file(path)?),
    }
    Ok(std::fs::write(path, content)?)
}
