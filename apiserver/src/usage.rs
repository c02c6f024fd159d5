//! The latest resource usage that node agents have reported. It is kept only in memory, since agents report again
//! within one interval.

use futures::StreamExt;
use kubus_client::{Bus, usage};
use kubus_proto::usage::{NodeUsage, USAGE_INTERVAL_MS};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long a report is valid.
const MAX_AGE: Duration = Duration::from_millis(3 * USAGE_INTERVAL_MS);
/// Pause before a subscription that failed is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The newest usage of each node.
#[derive(Default)]
pub struct UsageCache {
    nodes: Mutex<HashMap<String, (Instant, Arc<NodeUsage>)>>,
}

impl UsageCache {
    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Instant, Arc<NodeUsage>)>> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a report that was received at `now`.
    pub fn put(&self, usage: NodeUsage, now: Instant) {
        let mut nodes = self.lock();
        // Only a new node makes the map grow.
        if !nodes.contains_key(&usage.node) {
            nodes.retain(|_, (received, _)| now.duration_since(*received) < MAX_AGE);
        }
        nodes.insert(usage.node.clone(), (now, Arc::new(usage)));
    }

    /// The report of `node`, if it is still valid at `now`.
    pub(crate) fn of(&self, node: &str, now: Instant) -> Option<Arc<NodeUsage>> {
        let (received, usage) = self.lock().get(node).cloned()?;
        (now.duration_since(received) < MAX_AGE).then_some(usage)
    }

    /// The reports that are still valid at `now`.
    pub fn all(&self, now: Instant) -> Vec<Arc<NodeUsage>> {
        let nodes = self.lock();
        let fresh = nodes.values().filter(|(received, _)| now.duration_since(*received) < MAX_AGE);
        fresh.map(|(_, usage)| usage.clone()).collect()
    }
}

/// Records the reports from the bus. Never returns.
pub async fn listen(bus: Bus, cache: Arc<UsageCache>) {
    loop {
        match usage::subscribe(&bus).await {
            Ok(mut usages) => {
                while let Some(usage) = usages.next().await {
                    cache.put(usage, Instant::now());
                }
            }
            Err(error) => tracing::warn!(%error, "failed to subscribe to node usage reports"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_old_is_forgotten() {
        let (cache, start) = (UsageCache::default(), Instant::now());
        let said = |node: &str, at_ms| NodeUsage { node: node.to_owned(), at_ms, ..NodeUsage::default() };
        cache.put(said("n1", 1), start);
        cache.put(said("n1", 2), start + MAX_AGE / 2);
        cache.put(said("n2", 3), start + MAX_AGE);
        let at = |now| {
            let mut times: Vec<i64> = cache.all(now).iter().map(|usage| usage.at_ms).collect();
            times.sort_unstable();
            times
        };
        assert_eq!(at(start + MAX_AGE), [2, 3]);
        assert_eq!(at(start + MAX_AGE * 3 / 2), [3]);
        assert_eq!(at(start + MAX_AGE * 2), [0_i64; 0]);
    }
}
