//! Per-key write locks. Writers of one object take turns, so that under contention they make progress instead of
//! conflicting with each other.

use kubus_os::starvation::stretch;
use kubus_proto::{ApiError, Reason};
use kubus_storage::state::Key;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// How long a writer waits for its turn. With slow commits, a longer queue would serve only clients that have left.
const WAIT_LIMIT: Duration = Duration::from_secs(4);

type Lock = Arc<tokio::sync::Mutex<()>>;

/// One lock for each object that is being written.
#[derive(Default)]
pub struct WriteLocks(Mutex<HashMap<Key, Lock>>);

/// Holds a write lock until it is dropped.
pub struct WriteGuard<'a> {
    locks: &'a WriteLocks,
    key: Key,
    guard: Option<OwnedMutexGuard<()>>,
}

impl WriteLocks {
    /// Waits for the write lock of `key`, or fails with 429, which clients retry.
    pub async fn lock(&self, key: &Key) -> Result<WriteGuard<'_>, ApiError> {
        let lock = {
            let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            locks.entry(key.clone()).or_default().clone()
        };
        // Created before the wait, so that a cancelled writer also removes an unused entry.
        let mut guard = WriteGuard { locks: self, key: key.clone(), guard: None };
        let Ok(held) = tokio::time::timeout(stretch(WAIT_LIMIT), lock.lock_owned()).await else {
            let message = "earlier writes to the object or its quota have not finished; please try again";
            return Err(ApiError { retry_after_seconds: Some(1), ..ApiError::new(Reason::TooManyRequests, message) });
        };
        guard.guard = Some(held);
        Ok(guard)
    }
}

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        let mut locks = self.locks.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Released under the map's lock. Otherwise two concurrent drops could each see the other's reference and leak
        // the entry.
        drop(self.guard.take());
        // Only the map has a reference, so there is no holder or waiter, and a new one needs the map's lock.
        if locks.get(&self.key).is_some_and(|lock| Arc::strong_count(lock) == 1) {
            locks.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn one_at_a_time_and_no_line_is_left_behind() {
        let locks = Arc::new(WriteLocks::default());
        let inside = Arc::new(std::sync::atomic::AtomicUsize::new(0));
        let key = Key::new("/pods", "a", "b");
        let tasks: Vec<_> = (0..50)
            .map(|_| {
                let (locks, inside, key) = (locks.clone(), inside.clone(), key.clone());
                tokio::spawn(async move {
                    let _turn = locks.lock(&key).await.expect("its turn");
                    assert_eq!(inside.fetch_add(1, std::sync::atomic::Ordering::SeqCst), 0);
                    tokio::task::yield_now().await;
                    inside.fetch_sub(1, std::sync::atomic::Ordering::SeqCst);
                })
            })
            .collect();
        tasks[49].abort();
        for task in tasks {
            let _ = task.await;
        }
        let other = locks.lock(&Key::new("/pods", "a", "c")).await;
        assert_eq!(locks.0.lock().expect("locks").len(), 1);
        drop(other);
        assert!(locks.0.lock().expect("locks").is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn writer_behind_slow_commits_is_told_to_retry() {
        let locks = WriteLocks::default();
        let key = Key::new("/pods", "a", "b");
        let holder = locks.lock(&key).await.expect("a free lock");
        let refusal = locks.lock(&key).await.err().expect("a refusal");
        assert_eq!((refusal.reason, refusal.retry_after_seconds), (Reason::TooManyRequests, Some(1)));
        drop(holder);
        assert!(locks.0.lock().expect("locks").is_empty());
    }
}
