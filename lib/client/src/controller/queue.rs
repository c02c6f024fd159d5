//! Which of a controller's jobs are running, and when the others may start.

use super::Plan;
use super::job::Signals;
use kubus_os::retry::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
/// The time for the watch to deliver a job's last write, after which the plan no longer has the job.
const SETTLING_TIME: Duration = Duration::from_millis(250);
/// The Lease is kept for a retry that is due this soon. The other hosts would retry at once.
const LINGER: Duration = Duration::from_secs(40);

struct Entry {
    /// Set while the job runs.
    signals: Option<Arc<Signals>>,
    due: Instant,
    failures: u32,
    is_cancelled: bool,
}

/// The jobs that are planned or running, by key. Dropping it stops them.
#[derive(Default)]
pub struct Queue(BTreeMap<String, Entry>);

impl Queue {
    pub fn update(&mut self, plan: &Plan, now: Instant) {
        let planned = BTreeSet::from_iter(&plan.jobs);
        self.0.retain(|key, entry| entry.signals.is_some() || planned.contains(key));
        for key in &plan.jobs {
            self.0.entry(key.clone()).or_insert(Entry { signals: None, due: now, failures: 0, is_cancelled: false });
        }
        for (key, entry) in &mut self.0 {
            let was_cancelled = std::mem::replace(&mut entry.is_cancelled, plan.cancelled.contains(key));
            if entry.is_cancelled && !was_cancelled {
                entry.signals.iter().for_each(|signals| signals.cancel());
                entry.due = now;
                entry.failures = 0;
            }
        }
    }

    /// Marks the job that has been due for the longest as running, unless `limit` jobs are.
    pub fn start_next(&mut self, limit: usize, now: Instant) -> Option<(String, Arc<Signals>)> {
        let has_room = self.running().count() < limit;
        let due = self.0.iter_mut().filter(|(_, entry)| has_room && entry.signals.is_none() && entry.due <= now);
        let (key, entry) = due.min_by_key(|(_, entry)| entry.due)?;
        let signals = entry.signals.insert(Arc::default());
        if entry.is_cancelled {
            signals.cancel();
        }
        Some((key.clone(), signals.clone()))
    }

    pub fn finish(&mut self, key: &str, has_failed: bool, now: Instant) {
        let Some(entry) = self.0.get_mut(key) else { return };
        entry.signals = None;
        entry.due = now + if has_failed { RETRY.delay(entry.failures) } else { SETTLING_TIME };
        entry.failures = if has_failed { entry.failures.saturating_add(1) } else { 0 };
    }

    /// Whether to campaign for the Lease, or to go on with that.
    pub fn needs_lease(&self, is_campaigning: bool, now: Instant) -> bool {
        let horizon = if is_campaigning { now + LINGER } else { now };
        self.0.values().any(|entry| if entry.signals.is_some() { is_campaigning } else { entry.due <= horizon })
    }

    /// The time until the next job becomes due.
    pub fn next_due(&self, now: Instant) -> Option<Duration> {
        self.0.values().filter(|entry| entry.due > now).map(|entry| entry.due - now).min()
    }

    pub fn lose_lease(&self) {
        self.running().for_each(|signals| signals.lose_lease());
    }

    fn running(&self) -> impl Iterator<Item = &Arc<Signals>> {
        self.0.values().filter_map(|entry| entry.signals.as_ref())
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.lose_lease();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_job_delays_neither_other_jobs_nor_its_cancellation() {
        let now = Instant::now();
        let next = |queue: &mut Queue| queue.start_next(1, now).map(|(key, _)| key).unwrap_or_default();
        let mut plan = Plan { jobs: vec!["a".to_owned(), "b".to_owned()], ..Plan::default() };
        let mut queue = Queue::default();
        queue.update(&plan, now);
        for key in ["a", "b"] {
            assert_eq!(next(&mut queue), key);
            assert_eq!(next(&mut queue), "");
            queue.finish(key, true, now);
        }
        assert_eq!(queue.next_due(now), Some(RETRY.first));
        plan.cancelled.push("b".to_owned());
        queue.update(&plan, now);
        assert_eq!(next(&mut queue), "b");

        queue.update(&Plan::default(), now);
        assert!(queue.needs_lease(true, now));
        queue.finish("b", false, now);
        queue.update(&Plan::default(), now);
        assert!(!queue.needs_lease(true, now));
    }
}
