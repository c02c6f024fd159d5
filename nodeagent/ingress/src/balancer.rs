//! Picks a backend for each attempt, preferring those that have not failed. No I/O.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The least time between probes of a failed backend. Only requests cause probes, so they end with its endpoint.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of failed backends remembered.
const FAILURES_LIMIT: usize = 4_096;

/// A load balancer that avoids a failed backend until a probe reaches it.
#[derive(Debug, Default)]
pub struct Balancer {
    /// When each failed backend last failed or was probed.
    since: HashMap<SocketAddr, Instant>,
}

impl Balancer {
    /// Records that `backend` is unreachable or refuses connections.
    pub fn mark_failed(&mut self, backend: SocketAddr, now: Instant) {
        if self.since.len() >= FAILURES_LIMIT {
            self.since.retain(|_, since| now.duration_since(*since) < PROBE_INTERVAL);
        }
        if self.since.len() < FAILURES_LIMIT {
            self.since.insert(backend, now);
        }
    }

    pub fn mark_recovered(&mut self, backend: SocketAddr) {
        self.since.remove(&backend);
    }

    /// Returns the backend at the offset `seed` if it has failed and is due for a probe, which the caller must make.
    pub fn start_probe(&mut self, backends: &[SocketAddr], seed: usize, now: Instant) -> Option<SocketAddr> {
        let backend = backends[seed.checked_rem(backends.len())?];
        let since = self.since.get_mut(&backend)?;
        if now.duration_since(*since) < PROBE_INTERVAL {
            return None;
        }
        *since = now;
        Some(backend)
    }

    /// Picks a backend that is not in `tried`, starting at the offset `seed`. Returns `None` if all were tried.
    pub fn choose(&self, backends: &[SocketAddr], tried: &[SocketAddr], seed: usize) -> Option<SocketAddr> {
        let start = seed.checked_rem(backends.len())?;
        let untried = || backends[start..].iter().chain(&backends[..start]).filter(|backend| !tried.contains(backend));
        untried().find(|backend| !self.since.contains_key(backend)).or_else(|| untried().next()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_backend_is_tried_last() {
        let pods: Vec<SocketAddr> = (1..=3).map(|i| SocketAddr::from(([10, 0, 0, i], 80))).collect();
        let (now, mut balancer) = (Instant::now(), Balancer::default());
        let chosen = |balancer: &Balancer, tried: &[usize], seed| {
            let tried: Vec<SocketAddr> = tried.iter().map(|i| pods[*i]).collect();
            balancer.choose(&pods, &tried, seed).and_then(|found| pods.iter().position(|pod| *pod == found))
        };
        assert_eq!([0, 1, 2, 3].map(|seed| chosen(&balancer, &[], seed)), [Some(0), Some(1), Some(2), Some(0)]);
        assert_eq!(chosen(&balancer, &[1], 1), Some(2));
        balancer.mark_failed(pods[2], now);
        assert_eq!(chosen(&balancer, &[1], 1), Some(0));
        assert_eq!(chosen(&balancer, &[0, 1], 1), Some(2), "no other backend is left");
        assert_eq!(chosen(&balancer, &[0, 1, 2], 1), None);
        assert_eq!(balancer.start_probe(&pods, 2, now), None);
        let later = now + PROBE_INTERVAL;
        assert_eq!([1, 2, 2].map(|seed| balancer.start_probe(&pods, seed, later)), [None, Some(pods[2]), None]);
        assert_eq!(chosen(&balancer, &[], 2), Some(0), "time alone does not bring it back");
        balancer.mark_recovered(pods[2]);
        assert_eq!(chosen(&balancer, &[], 2), Some(2));
        assert_eq!(balancer.choose(&[], &[], 7), None);
    }
}
