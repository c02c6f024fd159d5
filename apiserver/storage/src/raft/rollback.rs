//! Guards against a member whose whole disk went back in time, as after the restore of a VM snapshot. Its watermark went
//! back too, so only the other members can tell.
//!
//! The leader notices that it lacks entries that it acknowledged, and it then gives up its store. Until then, it must not
//! help to elect a leader without those entries. So every member supports only candidates that have the newest committed
//! entry that it has heard of. That costs no election, because a winner has all committed entries.

use super::log::Log;
use super::network::{CallError, Peers};
use super::types::{LogId, Raft};
use futures::future::join_all;
use kubus_os::starvation::stretch;
use openraft::async_runtime::WatchReceiver;
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// The RPC that returns the last entry that a member has applied.
pub(super) const APPLIED_RPC: &str = "applied";
/// The RPC from a leader to a member that lacks an entry that it acknowledged. The request is that entry's id.
pub(super) const ROLLED_BACK_RPC: &str = "rolledback";
/// Timeout of both.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);

/// What the other members have reported since this one started.
#[derive(Clone, Copy, Default)]
struct Reported {
    /// Whether any has. A host may boot long before its network works.
    has_any: bool,
    committed: Option<LogId>,
}

impl Reported {
    /// Whether a member whose log ends at `own` may support a candidate whose log ends at `candidate`.
    fn allows(&self, own: Option<LogId>, candidate: Option<LogId>) -> bool {
        // If this member has the entry, Raft's own rule rejects a candidate that lacks it.
        self.has_any && own.max(candidate) >= self.committed
    }
}

pub(super) struct RollbackGuard {
    raft: Raft,
    log: Log,
    reported: Mutex<Reported>,
    detected: Notify,
}

impl RollbackGuard {
    /// A new member has nothing to forget.
    pub fn new(raft: Raft, log: Log, is_new: bool) -> Self {
        let reported = Mutex::new(Reported { has_any: is_new, committed: None });
        Self { raft, log, reported, detected: Notify::new() }
    }

    fn reported(&self) -> MutexGuard<'_, Reported> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The response to [`APPLIED_RPC`].
    pub fn applied(&self) -> Option<LogId> {
        self.raft.metrics().borrow_watched().last_applied
    }

    fn last(&self) -> Option<LogId> {
        self.log.last().max(self.applied())
    }

    /// Records another member's report that `committed` is committed.
    pub fn record(&self, committed: Option<LogId>) {
        let mut reported = self.reported();
        *reported = Reported { has_any: true, committed: reported.committed.max(committed) };
    }

    /// Whether this member may support a candidate whose log ends at `last`, by what it knows already.
    pub fn allows(&self, last: Option<LogId>) -> bool {
        let own = self.last();
        self.reported().allows(own, last)
    }

    /// Like [`Self::allows`], but first asks all members if none has reported yet. One response is enough, so that a
    /// majority can boot without the others.
    pub async fn may_support(&self, candidate: u64, last: Option<LogId>, peers: &Peers) -> bool {
        let has_any = self.reported().has_any;
        if !has_any {
            self.ask_members(candidate, peers).await;
        }
        self.allows(last)
    }

    async fn ask_members(&self, candidate: u64, peers: &Peers) {
        let own = self.raft.metrics().borrow_watched().id;
        let mut others = BTreeSet::from_iter(peers.other_voters());
        // It may have joined while this member was down.
        if candidate != own {
            others.insert(candidate);
        }
        if others.is_empty() {
            self.record(None);
        }
        let calls = others.iter().map(|id| peers.call::<(), Option<LogId>>(*id, APPLIED_RPC, &(), stretch(TIMEOUT)));
        for response in join_all(calls).await {
            match response {
                Ok(applied) => self.record(applied),
                Err(CallError::Refused(..)) => self.record(None),
                Err(_) => {}
            }
        }
    }

    /// Handles [`ROLLED_BACK_RPC`]. If a copy of this member runs elsewhere, the request may be about that copy.
    pub fn check(&self, acknowledged: LogId) {
        if self.last() < Some(acknowledged) {
            self.detected.notify_one();
        }
    }

    /// Returns once a leader has shown that this member was rolled back.
    pub async fn detected(&self) {
        self.detected.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_supports_no_candidate_that_lacks_a_committed_entry() {
        let at = |index: u64| -> Option<LogId> {
            serde_json::from_value(serde_json::json!([[1, 1], index])).expect("a log id")
        };
        assert!(!Reported::default().allows(at(5), at(5)), "no other member has responded");
        let reported = Reported { has_any: true, committed: at(9) };
        assert!(!reported.allows(at(5), at(8)));
        assert!(reported.allows(at(5), at(9)));
        assert!(reported.allows(at(9), at(8)), "Raft rejects it");
    }
}
