//! Changes of one kind of object, as its watch tells them, and what a fresh listing no longer shows.

use kubus_proto::rng::HashSet;
use std::sync::Arc;

/// A change. `K` identifies an object, `T` is one.
#[derive(Clone, Debug)]
pub enum Change<K, T> {
    /// Everything there is follows as [`Change::Seen`], then [`Change::Listed`].
    Relist,
    /// It is there, new or changed.
    Seen(T),
    /// It is gone.
    Gone(K),
    /// What was not seen since [`Change::Relist`] is gone.
    Listed,
}

/// How far the listing of one kind is.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    seen: Option<HashSet<Arc<str>>>,
    complete: bool,
}

impl Listing {
    /// A listing begins.
    pub fn restart(&mut self) {
        self.seen = Some(HashSet::default());
    }

    /// An object is there.
    pub fn see(&mut self, key: &Arc<str>) {
        if let Some(seen) = &mut self.seen {
            seen.insert(key.clone());
        }
    }

    /// The listing ends. Gives what it showed.
    pub fn end(&mut self) -> HashSet<Arc<str>> {
        self.complete = true;
        self.seen.take().unwrap_or_default()
    }

    /// Whether everything was seen once.
    pub fn is_complete(&self) -> bool {
        self.complete
    }
}
