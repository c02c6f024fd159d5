//! When applied changes are written, and how many at once. Each state write slows the next sync of the log, and after a
//! crash the log has all changes anyway.

use std::time::Duration;

/// Number of pending changes that are written without further delay.
const BATCH_COUNT: usize = 512;

/// The limits of a batch of changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// How long changes are collected.
    pub delay: Duration,
    /// Size at which a batch is closed, in bytes. An update counts both versions of its object.
    pub batch_bytes: usize,
    /// Size of pending objects that are written without further delay, in bytes.
    due_bytes: usize,
}

impl Pace {
    pub const ORDINARY: Self = Self { delay: Duration::from_millis(500), batch_bytes: 2 << 20, due_bytes: usize::MAX };
    /// While large objects are updated. The more versions of one a batch has, the fewer are written twice.
    pub const LARGE: Self = Self { delay: Duration::from_secs(2), batch_bytes: 8 << 20, due_bytes: 4 << 20 };

    /// Whether `count` changes, whose objects take `object_bytes`, are written without further delay.
    pub fn is_batch_full(self, count: usize, object_bytes: usize) -> bool {
        count >= BATCH_COUNT || object_bytes >= self.due_bytes
    }
}
