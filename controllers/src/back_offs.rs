//! Exponential backoff for replacing a DaemonSet's failed pods, per node.

use kubus_os::retry::Backoff;
use kubus_proto::rng::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// Delay after a first failure.
const FIRST: Duration = Duration::from_secs(1);
/// The maximum delay. An entry is dropped after twice this long without a failure.
const LAST: Duration = Duration::from_secs(15 * 60);

/// A DaemonSet's uid and a node's name.
type FailureKey = (String, String);

/// The last failed pod that was released for replacement.
#[derive(Debug)]
struct LastFailure {
    pod: String,
    at: Duration,
    delay: Duration,
}

/// The backoff state, with one entry per DaemonSet and node with a recent failure.
#[derive(Debug, Default)]
pub struct BackOffs(Mutex<HashMap<FailureKey, LastFailure>>);

impl BackOffs {
    /// How long to wait before replacing the failed pod with uid `pod`. Repeated calls for one pod do not increase the
    /// delay.
    pub fn wait(&self, set: &str, node: &str, pod: &str, now: Duration) -> Duration {
        let mut failures = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        failures.retain(|_, last| now < last.at + 2 * LAST);
        let key = (set.to_owned(), node.to_owned());
        let delay = match failures.get(&key) {
            Some(last) if last.pod == pod => return Duration::ZERO,
            Some(last) if now < last.at + last.delay => return last.at + last.delay - now,
            Some(last) => Backoff::new(FIRST, LAST).after(last.delay),
            None => FIRST,
        };
        failures.insert(key, LastFailure { pod: pod.to_owned(), at: now, delay });
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_at_a_place_waits_longer_than_the_last() {
        let (back_offs, at) = (BackOffs::default(), Duration::from_secs);
        for (set, node, pod, now, wait) in [
            ("s", "n1", "a", 0, 0),
            ("s", "n1", "a", 0, 0),
            ("s", "n1", "b", 0, 1),
            ("s", "n2", "c", 0, 0),
            ("t", "n1", "d", 0, 0),
            ("s", "n1", "b", 1, 0),
            ("s", "n1", "e", 1, 2),
            ("s", "n1", "e", 2, 1),
            ("s", "n1", "e", 3, 0),
            ("s", "n1", "f", 4, 3),
            ("s", "n1", "f", 9_000, 0),
            ("s", "n1", "g", 9_000, 1),
        ] {
            assert_eq!(back_offs.wait(set, node, pod, at(now)), at(wait), "{pod} on {node} at {now}");
        }
    }
}
