//! Counts the in-flight requests of a connection, so that one idle timeout works for HTTP/1.1 and HTTP/2.

use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long the idle timeout and eviction ignore a connection after they saw a request on it. Following every request of a
/// busy connection would cost more than many of the requests do.
pub(crate) const BUSY_PAUSE: Duration = Duration::from_millis(100);

/// The in-flight requests of one connection.
#[derive(Debug)]
pub struct Activity {
    in_flight: Arc<watch::Sender<usize>>,
}

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
pub struct RequestGuard {
    in_flight: Arc<watch::Sender<usize>>,
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.in_flight.send_modify(|count| *count -= 1);
    }
}

impl Activity {
    /// Creates a counter with no requests in flight.
    pub fn new() -> Self {
        Self { in_flight: Arc::new(watch::Sender::new(0)) }
    }

    /// Registers a request.
    pub fn begin(&self) -> RequestGuard {
        self.in_flight.send_modify(|count| *count += 1);
        RequestGuard { in_flight: self.in_flight.clone() }
    }

    /// Whether no request is in flight.
    pub fn is_idle(&self) -> bool {
        *self.in_flight.borrow() == 0
    }

    /// Waits until no request is in flight.
    pub async fn until_idle(&self) {
        // The sender lives as long as `self`.
        let _ = self.in_flight.subscribe().wait_for(|count| *count == 0).await;
    }

    /// Waits until a request is in flight.
    pub async fn until_busy(&self) {
        let _ = self.in_flight.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Waits until the connection has been continuously idle for `limit`, or up to a tenth of a second longer.
    pub async fn idle_for(&self, limit: Duration) {
        loop {
            self.until_idle().await;
            if tokio::time::timeout(limit, self.until_busy()).await.is_err() {
                return;
            }
            tokio::time::sleep(BUSY_PAUSE).await;
        }
    }
}

impl Default for Activity {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn idle_time_restarts_after_each_request() {
        let (activity, begun) = (Arc::new(Activity::new()), Instant::now());
        tokio::spawn({
            let activity = activity.clone();
            async move {
                for _ in 0..3 {
                    tokio::time::sleep(Duration::from_secs(50)).await;
                    let first = activity.begin();
                    tokio::time::sleep(Duration::from_secs(200)).await;
                    drop((first, activity.begin()));
                }
            }
        });
        activity.idle_for(Duration::from_secs(90)).await;
        assert_eq!(begun.elapsed(), Duration::from_secs(3 * 250 + 90));
    }
}
