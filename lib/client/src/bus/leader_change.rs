//! Detects a leader change, so that requests sent to the previous leader are retried at once instead of timing out.
//! Also tells the connection manager of a request that keeps waiting.

use super::dial::Connection;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits before subscribing to bookmarks. Most requests complete sooner.
const SUBSCRIBE_DELAY: Duration = Duration::from_millis(250);
/// A request that has waited this long makes the connection manager probe the leader.
const SUSPICION_INTERVAL: Duration = Duration::from_millis(750);

/// Watches for a new leader on behalf of one request.
pub(super) struct LeaderChange<'a> {
    connection: &'a Connection,
    /// The newest known Raft term; `None` before the first bookmark.
    term: Option<u64>,
    /// Whether a retry is worth making even if the leader may be the same.
    retries_in_doubt: bool,
    suspect_at: Instant,
}

impl<'a> LeaderChange<'a> {
    /// Starts from the leader known on `connection`. `is_deduplicated` says whether the API server merges a retry with
    /// the attempt in progress, as it does for writes.
    pub(super) fn of(connection: &'a Connection, is_deduplicated: bool) -> Self {
        let newest = connection.subscribed_bookmarks().and_then(|bookmarks| bookmarks.receiver().borrow().clone());
        Self {
            connection,
            term: newest.map(|bookmark| bookmark.term),
            retries_in_doubt: is_deduplicated,
            suspect_at: Instant::now() + SUSPICION_INTERVAL,
        }
    }

    /// Records that an attempt has timed out. A first bookmark that is even later shows that there was no leader meanwhile.
    pub(super) fn record_timeout(&mut self) {
        self.retries_in_doubt = true;
    }

    /// Completes on a bookmark of a newer term. The first bookmark ever received may be from a new leader, so it counts
    /// too if retries are deduplicated, or after a timeout.
    pub(super) async fn next(&mut self) {
        while tokio::time::timeout_at(self.suspect_at, self.newer_term()).await.is_err() {
            self.connection.manager.signals.suspicion.notify_one();
            self.suspect_at = Instant::now() + SUSPICION_INTERVAL;
        }
    }

    async fn newer_term(&mut self) {
        if self.connection.subscribed_bookmarks().is_none() {
            tokio::time::sleep(SUBSCRIBE_DELAY).await;
        }
        let Ok(bookmarks) = self.connection.bookmarks().await else { return std::future::pending().await };
        let mut newest = bookmarks.receiver();
        loop {
            let known = self.term;
            let newer =
                newest.wait_for(|bookmark| bookmark.as_ref().is_some_and(|bookmark| Some(bookmark.term) > known)).await;
            let Some(bookmark) = newer.ok().and_then(|bookmark| bookmark.clone()) else {
                return std::future::pending().await;
            };
            self.term = Some(bookmark.term);
            if known.is_some() || self.retries_in_doubt {
                return;
            }
        }
    }
}
