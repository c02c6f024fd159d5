//! The writer as a tokio task instead of a thread, so that simulations control its timing.

use super::{Disk, Keyring, QUEUE_COUNT, Thread, Writer};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Timeout while no state is due.
const IDLE: Duration = Duration::from_secs(3_600);

impl Writer {
    /// Starts the task. Each commit takes as long as `commit_latency` returns.
    pub(crate) fn start_task(
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        generation: u32,
        undo_first: u64,
        mut commit_latency: impl FnMut() -> Duration + Send + 'static,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_COUNT);
        let mut thread = Thread::new(disk, keyring, receiver, generation, undo_first, Arc::default());
        tokio::spawn(async move {
            loop {
                let idle = if thread.pending_since.is_none() { IDLE } else { thread.pace().delay };
                match tokio::time::timeout(idle, thread.queue.recv()).await {
                    Ok(Some(first)) => {
                        tokio::time::sleep(commit_latency()).await;
                        thread.commit(first);
                    }
                    Ok(None) => return,
                    Err(_) => thread.catch_up(thread.pace().batch_bytes),
                }
            }
        });
        Self::new(queue, std::thread::current())
    }
}
