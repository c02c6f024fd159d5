//! When a role moves to a fitter member, and which member succeeds the leader.
//!
//! Raft replaces only a silent leader. One that is starved, loses packets or cannot store sends just enough heartbeats to
//! prevent an election, while every write waits for it.

use crate::table::{Fitness, Table};
use std::time::Duration;

/// How long another member must be fitter. A fault of all members shows in their rows within this time.
const CONFIRMATION: Duration = Duration::from_secs(2);
/// How long a member that has given up a role takes no part in moving it again. If the role is what impairs its holder, it
/// must not keep circling.
const COOL_DOWN: Duration = Duration::from_secs(20);

/// The margin and the cool-down that the leadership and the API address share. Times count from any fixed moment.
#[derive(Debug, Default)]
pub struct Handover {
    wanted_since: Option<Duration>,
    done_at: Option<Duration>,
}

impl Handover {
    /// Whether the role moves `now`. `outdone` is the fitness of its holder if another member is fitter.
    pub fn is_due(&mut self, outdone: Option<Fitness>, now: Duration) -> bool {
        let Some(fitness) = outdone else {
            self.wanted_since = None;
            return false;
        };
        let is_confirmed = now >= *self.wanted_since.get_or_insert(now) + CONFIRMATION;
        is_confirmed && (fitness == Fitness::Unusable || self.done_at.is_none_or(|at| now >= at + COOL_DOWN))
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted_since.is_some()
    }

    /// Starts the cool-down.
    pub fn record_done(&mut self, now: Duration) {
        *self = Self { wanted_since: None, done_at: Some(now) };
    }
}

impl Table {
    /// How well `member` fills a role. An impairment that would follow the role to its next holder does not count.
    pub fn holder_fitness(&self, member: u64) -> Fitness {
        let fitness = self.quorum_fitness(member);
        let is_busy = self.rows.get(&member).is_some_and(|row| row.is_busy);
        if is_busy && fitness == Fitness::Impaired { Fitness::Good } else { fitness }
    }

    /// The voters that would commit best, if that is better than `leader` does. If the fault is that of all, such as a
    /// shared disk that is full, there are none.
    pub fn successors(&self, leader: u64) -> Vec<u64> {
        let best = self.other_voters(leader).map(|voter| self.quorum_fitness(voter)).min();
        let best = best.filter(|best| *best < self.holder_fitness(leader));
        self.other_voters(leader).filter(|voter| Some(self.quorum_fitness(*voter)) == best).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn role_moves_after_a_lasting_fault_and_rests_unless_its_holder_is_unusable() {
        let impaired = Some(Fitness::Impaired);
        let mut handover = Handover::default();
        let mut is_due = |outdone, second| {
            let now = Duration::from_secs(second);
            let is_due = handover.is_due(outdone, now);
            if is_due {
                handover.record_done(now);
            }
            is_due
        };
        assert!(!is_due(impaired, 0) && !is_due(None, 1) && !is_due(impaired, 2), "a brief fault");
        assert!(is_due(impaired, 4));
        assert!(!is_due(impaired, 5) && !is_due(impaired, 23), "the cool-down");
        assert!(is_due(impaired, 24));
        assert!(!is_due(Some(Fitness::Unusable), 25) && is_due(Some(Fitness::Unusable), 27));
    }
}
