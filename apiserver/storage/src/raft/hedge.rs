//! Repeats a small request without giving up on its earlier copies. A timeout alone must either be short, and discard
//! the responses of a distant member, or long, and wait that long after each lost message.

use super::CallError;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use kubus_os::starvation::stretch;
use std::time::Duration;
use tokio::time::Instant;

/// How often an idempotent request is sent. It times out one interval after its last copy. A starved process
/// stretches the interval.
#[derive(Clone, Copy)]
pub(super) struct Hedge {
    pub interval: Duration,
    pub copies: u32,
}

impl Hedge {
    pub const fn once(timeout: Duration) -> Self {
        Self { interval: timeout, copies: 1 }
    }

    /// Calls `send` with the timeout of each copy, and returns the first result that is not a timeout.
    pub async fn run<'a, T>(
        self,
        send: impl Fn(Duration) -> BoxFuture<'a, Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let mut pending = FuturesUnordered::new();
        let mut left = self.copies;
        let interval = stretch(self.interval);
        loop {
            pending.push(send(interval * left));
            left -= 1;
            let due = Instant::now() + interval;
            while !pending.is_empty() {
                tokio::select! {
                    biased;
                    Some(result) = pending.next() => match result {
                        Err(CallError::Timeout(_)) if left > 0 || !pending.is_empty() => {}
                        result => return result,
                    },
                    () = tokio::time::sleep_until(due), if left > 0 => break,
                }
            }
        }
    }
}
