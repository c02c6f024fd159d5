//! The watch cache: the objects that a watch has reported.

use crate::HasMetadata;
use crate::watch::{Change, Event, Events, gather};
use futures::StreamExt;
use futures::stream::BoxStream;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

/// Namespace and name.
type Key = (String, String);

/// The objects of one watch. A new list replaces them at once when it is complete.
#[derive(Clone, Debug)]
pub struct Cache<K> {
    objects: BTreeMap<Key, Arc<K>>,
    /// The objects of the list that is in progress.
    listed: Vec<Arc<K>>,
    is_ready: bool,
}

impl<K> Default for Cache<K> {
    fn default() -> Self {
        Self { objects: BTreeMap::new(), listed: Vec::new(), is_ready: false }
    }
}

impl<K: HasMetadata> Cache<K> {
    /// Returns whether readers may see a change.
    pub fn apply(&mut self, event: Event<K>) -> bool {
        let key = |object: &K| (object.namespace().to_owned(), object.name().to_owned());
        match gather(&mut self.listed, event.map(Arc::new)) {
            None => return false,
            Some(Change::All(objects)) => {
                self.objects = objects.into_iter().map(|object| (key(&object), object)).collect();
                self.is_ready = true;
            }
            Some(Change::Applied(object)) => _ = self.objects.insert(key(&object), object),
            Some(Change::Deleted(object)) => _ = self.objects.remove(&key(&object)),
        }
        true
    }
}

impl<K> Cache<K> {
    /// Whether the first list is complete. Until then, a missing object may exist.
    pub fn is_ready(&self) -> bool {
        self.is_ready
    }

    /// `namespace` is empty for a kind that has none.
    pub fn get(&self, namespace: &str, name: &str) -> Option<&Arc<K>> {
        self.objects.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// Ordered by namespace and name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<K>> {
        self.objects.values()
    }
}

/// Reads a cache that [`Watches`] keeps current. A borrow blocks the watch, so do not hold one across an `await`.
pub type Store<K> = watch::Receiver<Cache<K>>;

/// The most events that are applied before [`Watches::changed`] returns.
const BATCH_LIMIT: usize = 256;

/// Keeps caches current for as long as [`Self::changed`] is polled.
///
/// ```no_run
/// use k8s_openapi::api::core::v1::{Node, Pod};
/// use kubus_client::cache::Watches;
/// use kubus_client::{Api, Bus};
///
/// async fn count(bus: &Bus) {
///     let mut watches = Watches::default();
///     let nodes = watches.add(Api::<Node>::all(bus).watch());
///     let pods = watches.add(Api::<Pod>::all(bus).watch());
///     loop {
///         watches.changed().await;
///         println!("{} pods on {} nodes", pods.borrow().iter().count(), nodes.borrow().iter().count());
///     }
/// }
/// ```
#[derive(Default)]
pub struct Watches {
    /// Each item is a visible change, and tells whether it made its cache ready.
    changes: futures::stream::SelectAll<BoxStream<'static, bool>>,
    unready: usize,
}

impl Watches {
    pub fn add<K: HasMetadata + Send + Sync + 'static>(&mut self, events: Events<K>) -> Store<K> {
        let (cache, store) = watch::channel(Cache::<K>::default());
        let changes = events.filter_map(move |event| {
            let was_ready = cache.borrow().is_ready();
            let is_changed = match event {
                Ok(event) => cache.send_if_modified(|cache| cache.apply(event)),
                Err(error) => {
                    tracing::debug!(%error, kind = std::any::type_name::<K>(), "watch failed; listing again");
                    false
                }
            };
            let became_ready = !was_ready && cache.borrow().is_ready();
            std::future::ready(is_changed.then_some(became_ready))
        });
        self.changes.push(changes.boxed());
        self.unready += 1;
        store
    }

    /// Also counts the changes of `input`, a value that another task keeps current.
    pub fn add_input<T: Send + Sync + 'static>(&mut self, input: watch::Receiver<T>) {
        let changes = futures::stream::unfold(input, |mut input| async move {
            input.changed().await.ok()?;
            Some((false, input))
        });
        self.changes.push(changes.boxed());
    }

    /// Whether every cache is ready.
    pub fn is_ready(&self) -> bool {
        self.unready == 0
    }

    /// Waits until every cache is ready and one has changed. It can be cancelled without losing a change.
    pub async fn changed(&mut self) {
        loop {
            let batch = self.changes.by_ref().ready_chunks(BATCH_LIMIT).next().await;
            let Some(batch) = batch else { return std::future::pending().await };
            self.unready -= batch.into_iter().filter(|became_ready| *became_ready).count();
            if self.is_ready() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DynamicObject;
    use futures::FutureExt;

    fn object(name: &str) -> DynamicObject {
        let mut object = DynamicObject::default();
        object.metadata.name = Some(name.to_owned());
        object
    }

    #[test]
    fn relist_replaces_the_objects_only_when_it_is_complete() {
        let names = |cache: &Cache<DynamicObject>| cache.iter().map(|object| object.name()).collect::<String>();
        let mut cache = Cache::default();
        for event in [Event::Init, Event::InitApply(object("a")), Event::InitDone, Event::Apply(object("b"))] {
            cache.apply(event);
        }
        for event in [Event::Init, Event::InitApply(object("c")), Event::Init, Event::InitApply(object("d"))] {
            assert!(!cache.apply(event));
        }
        assert_eq!(names(&cache), "ab");
        assert!(cache.apply(Event::InitDone));
        assert_eq!(names(&cache), "d");
    }

    #[test]
    fn watches_report_no_change_until_every_cache_is_ready() {
        let mut watches = Watches::default();
        let listed = || futures::stream::iter([Event::Init, Event::InitApply(object("a")), Event::InitDone]).map(Ok);
        let (release, released) = futures::channel::oneshot::channel::<()>();
        let store = watches.add(listed().boxed());
        let late = listed();
        let _late = watches.add(released.map(move |_| late).flatten_stream().boxed());
        assert!(watches.changed().now_or_never().is_none());
        assert!(store.borrow().get("", "a").is_some());
        drop(release);
        assert!(watches.changed().now_or_never().is_some());
    }
}
