//! Work that takes long, done where it holds up nobody else.

use super::internal;
use kubus_proto::ApiError;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Does `work` on a thread of its own. On a runtime of one thread, which only tests have, it is done here: what another thread
/// does at the same time can never be repeated. `what` failed where it panics.
pub async fn run_blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| internal(what, &error))
}
