//! What a control plane does about the API address. A Lease names its holder, so two hosts never take it at once.
//!
//! Heartbeats do not cross the address, and so miss a firewall or a supervisor that has stopped. Each standby therefore
//! probes it, and records a failure on the Lease as a complaint.

use crate::handover::Handover;
use crate::table::{Fitness, Table};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a holder keeps the address without reading the Lease, for example while there is no quorum.
pub const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// The interval of renewals. Each costs a sync on every member, and the table notices a failure much sooner.
pub const RENEWAL: Duration = Duration::from_secs(8);
/// A Lease that has had no renewal for this long is free, whatever the table says.
pub const EXPIRY: Duration = Duration::from_secs(30);

/// Whom the Lease names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    Nobody,
    Member(u64),
    /// An address that no member has.
    Stranger,
}

/// What a control plane knows of the Lease and the address.
#[derive(Clone, Debug)]
pub struct Observed {
    pub holder: Holder,
    /// The time since the last renewal.
    pub unchanged: Duration,
    /// The members that complain of this holder.
    pub complainants: BTreeSet<u64>,
    /// Whether this host reaches the address; `None` until a probe of this holder has ended.
    pub is_reachable: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Has the address, without a write.
    Keep,
    Renew,
    Take,
    /// Leaves the address to its holder.
    Stand {
        complains: bool,
    },
}

/// One control plane's part in the election.
#[derive(Debug)]
pub struct Candidate {
    id: u64,
    handover: Handover,
    /// Whether it has lost the address, and not reached it since. If a firewall separates all control planes, the address
    /// would otherwise keep moving.
    is_distrusted: bool,
}

impl Candidate {
    pub fn new(id: u64) -> Self {
        Self { id, handover: Handover::default(), is_distrusted: false }
    }

    /// The action at `now`. The table may be that of any member.
    pub fn step(&mut self, table: &Table, observed: &Observed, now: Duration) -> Action {
        let holder = match observed.holder {
            Holder::Member(id) if id == self.id => {
                self.is_distrusted = true;
                self.handover.record_done(now);
                return if observed.unchanged < RENEWAL { Action::Keep } else { Action::Renew };
            }
            Holder::Member(id) => Some(id),
            Holder::Nobody | Holder::Stranger => None,
        };
        self.is_distrusted &= observed.is_reachable != Some(true);
        let is_unready = table.is_ready(self.id) == Some(false);
        let complains = observed.is_reachable == Some(false);
        let is_removed = holder.is_some_and(|id| table.members.contains(&self.id) && !table.members.contains(&id));
        let is_free = observed.holder == Holder::Nobody || is_removed || observed.unchanged >= EXPIRY;
        let is_better = match holder {
            Some(holder) => {
                // Both run in every step, since the second keeps time.
                let is_lost = complains && self.is_lost(table, holder, &observed.complainants);
                self.is_fitter(table, holder, now) || is_lost
            }
            // A host may learn of a new member a little after that has taken the address.
            None => self.handover.is_due(Some(Fitness::Impaired), now),
        };
        if (is_free || is_better) && !is_unready { Action::Take } else { Action::Stand { complains } }
    }

    /// Whether it takes the address soon, if the table stays as it is.
    pub fn is_confirming(&self) -> bool {
        self.handover.is_wanted()
    }

    /// Whether most other control planes cannot reach the holder, at the address or with their heartbeats.
    fn is_lost(&self, table: &Table, holder: u64, complainants: &BTreeSet<u64>) -> bool {
        let complains = |other: u64| !self.is_distrusted && (other == self.id || complainants.contains(&other));
        table.is_accused(holder, |other| table.is_down(other, holder) || complains(other))
    }

    /// A holder without a row is left to the probes. Its gateway may serve through other members, as during a restart.
    fn is_fitter(&mut self, table: &Table, holder: u64, now: Duration) -> bool {
        let held = table.holder_fitness(holder);
        let is_outdone = table.rows.contains_key(&holder) && table.quorum_fitness(self.id) < held;
        self.handover.is_due(is_outdone.then_some(held), now)
    }
}
