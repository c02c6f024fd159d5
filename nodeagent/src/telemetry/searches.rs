//! Shares a node's time for log searches between namespaces.
//!
//! A namespace may have only a few searches under way. Those of all namespaces take short turns on the cores, so a quick
//! search never waits for the end of a slow one.

use kubus_telemetry::NodeError;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Searches under way, on the node and of one namespace. Each holds a thread, a block and a page.
const STARTED_LIMIT: usize = 12;
const NAMESPACE_STARTED_LIMIT: usize = 2;
/// A namespace's searches including those that wait: half of the queries that the node accepts.
const NAMESPACE_ACCEPTED_LIMIT: usize = 32;
const TURN: Duration = Duration::from_millis(50);

pub(super) struct Searches {
    cores: Arc<Semaphore>,
    started: Arc<Semaphore>,
    /// Each accepted search holds one reference to its namespace's semaphore. Searches of all namespaces count as one.
    namespaces: Mutex<HashMap<String, Arc<Semaphore>>>,
}

impl Searches {
    pub fn new(cores: Arc<Semaphore>) -> Self {
        Self { cores, started: Arc::new(Semaphore::new(STARTED_LIMIT)), namespaces: Mutex::default() }
    }

    /// Runs `search` on a thread. It must call its argument often, and end once `deadline` has passed.
    pub async fn run<T: Send + 'static>(
        self: Arc<Self>,
        namespace: String,
        deadline: Instant,
        search: impl FnOnce(&mut dyn FnMut()) -> Result<T, NodeError> + Send + 'static,
    ) -> Result<T, NodeError> {
        let namespace_busy = || NodeError::failed("it is busy with other searches of this namespace; try again");
        let node_busy = || NodeError::failed("it is busy with other queries; try again");
        let queue = self.accept(namespace).ok_or_else(namespace_busy)?;
        let _of_namespace = acquire(queue, deadline).await.ok_or_else(namespace_busy)?;
        let _of_node = acquire(self.started.clone(), deadline).await.ok_or_else(node_busy)?;
        let mut core = Some(acquire(self.cores.clone(), deadline).await.ok_or_else(node_busy)?);
        let runtime = tokio::runtime::Handle::current();
        let mut turn_start = Instant::now();
        let mut yield_turn = move || {
            if turn_start.elapsed() >= TURN {
                // The semaphore is fair, so the searches that wait come first.
                drop(core.take());
                core = runtime.block_on(acquire(self.cores.clone(), deadline));
                turn_start = Instant::now();
            }
        };
        tokio::task::spawn_blocking(move || search(&mut yield_turn)).await.map_err(NodeError::failed)?
    }

    fn accept(&self, namespace: String) -> Option<Arc<Semaphore>> {
        let mut namespaces = self.namespaces.lock().unwrap_or_else(PoisonError::into_inner);
        namespaces.retain(|_, queue| Arc::strong_count(queue) > 1);
        let queue = namespaces.entry(namespace).or_insert_with(|| Arc::new(Semaphore::new(NAMESPACE_STARTED_LIMIT)));
        (Arc::strong_count(queue) <= NAMESPACE_ACCEPTED_LIMIT).then(|| queue.clone())
    }
}

async fn acquire(semaphore: Arc<Semaphore>, deadline: Instant) -> Option<OwnedSemaphorePermit> {
    tokio::time::timeout_at(deadline.into(), semaphore.acquire_owned()).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[tokio::test]
    async fn endless_searches_of_one_namespace_leave_turns_for_another() {
        static IS_SERVED: AtomicBool = AtomicBool::new(false);
        let searches = Arc::new(Searches::new(Arc::new(Semaphore::new(1))));
        let deadline = Instant::now() + Duration::from_secs(60);
        let endless = move |yield_turn: &mut dyn FnMut()| {
            while !IS_SERVED.load(Ordering::SeqCst) && Instant::now() < deadline {
                std::thread::sleep(TURN);
                yield_turn();
            }
            Ok(())
        };
        let greedy: Vec<_> = (0..=NAMESPACE_ACCEPTED_LIMIT)
            .map(|_| tokio::spawn(searches.clone().run("greedy".into(), deadline, endless)))
            .collect();
        let (first_to_end, _, accepted) = futures::future::select_all(greedy).await;
        assert!(first_to_end.expect("no panic").is_err());

        assert_eq!(searches.run("other".into(), deadline, move |_| Ok(Instant::now() < deadline)).await, Ok(true));
        IS_SERVED.store(true, Ordering::SeqCst);
        for search in accepted {
            assert_eq!(search.await.expect("no panic"), Ok(()));
        }
    }
}
