//! The writer without a thread, for simulations: a task that takes its time by the runtime's clock.

use super::*;

/// How long it sleeps where nothing wakes it.
const IDLE: Duration = Duration::from_secs(3_600);

impl Writer {
    /// Starts the task. Each commit takes as long as `pause` says.
    pub fn start_task(
        disk: Arc<dyn Disk>,
        keyring: Arc<Keyring>,
        generation: u32,
        undo_first: u64,
        mut pause: impl FnMut() -> Duration + Send + 'static,
    ) -> Self {
        let (queue, receiver) = mpsc::channel(QUEUE_COUNT);
        let mut thread = Thread::new(disk, keyring, receiver, generation, undo_first, Arc::default());
        tokio::spawn(async move {
            loop {
                let idle = if thread.behind.is_empty() { IDLE } else { STATE_DELAY };
                match tokio::time::timeout(idle, thread.queue.recv()).await {
                    Ok(Some(first)) => {
                        tokio::time::sleep(pause()).await;
                        thread.commit(first);
                    }
                    Ok(None) => return,
                    Err(_) => thread.catch_up(STATE_BYTES),
                }
            }
        });
        Self { queue, thread: std::thread::current() }
    }
}
