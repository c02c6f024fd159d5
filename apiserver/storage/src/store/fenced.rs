//! Fenced writes, which fail if the writer has lost the Lease that it relies on.
//!
//! Each transaction requires the Lease to be at the revision that was checked, so `apply` itself rejects a write that
//! races with a change of holder. <https://martin.kleppmann.com/2016/02/08/how-to-do-distributed-locking.html>

use super::{Consensus, StoreError};
use crate::history::Author;
use crate::state::{Action, Key, Op, Outcome, Require, State, Transaction};
use kubus_proto::kinds::lease;
use kubus_proto::request::FencingToken;
use std::time::Duration;
use tokio::time::Instant;

/// Namespace of the leader election Leases.
const NAMESPACE: &str = "kube-system";
/// Maximum number of attempts. An attempt fails if the Lease was renewed meanwhile, which happens once a second.
const ATTEMPTS: usize = 16;
/// Shorter than the time between the commit of one renewal and the proposal of the next.
const RENEWAL_POLL: Duration = Duration::from_millis(1);

/// Proposes `transactions` on the condition that the fencing token `holding` is still valid.
pub async fn propose(
    store: &dyn Consensus,
    holding: &FencingToken,
    transactions: Vec<Transaction>,
) -> Result<Vec<Outcome>, StoreError> {
    propose_as(store, holding, Author::default(), transactions).await
}

/// Like [`propose`], and names the author for history.
pub async fn propose_as(
    store: &dyn Consensus,
    holding: &FencingToken,
    author: Author,
    transactions: Vec<Transaction>,
) -> Result<Vec<Outcome>, StoreError> {
    let mut outcomes: Vec<Option<Outcome>> = vec![None; transactions.len()];
    for attempt in 0..ATTEMPTS {
        let began = Instant::now();
        let check = check(store, holding).await?;
        let left: Vec<usize> = (0..outcomes.len()).filter(|at| outcomes[*at].is_none()).collect();
        let guarded = left.iter().map(|at| {
            let Transaction { id, ops } = &transactions[*at];
            Transaction { id: *id, ops: std::iter::once(&check).chain(ops).cloned().collect() }
        });
        let results = store.propose_as(author.clone(), guarded.collect()).await?;
        for (at, result) in left.into_iter().zip(results) {
            outcomes[at] = without_check(result);
        }
        if outcomes.iter().all(Option::is_some) {
            return Ok(outcomes.into_iter().flatten().collect());
        }
        if attempt > 0 {
            wait_for_renewal(store, &check.key, began.elapsed()).await;
        }
    }
    Err(StoreError::Unavailable("the Lease changed during every attempt at a fenced write".to_owned()))
}

/// When a commit takes longer than the renewal interval, a renewal is nearly always in flight. Only a write that is proposed
/// right after one commits gets ahead of the next.
async fn wait_for_renewal(store: &dyn Consensus, lease: &Key, timeout: Duration) {
    let revision = || store.state().get(lease).map(|lease| lease.revision);
    let before = revision();
    let deadline = Instant::now() + timeout;
    while revision() == before && Instant::now() < deadline {
        tokio::time::sleep(RENEWAL_POLL).await;
    }
}

/// Verifies the Lease's holder, and returns a check that fails once the Lease is renewed or taken over.
async fn check(store: &dyn Consensus, holding: &FencingToken) -> Result<Op, StoreError> {
    let key = Key::new(lease::ROW.resource_key(), NAMESPACE, holding.lease.as_str());
    let read_lease = |state: &State| {
        let lease = state.get(&key)?;
        let holder = lease.decode().ok()?["spec"]["holderIdentity"].as_str()?.to_owned();
        Some((lease.revision, holder))
    };
    let mut seen = read_lease(&store.state());
    if seen.as_ref().is_none_or(|(_, holder)| *holder != holding.holder) {
        // This replica may be behind.
        store.barrier().await?;
        seen = read_lease(&store.state());
    }
    match seen {
        Some((revision, holder)) if holder == holding.holder => {
            Ok(Op { key, require: Require::revision(revision), action: Action::Check })
        }
        other => {
            let now = other.map(|(_, holder)| holder).unwrap_or_default();
            let FencingToken { lease, holder } = holding;
            tracing::info!(lease, holder, now, "rejected a write from a former Lease holder");
            Err(StoreError::Superseded { holding: holding.clone(), now })
        }
    }
}

