//! The backoff before a failed watch is restarted.

use kube::runtime::utils::Backoff;
use kubus_proto::chance;
use std::time::Duration;

/// The first delay; it doubles.
const FIRST_WAIT: Duration = Duration::from_millis(100);
/// The maximum delay.
const LONGEST_WAIT: Duration = Duration::from_secs(2);

/// Exponential backoff with jitter and no retry limit.
pub struct Waits {
    next: Duration,
}

impl Default for Waits {
    fn default() -> Self {
        Self { next: FIRST_WAIT }
    }
}

impl Iterator for Waits {
    type Item = Duration;
    fn next(&mut self) -> Option<Duration> {
        let wait = self.next;
        self.next = (wait * 2).min(LONGEST_WAIT);
        Some(wait.mul_f64(0.5 + 0.5 * chance::fraction()))
    }
}

impl Backoff for Waits {
    fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_grow_to_a_bound_and_start_over() {
        let mut waits = Waits::default();
        assert!(waits.by_ref().take(20).all(|wait| wait <= LONGEST_WAIT));
        assert!(waits.next().is_some_and(|wait| wait >= LONGEST_WAIT / 2));
        waits.reset();
        assert!(waits.next().is_some_and(|wait| wait <= FIRST_WAIT));
    }
}
