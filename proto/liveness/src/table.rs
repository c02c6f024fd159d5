//! The table, and what it says about members and links.

use crate::link::{Link, Reach};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// A link loses packets if its two ends count this many stalls together. One pause of a host counts twice.
const LOSSY_STALLS: u32 = 5;

/// How short of space a store is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Pressure {
    /// It has its headroom, and the disk its reserve.
    #[default]
    None,
    /// The objects may grow only into space that deletions have freed.
    Full,
    /// Half of the headroom is used, and the objects may not grow.
    High,
    /// What is left is for Raft's own writes.
    Critical,
}

/// What one member reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Row {
    /// Its health score: how long its timeouts are, in percent of the usual.
    pub score_percent: u32,
    /// Its timers are so late that it serves badly, and its timeouts say little about others.
    pub is_starved: bool,
    /// Its own work explains its delays, so they would follow that work to another member.
    pub is_busy: bool,
    /// It has recently served a linearizable read.
    pub is_ready: bool,
    /// A write to its store does not finish.
    pub is_disk_stalled: bool,
    pub pressure: Pressure,
    /// The URL of the NATS server that it uses.
    pub nats_server: String,
    /// By member. One that has had no heartbeat yet is missing.
    pub links: BTreeMap<u64, Link>,
}

impl Row {
    fn fitness(&self) -> Fitness {
        if self.is_disk_stalled || self.pressure > Pressure::None {
            Fitness::Unusable
        } else if self.is_starved {
            Fitness::Impaired
        } else {
            Fitness::Good
        }
    }
}

/// How well a member, a link or a quorum does its job, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    Good,
    /// It works, with pauses.
    Impaired,
    /// It does not work, or nothing shows that it does.
    Unusable,
}

/// The rows that one member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Table {
    /// The member whose table this is.
    pub observer: u64,
    /// Voters and learners.
    pub members: BTreeSet<u64>,
    pub voters: BTreeSet<u64>,
    /// Of the members that the observer reaches, straight or through one other member.
    pub rows: BTreeMap<u64, Row>,
}

impl Table {
    /// The link as `from` sees it.
    pub fn link(&self, from: u64, to: u64) -> Option<&Link> {
        self.rows.get(&from)?.links.get(&to)
    }

    fn is_up(&self, from: u64, to: u64) -> bool {
        self.link(from, to).is_some_and(Link::is_up)
    }

    /// Whether `from` has tried to reach `to`, and failed.
    pub fn is_down(&self, from: u64, to: u64) -> bool {
        self.link(from, to).is_some_and(|link| !link.is_up())
    }

    /// Whether a recent heartbeat has stalled. More frequent ones soon tell a pause from loss.
    pub fn is_in_doubt(&self) -> bool {
        self.rows.values().flat_map(|row| row.links.values()).any(|link| link.is_up() && link.stalls > 0)
    }

    pub(crate) fn link_fitness(&self, from: u64, to: u64) -> Fitness {
        let stalls: u32 = [self.link(from, to), self.link(to, from)].iter().flatten().map(|link| link.stalls).sum();
        if !self.is_up(from, to) {
            Fitness::Unusable
        } else if stalls >= LOSSY_STALLS {
            Fitness::Impaired
        } else {
            Fitness::Good
        }
    }

    /// The fitness of the best quorum that `member` forms over its own links.
    pub(crate) fn quorum_fitness(&self, member: u64) -> Fitness {
        let of_member = |id: u64| self.rows.get(&id).map_or(Fitness::Unusable, Row::fitness);
        let mut others: Vec<Fitness> =
            self.other_voters(member).map(|other| of_member(other).max(self.link_fitness(member, other))).collect();
        others.sort_unstable();
        others.into_iter().take(self.voters.len() / 2).fold(of_member(member), Fitness::max)
    }

    pub(crate) fn other_voters(&self, member: u64) -> impl Iterator<Item = u64> {
        self.voters.iter().copied().filter(move |voter| *voter != member)
    }

    /// Whether most of the other voters make the same accusation against `member`. One broken link may be the accuser's.
    pub(crate) fn is_accused(&self, member: u64, accuses: impl Fn(u64) -> bool) -> bool {
        self.other_voters(member).filter(|other| accuses(*other)).count() > self.other_voters(member).count() / 2
    }

    /// Whether `member` can serve clients; `None` if that is unknown.
    pub fn is_ready(&self, member: u64) -> Option<bool> {
        match self.rows.get(&member) {
            Some(row) => Some(row.is_ready),
            None => self.is_accused(member, |other| self.is_down(other, member)).then_some(false),
        }
    }

    /// The members that are known to serve no clients.
    pub fn unready(&self) -> BTreeSet<u64> {
        self.members.iter().copied().filter(|member| self.is_ready(*member) == Some(false)).collect()
    }

    /// The member through which the observer reaches `target`, if the link between the two is down.
    pub fn relay(&self, target: u64) -> Option<u64> {
        if !self.is_down(self.observer, target) {
            return None;
        }
        let relays =
            self.rows.keys().copied().filter(|via| self.is_up(self.observer, *via) && self.is_up(*via, target));
        relays.min_by_key(|via| self.link_fitness(self.observer, *via).max(self.link_fitness(*via, target)))
    }

    /// Whether the observer's messages to `target` may arrive, while no response returns on any way.
    pub fn is_silent(&self, target: u64) -> bool {
        self.link(self.observer, target).is_some_and(|link| link.reach == Reach::Silent) && self.relay(target).is_none()
    }

    /// Whether the observer has no way to a quorum. As a leader, it then has only the rest of its lease.
    pub fn is_cut_off(&self) -> bool {
        let is_lost = |other: &u64| self.is_down(self.observer, *other) && self.relay(*other).is_none();
        let lost = self.other_voters(self.observer).filter(is_lost).count();
        lost > 0 && self.voters.len() - lost <= self.voters.len() / 2
    }

    /// The lowest pressure at which the known voters form a quorum, or else the highest of theirs.
    pub fn quorum_pressure(&self) -> Pressure {
        let mut known: Vec<Pressure> =
            self.voters.iter().filter_map(|voter| self.rows.get(voter)).map(|row| row.pressure).collect();
        known.sort_unstable();
        known.get(self.voters.len() / 2).or(known.last()).copied().unwrap_or_default()
    }

    /// The NATS servers that lack a route between them. Both members must report it, which one that has died cannot.
    pub fn unrouted_servers(&self) -> BTreeSet<&str> {
        let lacks_route = |id: u64, row: &Row| {
            let mut others = self.rows.iter().filter(|(_, other)| other.nats_server != row.nats_server);
            others.any(|(other, _)| self.is_down(id, *other) && self.is_down(*other, id))
        };
        self.rows.iter().filter(|(id, row)| lacks_route(**id, row)).map(|(_, row)| row.nats_server.as_str()).collect()
    }
}
