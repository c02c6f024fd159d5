//! Fencing: a leader that was replaced and does not know it yet changes nothing any more, and tells nobody that it did.

use super::faults::cut_both;
use super::group::{FOUNDERS, Group, Member};
use super::{RECOVERY, founded, simulate};
use crate::state::{Action, Draft, Key, Op, Outcome, RequestId, Require, Transaction};
use crate::store::{Consensus, StoreError};
use kubus_proto::kinds::config_map;
use serde_json::json;
use std::time::Duration;
use tokio::task::JoinHandle;
use uuid::Uuid;

/// Other seeds have messages and elections take other times.
const SEEDS: u64 = 20;
const POLL: Duration = Duration::from_millis(10);

fn key(name: &str) -> Key {
    Key::new(config_map::ROW.resource_key(), "d", name)
}

/// Asks a replica, whoever leads, to make an object.
fn put(member: &Member, request: u128, name: &str) -> JoinHandle<Result<Vec<Outcome>, StoreError>> {
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": request.to_string()}, "data": {}});
    let action = Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes"));
    let id = RequestId { request: Uuid::from_u128(request), part: 0 };
    let transaction = Transaction { id, ops: vec![Op { key: key(name), require: Require::default(), action }] };
    let replica = member.replica.clone();
    tokio::spawn(async move { replica.propose(vec![transaction]).await })
}

fn cut_off(group: &Group, host: u64, is_cut: bool) {
    for other in FOUNDERS.into_iter().filter(|other| *other != host) {
        cut_both(group, host, other, is_cut);
    }
}

async fn successor(group: &Group, old: u64) -> Member {
    loop {
        if let Some(new) = group.any(|member| member.id != old && member.replica.is_leader()) {
            return new;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn replace_a_leader(seed: u64) {
    let group = founded(seed).await;
    let old = group.leader().expect("a leader");
    cut_off(&group, old.id, true);
    // It leads still, as far as it knows, and takes this into its log.
    let early = put(&old, 1, "early");
    let new = tokio::time::timeout(RECOVERY, successor(&group, old.id)).await.expect("another leads");
    let made = put(&new, 2, "made").await.expect("no panic");
    assert!(matches!(made.as_deref(), Ok([Outcome::Done { .. }])), "{made:?}");
    let late = put(&old, 3, "late");
    assert!(old.replica.barrier().await.is_err(), "it answered a read without knowing of the last write");

    // Now it hears of the other, and what it took into its log goes.
    cut_off(&group, old.id, false);
    for refused in [early, late] {
        let answer = refused.await.expect("no panic");
        assert!(answer.is_err(), "a write that was lost is acknowledged: {answer:?}");
    }
    let state = group.settle(RECOVERY).await.expect("all have the same");
    assert!(state.get(&key("made")).is_some());
    assert!(["early", "late"].iter().all(|name| state.get(&key(name)).is_none()), "a late write came into effect");
    assert_eq!(group.ledger.verdict(), Vec::<String>::new());
}

#[test]
fn a_leader_that_was_replaced_acknowledges_nothing() {
    (0..SEEDS).for_each(|seed| simulate(seed, replace_a_leader(seed)));
}
