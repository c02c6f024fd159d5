//! Notices that this host is overloaded. It then gets more time, since moving the address would only cut off clients.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A timer or a response that is this late shows overload.
const STALL: Duration = Duration::from_millis(400);
const INTERVAL: Duration = Duration::from_millis(200);
/// How long the host counts as overloaded after a stall.
const MEMORY: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Load {
    stalled: Mutex<Option<Instant>>,
}

impl Load {
    pub fn is_high(&self) -> bool {
        self.stalled.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < MEMORY)
    }

    /// Records when something that takes no time was due, after it has happened.
    pub fn record(&self, due: Instant) {
        if due.elapsed() > STALL {
            *self.stalled.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
        }
    }

    /// Never returns.
    pub async fn measure(&self) {
        loop {
            let due = Instant::now() + INTERVAL;
            sleep(INTERVAL).await;
            self.record(due);
        }
    }
}
