//! Members ask each other how full their disks are.

use super::network::Peers;
use super::state_machine::SharedState;
use super::types::Raft;
use super::wire::rpc;
use crate::quota::Budget;
use crate::store::Pressure;
use futures::future::join_all;
use kubus_os::starvation::stretch;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// Interval between rounds of requests, and their timeout.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a follower uses the last responses while it and a quorum have space. It still measures its own disk.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(2);
/// The interval of an only member that has space and stores nothing. Each write measures the disk too.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// The result of one round of requests.
struct Round {
    ended: Instant,
    members: Vec<u64>,
    quorum: Pressure,
}

impl Round {
    /// Whether a member with `own` pressure can do without a new round.
    fn is_sufficient(&self, own: Pressure, is_leader: bool, members: &[u64]) -> bool {
        let has_space = own.max(self.quorum) == Pressure::None;
        !is_leader && has_space && self.members == members && self.ended.elapsed() < stretch(FOLLOWER_INTERVAL)
    }
}

/// Keeps `budget` informed until the replica stops.
pub(super) async fn run(
    own: u64,
    raft: Raft,
    peers: Peers,
    shared: Arc<SharedState>,
    budget: Arc<Budget>,
    leadership: watch::Receiver<bool>,
) {
    let mut position = shared.position.subscribe();
    let mut round = Round { ended: Instant::now(), members: Vec::new(), quorum: Pressure::None };
    loop {
        let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
        let members: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
        let measured = budget.measure();
        if !round.is_sufficient(measured, *leadership.borrow(), &members) {
            let ask = async |id: &u64| match *id {
                id if id == own => Ok(measured),
                id => peers.call(id, rpc::PRESSURE, &(), stretch(INTERVAL)).await,
            };
            let mut voters = Vec::new();
            for (id, response) in members.iter().zip(join_all(members.iter().map(ask)).await) {
                if membership.voter_ids().any(|voter| voter == *id) {
                    voters.push(response.ok());
                }
            }
            round = Round { ended: Instant::now(), members, quorum: of_quorum(&voters) };
        }
        let can_shorten = !round.members.is_empty();
        budget.report(round.quorum, can_shorten, *leadership.borrow(), &shared.state.load());
        let due = Instant::now() + stretch(INTERVAL);
        if round.members == [own] && round.quorum == Pressure::None {
            _ = tokio::time::timeout(IDLE_INTERVAL, position.changed()).await;
        }
        tokio::time::sleep_until(due).await;
    }
}

/// The lowest pressure at which the voters that responded form a quorum, or else the highest of theirs.
fn of_quorum(voters: &[Option<Pressure>]) -> Pressure {
    let mut known: Vec<Pressure> = voters.iter().flatten().copied().collect();
    known.sort_unstable();
    known.get(voters.len() / 2).or(known.last()).copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_follower_with_space_reuses_a_recent_round() {
        let round = |quorum| Round { ended: Instant::now(), members: vec![1, 2, 3], quorum };
        let free = round(Pressure::None);
        assert!(free.is_sufficient(Pressure::None, false, &[1, 2, 3]));
        assert!(!free.is_sufficient(Pressure::None, true, &[1, 2, 3]), "the leader");
        assert!(!free.is_sufficient(Pressure::Full, false, &[1, 2, 3]), "a full follower");
        assert!(!free.is_sufficient(Pressure::None, false, &[1, 2, 3, 4]), "a new member");
        assert!(!round(Pressure::Full).is_sufficient(Pressure::None, false, &[1, 2, 3]), "a full quorum");
        tokio::time::advance(FOLLOWER_INTERVAL).await;
        assert!(!free.is_sufficient(Pressure::None, false, &[1, 2, 3]), "an old round");
    }

    #[test]
    fn a_full_member_counts_only_if_a_quorum_needs_it() {
        let (free, full) = (Some(Pressure::None), Some(Pressure::Full));
        for (voters, expected) in [
            (&[full][..], full),
            (&[full, free], full),
            (&[full, free, free], free),
            (&[full, free, Some(Pressure::Critical)], full),
            (&[full, free, None], full),
            (&[None, free, None], free),
            (&[], free),
        ] {
            assert_eq!(Some(of_quorum(voters)), expected, "{voters:?}");
        }
    }
}
