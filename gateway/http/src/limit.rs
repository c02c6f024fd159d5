//! Places for connections. Where all are taken, the connection that has had nothing to do for longest gives way to a new
//! one: nobody can keep others out by doing nothing.

use crate::activity::Activity;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

/// How often a connection that waits for a place asks for one.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// The places of one gateway.
#[derive(Debug)]
pub struct ConnectionLimit {
    free: Arc<Semaphore>,
    /// Wakes the connection that has waited for longest.
    eviction: Notify,
}

impl ConnectionLimit {
    /// As many as `count`.
    pub fn new(count: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(count)), eviction: Notify::new() }
    }

    /// A place for a connection, until it is dropped; waits where all the others have requests in work.
    pub async fn acquire(&self) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.free.clone().try_acquire_owned() {
            return Some(permit);
        }
        let mut permit = std::pin::pin!(self.free.clone().acquire_owned());
        loop {
            // Of several that ask while all others work, only one is heard.
            self.eviction.notify_one();
            if let Ok(permit) = tokio::time::timeout(EVICTION_INTERVAL, permit.as_mut()).await {
                // Nobody closes it.
                return permit.ok();
            }
        }
    }

    /// Ready when a connection with this activity has to give way.
    pub async fn evicted(&self, activity: &Activity) {
        loop {
            activity.until_idle().await;
            tokio::select! {
                () = self.eviction.notified() => {
                    if activity.is_idle() {
                        return;
                    }
                    // A request has come in the meantime: somebody else's turn.
                    self.eviction.notify_one();
                }
                () = activity.until_busy() => {}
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
        // Left is one that works: the next one waits for it.
        assert!(tokio::time::timeout(Duration::from_secs(9), limit.acquire()).await.is_err());
        drop(working);
        held.push(limit.acquire().await);
        assert_eq!(left.recv().await, Some("busy"));
    }
}
