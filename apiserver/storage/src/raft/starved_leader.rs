//! A leader that is starved of CPU time hands over to a member that is not. Its heartbeats would otherwise be just
//! frequent enough to prevent an election, while every write waits for it.

use super::campaign::wait_for_peers;
use super::leadership_transfer::{self, other_voters};
use super::network::Peers;
use super::readiness::Readiness;
use super::types::Raft;
use futures::future::join_all;
use kubus_os::starvation::{self, stretch};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

/// The RPC that returns whether a member has the CPU time and the disk space to lead.
pub(super) const RPC: &str = "spare";
const RPC_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval of the leader's checks.
const INTERVAL: Duration = Duration::from_millis(250);
/// The pause after a search that found no successor.
const SEARCH_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause after a transfer. If leading is what starves a host, the leadership must not keep circling.
const TRANSFER_PAUSE: Duration = Duration::from_secs(60);
/// A member that has led this long with enough CPU time is not starved by leading. Starvation shows within 3 s.
const PROBATION: Duration = Duration::from_secs(8);

/// The response to [`RPC`].
pub(super) async fn can_take_over(readiness: &Readiness) -> bool {
    readiness.store_problem().is_none() && starvation::has_time_to_spare().await
}

/// Runs for member `own` until the replica stops.
pub(super) async fn run(own: u64, raft: Raft, peers: Peers, mut leadership: watch::Receiver<bool>) {
    while leadership.wait_for(|leads| *leads).await.is_ok() {
        wait_for_peers(&raft).await;
        sleep(INTERVAL).await;
        if !starvation::is_throttled() {
            continue;
        }
        let voters = other_voters(&raft, own);
        let ask = async |id: &u64| peers.call(*id, RPC, &(), stretch(RPC_TIMEOUT)).await.unwrap_or(false);
        let responses = join_all(voters.iter().map(ask)).await;
        let successors = successors(&voters, &responses, starvation::is_throttled());
        if successors.is_empty() || !*leadership.borrow() {
            sleep(stretch(SEARCH_PAUSE)).await;
            continue;
        }
        tracing::warn!(?successors, "the leader is starved of CPU time, and asks another member to lead");
        leadership_transfer::to_one_of(&successors, &raft, own).await;
        pause_after_transfer(|| *leadership.borrow() && !starvation::is_starved()).await;
    }
}

/// Waits for [`TRANSFER_PAUSE`], or until `leads_unstarved` has held for [`PROBATION`].
async fn pause_after_transfer(leads_unstarved: impl Fn() -> bool) {
    let probation = async {
        let mut since = Instant::now();
        while since.elapsed() < PROBATION {
            sleep(INTERVAL).await;
            if !leads_unstarved() {
                since = Instant::now();
            }
        }
    };
    _ = timeout(TRANSFER_PAUSE, probation).await;
}

/// Those of the other `voters` that may take over. They must be a quorum by themselves, or every commit would still wait
/// for a starved member.
fn successors(voters: &[u64], responses: &[bool], is_throttled: bool) -> Vec<u64> {
    let able: Vec<u64> = voters.iter().zip(responses).filter(|(_, is_able)| **is_able).map(|(id, _)| *id).collect();
    let is_quorum = able.len() > voters.len().div_ceil(2);
    if is_quorum && is_throttled { able } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_that_gets_little_cpu_time_hands_over_to_a_quorum_with_time_to_spare() {
        for (case, responses, is_throttled, expected) in [
            ("only the leader is starved", &[true, true][..], true, &[2, 3][..]),
            ("the leader is busy", &[true, true], false, &[]),
            ("another member is starved too", &[true, false], true, &[]),
            ("three of five have time", &[true, false, true, true], true, &[2, 4, 5]),
            ("two members", &[true], true, &[]),
        ] {
            assert_eq!(successors(&[2, 3, 4, 5][..responses.len()], responses, is_throttled), expected, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_pause_after_a_transfer_ends_once_the_member_has_led_without_starving() {
        for (case, unstarved_terms_s, expected_s) in [
            ("it stays a follower", &[][..], 60),
            ("it has recovered and leads again", &[(20, 45)], 28),
            ("each term starves it", &[(10, 13), (20, 23), (30, 33), (40, 43)], 60),
        ] {
            let began = Instant::now();
            let is_current =
                |&(from, to)| (Duration::from_secs(from)..Duration::from_secs(to)).contains(&began.elapsed());
            pause_after_transfer(|| unstarved_terms_s.iter().any(is_current)).await;
            assert!(began.elapsed().abs_diff(Duration::from_secs(expected_s)) <= INTERVAL, "{case}");
        }
    }
}
