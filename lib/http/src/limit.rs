//! The connection limit. At the limit, a new connection evicts the one that has been idle longest, so idle clients
//! cannot lock others out.

use crate::activity::{Activity, BUSY_PAUSE};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// How often a waiting connection repeats its eviction request.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the connections of one process, across all its listeners.
#[derive(Debug)]
pub struct ConnectionLimit {
    free: Arc<Semaphore>,
    /// Wakes the connection that has been idle longest.
    eviction: Notify,
}

impl ConnectionLimit {
    /// Allows `count` concurrent connections.
    pub fn new(count: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), eviction: Notify::new() }
    }

    /// Returns a permit for one connection. Waits while the limit is reached and every connection has requests in
    /// flight.
    pub async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.free.clone().try_acquire_owned() {
            return Some(permit);
        }
        let mut permit = std::pin::pin!(self.free.clone().acquire_owned());
        loop {
            // `Notify` stores only one notification while no connection is idle, so waiters must repeat theirs.
            self.eviction.notify_one();
            if let Ok(permit) = tokio::time::timeout(EVICTION_INTERVAL, permit.as_mut()).await {
                // The semaphore is never closed.
                return permit.ok();
            }
        }
    }

    /// Completes when the connection that `activity` tracks must close to admit a new one.
    pub async fn evicted(&self, activity: &Activity) {
        loop {
            activity.until_idle().await;
            tokio::select! {
                () = self.eviction.notified() => {
                    if activity.is_idle() {
                        return;
                    }
                    // A request has just arrived. Pass the eviction on to another connection.
                    self.eviction.notify_one();
                }
                () = activity.until_busy() => tokio::time::sleep(BUSY_PAUSE).await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn every_waiter_gets_a_permit() {
        let (limit, mut working) = (Arc::new(ConnectionLimit::new(2)), Vec::new());
        for activity in [Activity::new(), Activity::new()] {
            working.push(activity.begin());
            let (limit, permit) = (limit.clone(), limit.acquire().await);
            tokio::spawn(async move {
                limit.evicted(&activity).await;
                drop(permit);
            });
        }
        let ending = async {
            tokio::time::sleep(Duration::from_millis(1)).await;
            drop(working);
        };
        let all = async { tokio::join!(limit.acquire(), limit.acquire(), ending) };
        assert!(tokio::time::timeout(Duration::from_secs(9), all).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_connection_is_evicted_and_a_busy_one_is_not() {
        let limit = Arc::new(ConnectionLimit::new(3));
        let (gone, mut left) = tokio::sync::mpsc::unbounded_channel();
        let busy = Activity::new();
        let working = busy.begin();
        let activities = [Activity::new(), busy, Activity::new()];
        for (name, activity) in ["first", "busy", "last"].into_iter().zip(activities) {
            let (limit, gone) = (limit.clone(), gone.clone());
            let permit = limit.acquire().await;
            tokio::spawn(async move {
                limit.evicted(&activity).await;
                gone.send(name).expect("the test listens");
                drop(permit);
            });
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let mut held = Vec::new();
        for expected in ["first", "last"] {
            held.push(limit.acquire().await);
            assert_eq!(left.recv().await, Some(expected));
        }
        // Only the busy connection can still be evicted, so the next one must wait.
        assert!(tokio::time::timeout(Duration::from_secs(9), limit.acquire()).await.is_err());
        drop(working);
        held.push(limit.acquire().await);
        assert_eq!(left.recv().await, Some("busy"));
    }
}
