//! Picks a backend for each attempt, preferring those that have not failed recently. No I/O.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long an unreachable backend is avoided. One that stays down is removed from its EndpointSlice anyway.
const COOLDOWN: Duration = Duration::from_secs(3);
/// Maximum number of failed backends remembered.
const FAILURES_LIMIT: usize = 4_096;

/// A load balancer that remembers recent connection failures.
#[derive(Debug, Default)]
pub struct Balancer {
    since: HashMap<SocketAddr, Instant>,
}

impl Balancer {
    /// Records a failure to connect to `backend`.
    pub fn mark_failed(&mut self, backend: SocketAddr, now: Instant) {
        if self.since.len() >= FAILURES_LIMIT {
            self.since.retain(|_, since| now.duration_since(*since) < COOLDOWN);
        }
        if self.since.len() < FAILURES_LIMIT {
            self.since.insert(backend, now);
        }
    }

    fn is_cooling_down(&self, backend: &SocketAddr, now: Instant) -> bool {
        self.since.get(backend).is_some_and(|since| now.duration_since(*since) < COOLDOWN)
    }

    /// Picks a backend that is not in `tried`, starting at the offset `seed`. Returns `None` if all were tried.
    pub fn choose(
        &self,
        backends: &[SocketAddr],
        tried: &[SocketAddr],
        seed: usize,
        now: Instant,
    ) -> Option<SocketAddr> {
        let start = seed.checked_rem(backends.len())?;
        let untried = || backends[start..].iter().chain(&backends[..start]).filter(|backend| !tried.contains(backend));
        untried().find(|backend| !self.is_cooling_down(backend, now)).or_else(|| untried().next()).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_backend_is_tried_last() {
        let pods: Vec<SocketAddr> = (1..=3).map(|i| SocketAddr::from(([10, 0, 0, i], 80))).collect();
        let (now, mut balancer) = (Instant::now(), Balancer::default());
        let chosen = |balancer: &Balancer, tried: &[usize], seed, now| {
            let tried: Vec<SocketAddr> = tried.iter().map(|i| pods[*i]).collect();
            balancer.choose(&pods, &tried, seed, now).and_then(|found| pods.iter().position(|pod| *pod == found))
        };
        assert_eq!([0, 1, 2, 3].map(|seed| chosen(&balancer, &[], seed, now)), [Some(0), Some(1), Some(2), Some(0)]);
        assert_eq!(chosen(&balancer, &[1], 1, now), Some(2));
        balancer.mark_failed(pods[2], now);
        assert_eq!(chosen(&balancer, &[1], 1, now), Some(0));
        assert_eq!(chosen(&balancer, &[0, 1], 1, now), Some(2), "no other backend is left");
        assert_eq!(chosen(&balancer, &[0, 1, 2], 1, now), None);
        assert_eq!(chosen(&balancer, &[], 2, now + COOLDOWN), Some(2));
        assert_eq!(balancer.choose(&[], &[], 7, now), None);
    }
}
