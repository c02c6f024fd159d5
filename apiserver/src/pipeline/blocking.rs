//! Runs CPU-heavy work off the runtime's worker threads.

use super::internal;
use kubus_proto::ApiError;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on a blocking thread. On a single-threaded runtime, which only tests use, it runs inline to keep them
/// deterministic. `what` is the error message if it panics.
pub async fn run_blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| internal(what, &error))
}
