//! Worker outages that last long enough for pod eviction, concurrent with control plane faults. Their pods must be
//! replaced elsewhere, and none may run twice.

use crate::testbed::{Host, Link, Testbed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Length of an outage. A node counts as lost after 10 s without a heartbeat.
const OUTAGE_S: std::ops::Range<u64> = 16..26;
/// Time between outages.
const RECOVERY_S: std::ops::Range<u64> = 15..30;
/// How many outages without an eviction count as a violation.
const MIN_OUTAGES: usize = 3;
const POLL: Duration = Duration::from_millis(200);

/// One outage of a worker.
#[derive(Clone, Debug)]
pub struct Outage {
    /// When it began, from the start of the run.
    pub at: Duration,
    /// The worker's name.
    pub host: String,
    /// Whether the worker was powered off. Otherwise it was partitioned.
    pub is_dead: bool,
    /// Its duration.
    pub lasted: Duration,
    /// The number of evicted pods. `None` if the API was unavailable.
    pub evicted: Option<usize>,
}

/// Injects worker outages until stopped.
pub struct Outages {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<anyhow::Result<Vec<Outage>>>,
}

impl Outages {
    /// Starts injecting outages on the hosts after the control planes. `seed` determines their timing.
    pub fn start(testbed: &Testbed, control_planes: usize, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (is_over, hosts) = (stop.clone(), testbed.hosts.clone());
        let thread = std::thread::spawn(move || run(&hosts[0], &hosts[control_planes..], seed, &is_over));
        Self { stop, thread }
    }

    /// Restores all workers and returns the outages.
    pub fn stop(self) -> anyhow::Result<Vec<Outage>> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().map_err(|_| anyhow::anyhow!("the worker outage thread panicked"))?
    }
}

/// Reports a violation if no outage led to an eviction. A single one may not, if there is no leader or the worker has
/// no pods.
pub fn check(absences: &[Outage]) -> Option<String> {
    let evicted: Vec<usize> = absences.iter().filter_map(|absence| absence.evicted).collect();
    let is_broken = evicted.len() >= MIN_OUTAGES && evicted.iter().all(|count| *count == 0);
    is_broken.then(|| format!("no pod was evicted in {} worker outages", evicted.len()))
}

fn run(first: &Host, workers: &[Host], seed: u64, is_over: &AtomicBool) -> anyhow::Result<Vec<Outage>> {
    let (began, mut random, mut all) = (Instant::now(), StdRng::seed_from_u64(seed), Vec::new());
    let mut span = |range: std::ops::Range<u64>| Duration::from_secs(random.random_range(range));
    let pause = |length: Duration| {
        let end = Instant::now() + length;
        while Instant::now() < end && !is_over.load(Ordering::Relaxed) {
            std::thread::sleep(POLL);
        }
    };
    while !workers.is_empty() && !is_over.load(Ordering::Relaxed) {
        let host = &workers[all.len() % workers.len()];
        let (at, is_dead) = (began.elapsed(), (all.len() / workers.len()).is_multiple_of(2));
        eprintln!("{:>6.1} s  {} {}", at.as_secs_f32(), host.name, if is_dead { "powered off" } else { "partitioned" });
        if is_dead {
            host.power_off()?;
        } else {
            host.set_link(&Link { is_cut: true, ..Link::default() })?;
        }
        pause(span(OUTAGE_S));
        let evicted = terminating_pods(first, &host.name);
        let lasted = began.elapsed() - at;
        if is_dead {
            // On a busy machine, powering on may need a second attempt.
            host.power_on().or_else(|_| host.power_off().and_then(|()| host.power_on()))?;
        } else {
            host.set_link(&Link::default())?;
        }
        all.push(Outage { at, host: host.name.clone(), is_dead, lasted, evicted });
        pause(span(RECOVERY_S));
    }
    Ok(all)
}

/// Counts the terminating pods on `node`.
fn terminating_pods(first: &Host, node: &str) -> Option<usize> {
    let pods: Value = serde_json::from_str(&first.kubus_beside(&["get", "pods", "-A", "-o", "json"]).ok()?).ok()?;
    let goes = |pod: &&Value| pod["spec"]["nodeName"] == node && !pod["metadata"]["deletionTimestamp"].is_null();
    Some(pods["items"].as_array()?.iter().filter(goes).count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_of_lost_workers_must_be_evicted_sometimes() {
        let table: [(&[Option<usize>], bool); 5] = [
            (&[], false),
            (&[Some(0), Some(0)], false),
            (&[Some(0), None, Some(0)], false),
            (&[Some(0), Some(0), Some(0)], true),
            (&[Some(0), Some(0), Some(2)], false),
        ];
        for (evicted, is_broken) in table {
            let absence = |evicted: &Option<usize>| Outage {
                at: Duration::ZERO,
                host: "worker".into(),
                is_dead: true,
                lasted: Duration::from_secs(20),
                evicted: *evicted,
            };
            let absences: Vec<Outage> = evicted.iter().map(absence).collect();
            assert_eq!(check(&absences).is_some(), is_broken, "{evicted:?}");
        }
    }
}
