//! The backoff before a failed watch is restarted.

use kubus_os::retry;
use kubus_proto::rng;
use std::time::Duration;

/// The first delay; it doubles.
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// The maximum delay.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Exponential backoff with jitter and no retry limit.
pub struct WatchBackoff {
    next: Duration,
}

impl Default for WatchBackoff {
    fn default() -> Self {
        Self { next: FIRST_DELAY }
    }
}

impl Iterator for WatchBackoff {
    type Item = Duration;
    fn next(&mut self) -> Option<Duration> {
        let delay = self.next;
        self.next = retry::Backoff::new(FIRST_DELAY, MAX_DELAY).after(delay);
        Some(delay.mul_f64(0.5 + 0.5 * rng::fraction()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_start_short_and_grow_to_a_limit() {
        let mut backoff = WatchBackoff::default();
        assert!(backoff.by_ref().take(20).all(|delay| delay <= MAX_DELAY));
        assert!(backoff.next().is_some_and(|delay| delay >= MAX_DELAY / 2));
        assert!(WatchBackoff::default().next().is_some_and(|delay| delay <= FIRST_DELAY));
    }
}
