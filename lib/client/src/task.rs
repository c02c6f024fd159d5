//! Spawns boxed futures. Tokio compiles its task machinery four times for each type of future, about 13 KB; boxed futures with
//! the same output share one copy. A task that is spawned for each request should use `tokio::spawn`, which allocates once.

use futures::future::BoxFuture;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};

/// Like `tokio::spawn`.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    spawn_on_runtime(Box::pin(task))
}

/// Adds [`spawn_boxed`](Self::spawn_boxed) to `JoinSet`.
pub trait SpawnBoxed<T> {
    /// Like `JoinSet::spawn`.
    fn spawn_boxed(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> SpawnBoxed<T> for JoinSet<T> {
    fn spawn_boxed(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        spawn_in_set(self, Box::pin(task))
    }
}

// rustc reuses an upstream crate's instance of a generic function only if it is never inlined.
#[inline(never)]
fn spawn_on_runtime<T: Send + 'static>(task: BoxFuture<'static, T>) -> JoinHandle<T> {
    tokio::spawn(task)
}

#[inline(never)]
fn spawn_in_set<T: Send + 'static>(tasks: &mut JoinSet<T>, task: BoxFuture<'static, T>) -> AbortHandle {
    tasks.spawn(task)
}
