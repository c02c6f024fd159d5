//! Builds the objects of a state on a second thread. Indexing and compressing them takes as long as reading them.

use super::disk::DiskError;
use super::layout::LoadError;
use crate::state::{Key, Limits, Object, State};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

/// Size at which a batch of objects is passed on, in bytes.
const BATCH_BYTES: usize = 256 << 10;
/// Maximum number of waiting batches.
const QUEUE_COUNT: usize = 8;

/// A state that has only `objects`. See [`State::restore_object`] for `log_first`.
pub(super) fn state_with(
    objects: impl Iterator<Item = Result<(Key, Object), LoadError>>,
    limits: Limits,
    log_first: u64,
) -> Result<State, LoadError> {
    let (queue, batches) = sync_channel::<Vec<(Key, Object)>>(QUEUE_COUNT);
    let build = move || {
        let mut state = State::with_limits(limits);
        for (key, object) in batches.into_iter().flatten() {
            state.restore_object(key, Arc::new(object), log_first, None);
        }
        state
    };
    let builder = std::thread::Builder::new().name("restore".to_owned()).spawn(build);
    let builder = builder.map_err(|error| DiskError::Failed(format!("cannot start a thread: {error}")))?;
    let mut objects = objects.peekable();
    while objects.peek().is_some() {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((key, object)) = objects.next().transpose()?
        {
            bytes += object.bytes.len();
            batch.push((key, object));
        }
        if queue.send(batch).is_err() {
            break;
        }
    }
    drop(queue);
    Ok(builder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}
