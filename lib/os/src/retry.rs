//! The delays between attempts. They have no jitter, so that plans and simulations are deterministic.

use backon::BackoffBuilder;
use std::time::{Duration, Instant};

pub use backon::{BlockingRetryable, Retryable};

/// After this many doublings, a millisecond exceeds any limit.
const DOUBLINGS_LIMIT: u32 = 40;

/// A delay of whole milliseconds that doubles up to a limit.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The delay after the first failure.
    pub first: Duration,
    /// The longest delay.
    pub limit: Duration,
}

impl Backoff {
    /// Doubles from `first` to `limit`.
    pub const fn new(first: Duration, limit: Duration) -> Self {
        Self { first, limit }
    }

    /// Always waits for `delay`.
    pub const fn constant(delay: Duration) -> Self {
        Self::new(delay, delay)
    }

    /// All delays, without end.
    #[expect(clippy::disallowed_types)]
    pub fn delays(self) -> impl backon::Backoff {
        let builder = backon::ExponentialBuilder::new().with_min_delay(self.first).with_max_delay(self.limit);
        // Without a seed, backon draws from a global generator even if there is no jitter.
        let delays = builder.without_max_times().with_jitter_seed(0).build();
        // backon multiplies in `f32`, which makes 19.999999 ms of twice 10 ms.
        delays.map(move |delay| Duration::from_millis((delay.as_secs_f64() * 1e3).round() as u64).min(self.limit))
    }

    /// The delays until `timeout` has passed, counted from now.
    pub fn within(self, timeout: Duration) -> impl backon::Backoff {
        let started = Instant::now();
        self.delays().take_while(move |_| started.elapsed() < timeout)
    }

    /// The delay after a failure that follows `earlier_failures` others.
    pub fn delay(self, earlier_failures: u32) -> Duration {
        self.delays().nth(earlier_failures.min(DOUBLINGS_LIMIT) as usize).unwrap_or(self.limit)
    }

    /// The delay that follows `previous`.
    pub fn after(self, previous: Duration) -> Duration {
        Self::new(previous, self.limit).delay(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_exactly_up_to_the_limit() {
        for first_ms in (1..=300).chain([1_000, 10_000, 30_000]) {
            let backoff = Backoff::new(Duration::from_millis(first_ms), Duration::from_secs(3_600));
            let exact = |failures: u32| Duration::from_millis(first_ms << failures).min(backoff.limit);
            for failures in 0..30 {
                assert_eq!(backoff.delay(failures), exact(failures));
                assert_eq!(backoff.after(exact(failures)), exact(failures + 1));
            }
            assert_eq!(backoff.delay(u32::MAX), backoff.limit);
            assert_eq!(backoff.within(Duration::ZERO).next(), None);
        }
    }
}