/// Strips the Lease check from an outcome. Returns `None` if that check failed.
fn without_check(outcome: Outcome) -> Option<Outcome> {
    let rest = |mut revisions: Vec<u64>| revisions.split_off(revisions.len().min(1));
    match outcome {
        Outcome::Done { revisions } => Some(Outcome::Done { revisions: rest(revisions) }),
        Outcome::Repeated { revisions } => Some(Outcome::Repeated { revisions: rest(revisions) }),
        Outcome::Failed { op, conflict } => Some(Outcome::Failed { op: op.checked_sub(1)?, conflict }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{Conflict, Draft, RequestId};
    use crate::store::{Local, MemberChange};
    use bytes::Bytes;
    use futures::future::{BoxFuture, FutureExt};
    use kubus_proto::KindRow;
    use kubus_proto::kinds::config_map;
    use kubus_proto::server_status::ServerStatus;
    use serde_json::{Value, json};
    use std::sync::Arc;
    use tokio::sync::watch;

    fn transaction(row: &KindRow, namespace: &str, name: &str, require: Require, spec: Value) -> Transaction {
        let object = json!({"metadata": {"namespace": namespace, "name": name, "uid": "u"}, "spec": spec});
        let action = Action::Put(Draft::encode(row, &object).expect("encodes"));
        let key = Key::new(row.resource_key(), namespace, name);
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        Transaction { id, ops: vec![Op { key, require, action }] }
    }

    fn write(name: &str, require: Require) -> Transaction {
        transaction(&config_map::ROW, "d", name, require, Value::Null)
    }

    async fn renew(store: &Local, holder: &str) {
        let spec = json!({"holderIdentity": holder});
        let renewal = transaction(&lease::ROW, NAMESPACE, "kube-scheduler", Require::default(), spec);
        store.propose(vec![renewal]).await.expect("written");
    }

    /// A store that updates the Lease just before each proposal.
    struct Busy {
        store: Arc<Local>,
        holders: std::sync::Mutex<Vec<&'static str>>,
        commit_time: Duration,
    }

    impl Consensus for Busy {
        fn state(&self) -> Arc<State> {
            self.store.state()
        }
        fn barrier(&self) -> BoxFuture<'_, Result<(), StoreError>> {
            self.store.barrier()
        }
        fn propose(&self, transactions: Vec<Transaction>) -> BoxFuture<'_, Result<Vec<Outcome>, StoreError>> {
            async move {
                tokio::time::sleep(self.commit_time).await;
                let next = self.holders.lock().expect("lock").pop();
                if let Some(holder) = next {
                    renew(&self.store, holder).await;
                }
                self.store.propose(transactions).await
            }
            .boxed()
        }
        fn change_members(&self, change: MemberChange) -> BoxFuture<'_, Result<(), StoreError>> {
            self.store.change_members(change)
        }
        fn backup(&self) -> BoxFuture<'_, Result<Bytes, StoreError>> {
            self.store.backup()
        }
        fn status(&self) -> ServerStatus {
            self.store.status()
        }
        fn leadership(&self) -> watch::Receiver<bool> {
            self.store.leadership()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn write_commits_between_slow_consecutive_renewals() {
        let holding = FencingToken { lease: "kube-scheduler".to_owned(), holder: "a".to_owned() };
        let commit_time = Duration::from_secs(2);
        let store = Arc::new(Local::default());
        let slow = Busy { store: store.clone(), holders: std::sync::Mutex::default(), commit_time };
        tokio::spawn(async move {
            loop {
                renew(&store, "a").await;
                tokio::time::sleep(commit_time + Duration::from_millis(10)).await;
            }
        });
        tokio::time::sleep(commit_time / 2).await;
        let outcomes = propose(&slow, &holding, vec![write("one", Require::absent())]).await.expect("written");
        assert!(matches!(outcomes[..], [Outcome::Done { .. }]));
    }

    #[tokio::test]
    async fn who_has_lost_its_lease_writes_nothing() {
        let holding = FencingToken { lease: "kube-scheduler".to_owned(), holder: "a".to_owned() };
        // The initial holder, and the holders that take or renew the Lease during the write, in reverse order.
        for (before, meanwhile, is_written) in [
            ("a", vec![], true),
            ("a", vec!["a", "a"], true),
            ("", vec![], false),
            ("b", vec![], false),
            ("a", vec!["b"], false),
            ("a", vec!["b", "a"], false),
        ] {
            let store = Arc::new(Local::default());
            if !before.is_empty() {
                renew(&store, before).await;
            }
            let case = format!("{before:?} {meanwhile:?}");
            let busy =
                Busy { store: store.clone(), holders: std::sync::Mutex::new(meanwhile), commit_time: Duration::ZERO };
            let transactions = vec![write("one", Require::absent()), write("two", Require::revision(99))];
            match propose(&busy, &holding, transactions).await {
                Ok(outcomes) => {
                    assert!(is_written, "{case}");
                    let revision = store.state().revision();
                    assert_eq!(outcomes[0], Outcome::Done { revisions: vec![revision] }, "{case}");
                    assert_eq!(outcomes[1], Outcome::Failed { op: 0, conflict: Conflict::Missing }, "{case}");
                }
                Err(error) => {
                    assert!(!is_written && matches!(error, StoreError::Superseded { .. }), "{case}: {error}");
                    let written = Key::new(config_map::ROW.resource_key(), "d", "one");
                    assert!(store.state().get(&written).is_none(), "{case}");
                }
            }
        }
    }
}
