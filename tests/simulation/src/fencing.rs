//! Fencing: a deposed leader that does not know it yet must not commit or acknowledge anything.

use super::cluster::{Cluster, INITIAL_MEMBERS, Member};
use super::faults::partition;
use super::{RECOVERY_TIMEOUT, bootstrapped, simulate};
use kubus_proto::kinds::config_map;
use kubus_storage::state::{Action, Draft, Key, Op, Outcome, RequestId, Require, Transaction};
use kubus_storage::store::{Consensus, StoreError};
use serde_json::json;
use std::time::Duration;
use tokio::task::JoinHandle;
use uuid::Uuid;

/// Each seed has different message and election timings.
const SEEDS: u64 = 20;
const POLL: Duration = Duration::from_millis(10);

fn key(name: &str) -> Key {
    Key::new(config_map::ROW.resource_key(), "d", name)
}

/// Proposes a write to `member`, whether or not it is the leader.
fn put(member: &Member, request: u128, name: &str) -> JoinHandle<Result<Vec<Outcome>, StoreError>> {
    let object = json!({"metadata": {"name": name, "namespace": "d", "uid": request.to_string()}, "data": {}});
    let action = Action::Put(Draft::encode(&config_map::ROW, &object).expect("encodes"));
    let id = RequestId { request: Uuid::from_u128(request), part: 0 };
    let transaction = Transaction { id, ops: vec![Op { key: key(name), require: Require::default(), action }] };
    let replica = member.replica.clone();
    tokio::spawn(async move { replica.propose(vec![transaction]).await })
}

fn isolate(cluster: &Cluster, host: u64, is_partitioned: bool) {
    for other in INITIAL_MEMBERS.into_iter().filter(|other| *other != host) {
        partition(cluster, host, other, is_partitioned);
    }
}

async fn successor(cluster: &Cluster, old: u64) -> Member {
    loop {
        if let Some(new) = cluster.any(|member| member.id != old && member.replica.is_leader()) {
            return new;
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn replace_a_leader(seed: u64) {
    let cluster = bootstrapped(seed).await;
    let old = cluster.leader().expect("a leader");
    isolate(&cluster, old.id, true);
    // It still believes that it is the leader, and appends this to its log.
    let early = put(&old, 1, "early");
    let new = tokio::time::timeout(RECOVERY_TIMEOUT, successor(&cluster, old.id)).await.expect("another leads");
    let made = put(&new, 2, "made").await.expect("no panic");
    assert!(matches!(made.as_deref(), Ok([Outcome::Done { .. }])), "{made:?}");
    let late = put(&old, 3, "late");
    assert!(old.replica.barrier().await.is_err(), "the old leader served a stale read");

    // Once it hears from the new leader, its uncommitted entries are truncated.
    isolate(&cluster, old.id, false);
    for rejected in [early, late] {
        let response = rejected.await.expect("no panic");
        assert!(response.is_err(), "a write that was lost is acknowledged: {response:?}");
    }
    let state = cluster.settle(RECOVERY_TIMEOUT).await.expect("all have the same");
    assert!(state.get(&key("made")).is_some());
    assert!(["early", "late"].iter().all(|name| state.get(&key(name)).is_none()), "a late write came into effect");
    assert_eq!(cluster.history.violations(), Vec::<String>::new());
}

#[test]
fn a_leader_that_was_replaced_acknowledges_nothing() {
    (0..SEEDS).for_each(|seed| simulate(seed, replace_a_leader(seed)));
}
