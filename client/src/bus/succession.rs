//! Detects a leader change, so that requests sent to the previous leader are retried at once instead of timing out.

use super::dial::Connection;
use std::time::Duration;

/// How long a request waits before subscribing to bookmarks. Most requests complete sooner.
const PATIENCE: Duration = Duration::from_millis(250);

/// Watches for a new leader on behalf of one request.
pub(super) struct Succession<'a> {
    connection: &'a Connection,
    /// The newest known Raft term; `None` before the first bookmark.
    term: Option<u64>,
    /// Whether a needless retry is harmless.
    is_merged: bool,
}

impl<'a> Succession<'a> {
    /// Starts from the leader known on `connection`. `is_deduplicated` says whether the API server merges a retry with
    /// the attempt in progress, as it does for writes.
    pub(super) fn of(connection: &'a Connection, is_merged: bool) -> Self {
        let newest = connection.heard_bookmarks().and_then(|heard| heard.receiver().borrow().clone());
        Self { connection, term: newest.map(|bookmark| bookmark.term), is_merged }
    }

    /// Completes on a bookmark of a newer term. The first bookmark ever received may be from a new leader, so it counts
    /// too if retries are deduplicated.
    pub(super) async fn next(&mut self) {
        if self.connection.heard_bookmarks().is_none() {
            tokio::time::sleep(PATIENCE).await;
        }
        let Ok(bookmarks) = self.connection.bookmarks().await else { return std::future::pending().await };
        let mut newest = bookmarks.receiver();
        loop {
            let known = self.term;
            let spoke = newest.wait_for(|said| said.as_ref().is_some_and(|said| Some(said.term) > known)).await;
            let Some(said) = spoke.ok().and_then(|said| said.clone()) else { return std::future::pending().await };
            self.term = Some(said.term);
            if known.is_some() || self.is_merged {
                return;
            }
        }
    }
}
