//! One single-threaded runtime per core. A connection stays on one of them with its backend connections, so a request
//! wakes no other thread.

use super::pool::Pool;
use std::num::NonZero;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::runtime::{Builder, Handle};

pub(crate) struct Worker {
    pub runtime: Handle,
    pub pool: Arc<Pool>,
}

/// The workers of a process, which run until it exits. The default has none.
#[derive(Default)]
pub struct Workers {
    all: Vec<Worker>,
    next: AtomicUsize,
}

impl Workers {
    pub fn start() -> std::io::Result<Self> {
        let start = |_| {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let worker = Worker { runtime: runtime.handle().clone(), pool: Arc::default() };
            let run = move || runtime.block_on(std::future::pending::<()>());
            std::thread::Builder::new().name("proxy".to_owned()).spawn(run).map(|_| worker)
        };
        let count = std::thread::available_parallelism().map_or(1, NonZero::get);
        Ok(Self { all: (0..count).map(start).collect::<Result<_, _>>()?, next: AtomicUsize::new(0) })
    }

    /// The worker for a new connection.
    pub(crate) fn choose(&self) -> Option<&Worker> {
        self.all.get(self.next.fetch_add(1, Ordering::Relaxed).checked_rem(self.all.len())?)
    }
}
