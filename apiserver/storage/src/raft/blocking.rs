//! Runs blocking work inside a task without delaying the thread's other tasks, heartbeats above all.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` on this thread and moves other tasks to another. Only worthwhile for work that takes milliseconds.
pub(super) fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Simulations have a single thread, on which tokio's `block_in_place` would panic.
        _ => work(),
    }
}
