//! Watch events for one kind, and detection of objects that a relist no longer contains.

use kubus_proto::rng::HashSet;
use std::sync::Arc;

/// A change. `K` identifies an object, `T` is one.
#[derive(Clone, Debug)]
pub enum Change<K, T> {
    /// A list starts. All objects follow as [`Change::Seen`], then [`Change::Listed`].
    Relist,
    /// An object was added or updated.
    Seen(T),
    /// An object was deleted.
    Gone(K),
    /// The list is complete. Objects not seen since [`Change::Relist`] were deleted.
    Listed,
}

/// The progress of listing one kind.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    seen: Option<HashSet<Arc<str>>>,
    complete: bool,
}

impl Listing {
    /// Starts a list.
    pub fn restart(&mut self) {
        self.seen = Some(HashSet::default());
    }

    /// Records that an object exists.
    pub fn see(&mut self, key: &Arc<str>) {
        if let Some(seen) = &mut self.seen {
            seen.insert(key.clone());
        }
    }

    /// Ends the list and returns the keys that it contained.
    pub fn end(&mut self) -> HashSet<Arc<str>> {
        self.complete = true;
        self.seen.take().unwrap_or_default()
    }

    /// Whether the first list has completed.
    pub fn is_complete(&self) -> bool {
        self.complete
    }
}
