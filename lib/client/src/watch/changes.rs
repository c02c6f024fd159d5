//! Gathers the steps of a list, so that a consumer sees only complete lists.

use super::{Event, Events, WatchError};
use futures::StreamExt;
use futures::stream::BoxStream;

/// A change among watched objects.
#[derive(Clone, Debug)]
pub enum Change<K> {
    /// All objects, after a start or after changes were missed.
    All(Vec<K>),
    /// An object was created or changed.
    Applied(K),
    /// An object was deleted; this is its last state.
    Deleted(K),
}

impl<K> Change<K> {
    /// The current object of a watch that selects at most one.
    pub fn into_only(self) -> Option<K> {
        match self {
            Self::All(mut objects) => objects.pop(),
            Self::Applied(object) => Some(object),
            Self::Deleted(_) => None,
        }
    }
}

/// For a consumer that keeps its own form of the objects. Others use [`crate::cache::Watches`].
pub fn changes<K: Send + 'static>(events: Events<K>) -> BoxStream<'static, Result<Change<K>, WatchError>> {
    let mut listed = Vec::new();
    let changes = events.filter_map(move |event| {
        let change = event.map(|event| gather(&mut listed, event));
        std::future::ready(change.transpose())
    });
    changes.boxed()
}

/// `listed` holds the objects of the list that is in progress. Returns `None` until that list is complete.
pub(crate) fn gather<K>(listed: &mut Vec<K>, event: Event<K>) -> Option<Change<K>> {
    match event {
        Event::Init => listed.clear(),
        Event::InitApply(object) => listed.push(object),
        Event::InitDone => return Some(Change::All(std::mem::take(listed))),
        Event::Apply(object) => return Some(Change::Applied(object)),
        Event::Delete(object) => return Some(Change::Deleted(object)),
    }
    None
}
