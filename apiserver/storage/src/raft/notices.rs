//! Commit notices: AppendEntries requests without entries, which only tell a follower the commit index.
//!
//! A notice costs as many messages as an append, and the next append waits for its response. So the leader holds a
//! notice briefly, and drops it if an append follows, which carries the commit index too.

use super::types::TypeConfig;
use crate::state::{Action, Transaction};
use futures::{Stream, StreamExt};
use openraft::raft::AppendEntriesRequest;
use std::time::Duration;
use tokio::sync::watch;

/// How long a notice is held at most.
const DELAY: Duration = Duration::from_millis(4);
/// Frequently written resources that a follower's authentication, authorization and discovery do not depend on, except
/// that deleting a pod revokes its tokens.
const ROUTINE: [&str; 6] =
    ["/configmaps", "/events", "/pods", "apps/deployments", "apps/replicasets", "coordination.k8s.io/leases"];

type Request = AppendEntriesRequest<TypeConfig>;

/// Whether followers should apply these transactions without delay.
pub(super) fn is_urgent(transactions: &[Transaction]) -> bool {
    transactions.iter().flat_map(|transaction| &transaction.ops).any(|op| match op.action {
        Action::Check => false,
        Action::Put(_) => !ROUTINE.contains(&op.key.resource.as_str()),
        Action::Delete => true,
    })
}

/// The highest log index whose notice must not be held. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Notices {
    urgent: watch::Sender<Option<u64>>,
}

impl Notices {
    /// Releases the notices up to `index`, including those that have not been held yet.
    pub fn release(&self, index: u64) {
        self.urgent.send_if_modified(|urgent| {
            let is_new = *urgent < Some(index);
            *urgent = (*urgent).max(Some(index));
            is_new
        });
    }

    /// The requests of one follower's replication stream, without the notices that a later request replaces.
    pub fn coalesce<S>(&self, requests: S) -> impl Stream<Item = Request> + Send + Unpin + use<S>
    where
        S: Stream<Item = Request> + Send + Unpin + 'static,
    {
        let start = (requests.fuse(), self.urgent.subscribe(), None);
        Box::pin(futures::stream::unfold(start, |(mut requests, mut urgent, sent)| async move {
            let mut request = requests.next().await?;
            let deadline = tokio::time::Instant::now() + DELAY;
            // The first request of a stream may be a heartbeat or a probe.
            while request.entries.is_empty() && sent.is_some() {
                tokio::select! {
                    biased;
                    () = async { _ = urgent.wait_for(|urgent| *urgent > sent).await } => break,
                    () = tokio::time::sleep_until(deadline) => break,
                    next = requests.next() => match next {
                        Some(next) => request = next,
                        None => break,
                    },
                }
            }
            let sent = request.leader_commit.map(|committed| committed.index);
            Some((request, (requests, urgent, sent)))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Entry, LogId, Vote};
    use crate::state::{Draft, Key, Op, RequestId, Require};
    use futures::channel::mpsc;
    use openraft::EntryPayload;
    use tokio::time::Instant;

    fn id(index: u64) -> LogId {
        openraft::testing::log_id::<TypeConfig>(1, 1, index)
    }

    fn notice(committed: u64) -> Request {
        let (vote, committed) = (Vote::new(1, 1), Some(id(committed)));
        Request { vote, prev_log_id: committed, entries: Vec::new(), leader_commit: committed }
    }

    fn append(committed: u64) -> Request {
        let entry = Entry { log_id: id(committed + 1), payload: EntryPayload::Blank };
        Request { entries: vec![entry], ..notice(committed) }
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_waits_for_the_next_append_unless_it_is_urgent() {
        let (notices, (queue, requests)) = (Notices::default(), mpsc::unbounded());
        let mut sent = notices.coalesce(requests);
        // Returns the number of entries, the commit index and the delay of the next request that is sent.
        let mut send = async |requests: Vec<Request>| {
            requests.into_iter().for_each(|request| queue.unbounded_send(request).expect("is open"));
            let started = Instant::now();
            let request = sent.next().await.expect("a request");
            (request.entries.len(), request.leader_commit.expect("is set").index, started.elapsed())
        };
        assert_eq!(send(vec![notice(1)]).await, (0, 1, Duration::ZERO), "the first");
        assert_eq!(send(vec![notice(2), notice(3), append(3)]).await, (1, 3, Duration::ZERO), "replaced");
        assert_eq!(send(vec![notice(4)]).await, (0, 4, DELAY), "the last");
        notices.release(5);
        assert_eq!(send(vec![notice(5)]).await, (0, 5, Duration::ZERO), "released before it was held");
        let reader = async {
            tokio::time::sleep(DELAY / 2).await;
            notices.release(6);
        };
        assert_eq!(tokio::join!(send(vec![notice(6)]), reader).0, (0, 6, DELAY / 2), "released while held");
        assert_eq!(send(vec![notice(7)]).await, (0, 7, DELAY), "after a release");
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_a_stream_loses_no_notice() {
        let (notices, started) = (Notices::default(), Instant::now());
        let sent = notices.coalesce(futures::stream::iter([append(1), notice(2)])).count().await;
        assert_eq!((sent, started.elapsed()), (2, Duration::ZERO));
    }

    #[test]
    fn what_can_revoke_access_is_urgent() {
        let draft =
            Draft::encode(&kubus_proto::kinds::pod::ROW, &serde_json::json!({"metadata": {}})).expect("encodes");
        for (resource, action, expected) in [
            ("/pods", Action::Put(draft.clone()), false),
            ("/pods", Action::Delete, true),
            ("/namespaces", Action::Check, false),
            ("/secrets", Action::Put(draft.clone()), true),
            ("rbac.authorization.k8s.io/roles", Action::Put(draft.clone()), true),
        ] {
            let ops = vec![Op { key: Key::new(resource, "a", "b"), require: Require::default(), action }];
            let id = RequestId { request: uuid::Uuid::nil(), part: 0 };
            assert_eq!(is_urgent(&[Transaction { id, ops }]), expected, "{resource}");
        }
    }
}
