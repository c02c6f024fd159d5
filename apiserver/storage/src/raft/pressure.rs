//! Members ask each other how full their disks are. A member that responds also applies the leader's limit of the change
//! log, which release 0.2.0 does not.

use super::network::{CallError, Peers};
use super::state_machine::SharedState;
use super::types::Raft;
use super::wire::rpc;
use crate::quota::Budget;
use crate::store::Pressure;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between rounds of requests, and their timeout.
const INTERVAL: Duration = Duration::from_millis(500);
/// The interval of an only member that has space and stores nothing. Each write measures the disk too.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Keeps `budget` informed until the replica stops.
pub(super) async fn run(
    own: u64,
    raft: Raft,
    peers: Peers,
    shared: Arc<SharedState>,
    budget: Arc<Budget>,
    leadership: watch::Receiver<bool>,
) {
    // A member that is down keeps its place, so that the change log stays limited meanwhile.
    let mut upgraded = BTreeSet::from([own]);
    let mut position = shared.position.subscribe();
    loop {
        let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
        let members: Vec<u64> = membership.nodes().map(|(id, _)| *id).collect();
        let ask = async |id: &u64| match *id {
            id if id == own => Ok(budget.measure()),
            id => peers.call(id, rpc::PRESSURE, &(), INTERVAL).await,
        };
        let mut voters = Vec::new();
        for (id, response) in members.iter().zip(join_all(members.iter().map(ask)).await) {
            match response {
                Ok(_) => _ = upgraded.insert(*id),
                Err(CallError::Refused(..)) => _ = upgraded.remove(id),
                Err(_) => {}
            }
            if membership.voter_ids().any(|voter| voter == *id) {
                voters.push(response.ok());
            }
        }
        let can_shorten = !members.is_empty() && members.iter().all(|id| upgraded.contains(id));
        budget.report(of_quorum(&voters), can_shorten, *leadership.borrow(), &shared.state.load());
        let due = tokio::time::Instant::now() + INTERVAL;
        if members == [own] && of_quorum(&voters) == Pressure::None {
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
