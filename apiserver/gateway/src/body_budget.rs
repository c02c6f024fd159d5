//! Limits how many large request bodies are buffered. At the limit, a new upload evicts the one that has been stalled
//! longest, so unfinished uploads cannot lock others out.

use std::time::Duration;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// How long an upload may stall before it can be evicted. Well-behaved clients also pause between chunks.
const STALL_MS: u64 = 1_000;
/// How often a waiting upload repeats its eviction request, since none may have been stalled the last time.
const EVICTION_INTERVAL_MS: u64 = 100;

/// Permits for buffered request bodies.
#[derive(Debug)]
pub struct BodyBudget {
    free: Semaphore,
    /// Wakes the upload that has been stalled longest.
    eviction: Notify,
}

impl BodyBudget {
    /// Allows `count` bodies at a time.
    pub const fn new(count: usize) -> Self {
        Self { free: Semaphore::const_new(count), eviction: Notify::const_new() }
    }

    /// Waits for a permit for one body.
    pub async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        let mut permit = std::pin::pin!(self.free.acquire());
        loop {
            tokio::select! {
                biased;
                // The semaphore is never closed.
                permit = permit.as_mut() => return permit.ok(),
                () = self.request_eviction() => {}
            }
        }
    }

    async fn request_eviction(&self) {
        self.eviction.notify_one();
        tokio::time::sleep(Duration::from_millis(EVICTION_INTERVAL_MS)).await;
    }

    /// Completes when an upload that has made no progress after `since` must release its permit.
    pub async fn evicted(&self, since: Instant) {
        tokio::time::sleep_until(since + Duration::from_millis(STALL_MS)).await;
        loop {
            self.eviction.notified().await;
            // The waiter may have obtained a permit in the meantime.
            if self.free.available_permits() == 0 {
                return;
            }
        }
    }
}
