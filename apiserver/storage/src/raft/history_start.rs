//! Delays the start of history until no member runs a release without it, so that every member starts at the same entry.

use super::network::{CallError, Peers};
use super::propose::Proposer;
use super::state_machine::SharedState;
use super::types::Raft;
use super::wire::rpc;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use std::sync::Arc;
use std::time::Duration;

/// Interval between rounds of requests.
const INTERVAL: Duration = Duration::from_millis(500);
/// Rounds after which an unreachable member no longer delays history: two minutes or more, enough for a reboot.
const UNREACHABLE_ROUNDS: u32 = 240;
/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Asks the other members until history has started.
pub(super) async fn run(id: u64, raft: Raft, peers: Peers, shared: Arc<SharedState>, proposer: Proposer) {
    let mut rounds = 0;
    while !shared.state.load().history().has_started() {
        let membership = raft.metrics().borrow_watched().membership_config.membership().clone();
        let others = membership.nodes().map(|(other, _)| *other).filter(|other| *other != id);
        let responses = join_all(others.map(|other| peers.call(other, rpc::HISTORY, &(), TIMEOUT))).await;
        if let Some(must_wait) = must_wait(&responses, &mut rounds) {
            proposer.delay_history(must_wait);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Decides on one round of responses; `None` leaves the decision as it is. `rounds` counts those since the last refusal.
fn must_wait(responses: &[Result<(), CallError>], rounds: &mut u32) -> Option<bool> {
    if responses.iter().any(|response| matches!(response, Err(CallError::Refused(..)))) {
        *rounds = 0;
        return Some(true);
    }
    *rounds = rounds.saturating_add(1);
    (*rounds >= UNREACHABLE_ROUNDS || responses.iter().all(Result::is_ok)).then_some(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_member_delays_history_and_a_failed_one_only_for_a_while() {
        let (old, failed) = ([Err(CallError::Refused(2, "unknown request".to_owned()))], [Err(CallError::Absent(2))]);
        let mut rounds = UNREACHABLE_ROUNDS;
        assert_eq!(must_wait(&old, &mut rounds), Some(true));
        assert!((1..UNREACHABLE_ROUNDS).all(|_| must_wait(&failed, &mut rounds).is_none()));
        assert_eq!(must_wait(&failed, &mut rounds), Some(false));
        assert_eq!(must_wait(&[Ok(())], &mut 0), Some(false));
    }
}
