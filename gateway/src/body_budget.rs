//! Room for large bodies that are on their way. Where all of it is taken, the body that has been silent for longest gives way
//! to the next one: nobody can keep others out by beginning what they do not end.

use std::time::Duration;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// How long a body may be silent before it gives way, in milliseconds: those of honest clients come in pieces too.
const STALL_MS: u64 = 1_000;
/// How often who waits asks again for a body to give way, in milliseconds: a moment ago none may have been silent.
const EVICTION_INTERVAL_MS: u64 = 100;

/// Places for bodies.
#[derive(Debug)]
pub struct BodyBudget {
    free: Semaphore,
    /// Wakes the body that has been silent for longest.
    eviction: Notify,
}

impl BodyBudget {
    /// For as many as `count`.
    pub const fn new(count: usize) -> Self {
        Self { free: Semaphore::const_new(count), eviction: Notify::const_new() }
    }

    /// A place for a body, until it is dropped.
    pub async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        let mut permit = std::pin::pin!(self.free.acquire());
        loop {
            tokio::select! {
                biased;
                // Nobody closes it.
                permit = permit.as_mut() => return permit.ok(),
                () = self.request_eviction() => {}
            }
        }
    }

    async fn request_eviction(&self) {
        self.eviction.notify_one();
        tokio::time::sleep(Duration::from_millis(EVICTION_INTERVAL_MS)).await;
    }

    /// Ready when a body that has been silent since then has to give way.
    pub async fn evicted(&self, since: Instant) {
        tokio::time::sleep_until(since + Duration::from_millis(STALL_MS)).await;
        loop {
            self.eviction.notified().await;
            // Whoever asked may have got a place meanwhile.
            if self.free.available_permits() == 0 {
                return;
            }
        }
    }
}
