//! Long work between two awaits: whatever else the same thread has to do, heartbeats above all, moves to another one.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Does `work` here. Not worth it for what takes less than some milliseconds.
pub(super) fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Simulations have a single thread, and nothing moves.
        _ => work(),
    }
}
