//! The cache of one kind, fed by a watch, with indexes by owner, namespace and node.

use super::packed::{PackedPod, Packer};
use crate::expectations::Seen;
use crate::object::{self, Key};
use crate::pods;
use k8s_openapi::api::core::v1::Pod;
use kubus_client::HasMetadata;
use kubus_client::watch::Event;
use kubus_proto::rng::{HashMap, HashSet};
use kubus_proto::selector::Selector;
use std::any::Any;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

/// An index key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Index {
    /// Objects managed by the owner with this uid.
    Owner(String),
    /// Objects of a namespace that have no controlling owner.
    Orphans(String),
    /// Objects of a namespace.
    Namespace(String),
    /// Pods bound to a node.
    Node(String),
}

/// An object before and after a change; `None` if it did not or no longer exists.
#[derive(Debug)]
pub struct Difference<K> {
    /// Before.
    pub before: Option<Arc<K>>,
    /// After.
    pub after: Option<Arc<K>>,
}

/// Kinds that can be cached.
pub trait Cacheable: HasMetadata + Clone + Send + Sync + 'static {}
impl<K: HasMetadata + Clone + Send + Sync + 'static> Cacheable for K {}

/// Node an object is bound to, where it is a pod.
fn node_of<K: Cacheable>(object: &K) -> Option<&str> {
    (object as &dyn Any).downcast_ref::<Pod>().and_then(pods::node_name)
}

/// An object as the cache holds it. Only pods are packed.
#[derive(Clone, Debug)]
pub(super) enum Held<K> {
    Decoded(Arc<K>),
    Packed(Arc<PackedPod>),
}

impl<K: Cacheable> Held<K> {
    /// The object, decoded for this caller alone if it is packed.
    pub(super) fn object(&self) -> Arc<K> {
        match self {
            Held::Decoded(object) => object.clone(),
            Held::Packed(packed) => from_pod(packed.decode()),
        }
    }

    fn revision(&self) -> u64 {
        match self {
            Held::Decoded(object) => object::revision(object.meta()),
            Held::Packed(packed) => packed.revision,
        }
    }
}

fn as_pod<K: Cacheable>(object: &Arc<K>) -> Option<Arc<Pod>> {
    (object.clone() as Arc<dyn Any + Send + Sync>).downcast().ok()
}

fn from_pod<K: Cacheable>(pod: Arc<Pod>) -> Arc<K> {
    (pod as Arc<dyn Any + Send + Sync>).downcast().expect("only the cache of pods packs its objects")
}

/// A [`Difference`] whose objects may be packed, so that a large list is never decoded all at once.
pub(super) struct Transition<K>(Option<Held<K>>, Option<Held<K>>);

impl<K: Cacheable> Transition<K> {
    pub(super) fn difference(&self) -> Difference<K> {
        Difference { before: self.0.as_ref().map(Held::object), after: self.1.as_ref().map(Held::object) }
    }
}

/// The cache of one kind.
#[derive(Debug)]
pub struct Store<K> {
    inner: RwLock<Inner<K>>,
}

#[derive(Debug)]
struct Inner<K> {
    objects: HashMap<Arc<Key>, Held<K>>,
    index: HashMap<Index, HashSet<Arc<Key>>>,
    packer: Packer,
    revision: u64,
    /// The start time and objects of a list in progress.
    listing: Option<(Duration, HashMap<Key, Held<K>>)>,
    /// The start time of a completed list that the ownership graph may not reflect yet.
    unlearned: Option<Duration>,
    listed: Option<Duration>,
}

impl<K> Default for Store<K> {
    fn default() -> Self {
        let inner = Inner {
            objects: HashMap::default(),
            index: HashMap::default(),
            packer: Packer::default(),
            revision: 0,
            listing: None,
            unlearned: None,
            listed: None,
        };
        Self { inner: RwLock::new(inner) }
    }
}

impl<K: Cacheable> Store<K> {
    /// Applies a watch event at the monotonic time `now` and returns the differences, deletions first.
    pub fn apply(&self, event: Event<K>, now: Duration) -> Vec<Difference<K>> {
        self.update(event, now).iter().map(Transition::difference).collect()
    }

    /// [`Store::apply`] without decoding the results.
    pub(super) fn update(&self, event: Event<K>, now: Duration) -> Vec<Transition<K>> {
        let mut inner = self.write();
        match event {
            Event::Apply(object) => {
                let object = Arc::new(object);
                let held = inner.hold(&object);
                inner.put(held, object, true)
            }
            Event::Delete(object) => {
                inner.revision = inner.revision.max(object::revision(object.meta()));
                inner.remove(&Key::of(object.meta())).into_iter().collect()
            }
            Event::Init => {
                inner.listing = Some((now, HashMap::default()));
                Vec::new()
            }
            Event::InitApply(object) => {
                let (key, held) = (Key::of(object.meta()), inner.hold(&Arc::new(object)));
                if let Some((_, listing)) = &mut inner.listing {
                    listing.insert(key, held);
                }
                Vec::new()
            }
            Event::InitDone => inner.finish_list(),
        }
    }

    /// Like [`Event::InitApply`], but the cache shows the object at once. The end of the list then need not decode it again.
    pub(super) fn preload(&self, object: K) -> Vec<Transition<K>> {
        let mut inner = self.write();
        let object = Arc::new(object);
        let held = inner.hold(&object);
        if let Some((_, listing)) = &mut inner.listing {
            listing.insert(Key::of(object.meta()), held.clone());
        }
        inner.put(held, object, true)
    }

    /// Marks a list as complete once the results of [`Store::apply`] have reached the ownership graph, which callers
    /// that wait for the list also read.
    pub fn learned(&self) {
        let mut inner = self.write();
        if let Some(began) = inner.unlearned.take() {
            inner.listed = Some(began);
        }
    }

    /// The object of that key.
    pub fn get(&self, key: &Key) -> Option<Arc<K>> {
        let inner = self.read();
        inner.objects.get(key).map(|held| inner.object(held))
    }

    /// Every object.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.each().collect()
    }

    /// Every object, decoded one at a time.
    pub(crate) fn each(&self) -> impl Iterator<Item = Arc<K>> + use<K> {
        let all: Vec<Held<K>> = self.read().objects.values().cloned().collect();
        all.into_iter().map(|held| held.object())
    }

    /// The objects of an index.
    pub fn select(&self, index: &Index) -> Vec<Arc<K>> {
        let inner = self.read();
        let keys = inner.index.get(index).into_iter().flatten();
        keys.filter_map(|k| inner.objects.get(k)).map(|held| inner.object(held)).collect()
    }

    /// How many objects an index has.
    pub fn count(&self, index: &Index) -> usize {
        self.read().index.get(index).map_or(0, HashSet::len)
    }

    /// Names of all nodes that objects are bound to.
    pub fn nodes(&self) -> Vec<String> {
        let name = |index: &Index| match index {
            Index::Node(name) => Some(name.clone()),
            Index::Owner(_) | Index::Orphans(_) | Index::Namespace(_) => None,
        };
        self.read().index.keys().filter_map(name).collect()
    }

    /// Whether the cache is empty.
    pub fn is_empty(&self) -> bool {
        self.read().objects.is_empty()
    }

    /// Whether the first list is complete.
    pub fn is_ready(&self) -> bool {
        self.read().listed.is_some()
    }

    /// The highest revision seen.
    pub fn revision(&self) -> u64 {
        self.read().revision
    }

    /// When the last complete list started, monotonic.
    pub fn listed(&self) -> Option<Duration> {
        self.read().listed
    }

    /// The object's state for checking expectations.
    pub fn seen(&self, key: &Key) -> Option<Seen> {
        self.get(key).map(|object| Seen {
            uid: object::uid(object.meta()).to_owned(),
            revision: object::revision(object.meta()),
            deleting: object::is_deleting(object.meta()),
        })
    }

    fn read(&self) -> RwLockReadGuard<'_, Inner<K>> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Inner<K>> {
        self.inner.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store<Pod> {
    /// The pods that `wanted` accepts, within an index or among all. The others are not decoded.
    pub(crate) fn filter(&self, index: Option<&Index>, wanted: impl Fn(&Key, &PackedPod) -> bool) -> Vec<Arc<Pod>> {
        let inner = self.read();
        let accept = |(key, held): (&Arc<Key>, &Held<Pod>)| match held {
            Held::Packed(packed) if !wanted(key, packed) => None,
            held => Some(inner.object(held)),
        };
        let Some(index) = index else { return inner.objects.iter().filter_map(accept).collect() };
        let keys = inner.index.get(index).into_iter().flatten();
        keys.filter_map(|key| inner.objects.get_key_value(key)).filter_map(accept).collect()
    }

    /// The number of pods that have succeeded or failed.
    pub(crate) fn count_finished(&self) -> usize {
        self.read().objects.values().filter(|held| matches!(held, Held::Packed(pod) if pod.is_finished)).count()
    }

    /// The pods of an index whose labels match.
    pub(crate) fn matching(&self, index: &Index, selector: &Selector) -> Vec<Arc<Pod>> {
        self.filter(Some(index), |_, pod| selector.matches(pod.labels()))
    }

    /// The pods of a namespace that have no controller and whose labels match, if there is a selector.
    pub(crate) fn adoptable(&self, namespace: &str, selector: Option<&Selector>) -> Vec<Arc<Pod>> {
        selector.map(|selector| self.matching(&Index::Orphans(namespace.to_owned()), selector)).unwrap_or_default()
    }

    /// The pods of a namespace that use PersistentVolumeClaims.
    pub(crate) fn with_claims(&self, namespace: &str) -> Vec<Arc<Pod>> {
        self.filter(Some(&Index::Namespace(namespace.to_owned())), |_, pod| pod.has_claims)
    }
}

impl<K: Cacheable> Inner<K> {
    fn hold(&mut self, object: &Arc<K>) -> Held<K> {
        as_pod(object).map_or_else(|| Held::Decoded(object.clone()), |pod| Held::Packed(self.packer.pack(&pod).into()))
    }

    fn object(&self, held: &Held<K>) -> Arc<K> {
        match held {
            Held::Decoded(object) => object.clone(),
            Held::Packed(packed) => from_pod(self.packer.read(packed)),
        }
    }

    fn finish_list(&mut self) -> Vec<Transition<K>> {
        let Some((began, listing)) = self.listing.take() else { return Vec::new() };
        self.unlearned = Some(began);
        let gone: Vec<Arc<Key>> = self.objects.keys().filter(|key| !listing.contains_key(&***key)).cloned().collect();
        let mut transitions: Vec<_> = gone.iter().filter_map(|key| self.remove(key)).collect();
        for (key, held) in listing {
            // A revision belongs to one version of one object.
            if held.revision() == 0 || self.objects.get(&key).is_none_or(|old| old.revision() != held.revision()) {
                let object = held.object();
                transitions.extend(self.put(held, object, false));
            }
        }
        transitions
    }

    /// Stores `held`, which is `object`. The result has decoded objects if `is_single`.
    fn put(&mut self, held: Held<K>, object: Arc<K>, is_single: bool) -> Vec<Transition<K>> {
        let key = Key::of(object.meta());
        let revision = held.revision();
        self.revision = self.revision.max(revision);
        let (mut transitions, mut before) = (Vec::new(), None);
        let stored = self.objects.get_key_value(&key).map(|(key, old)| (key.clone(), old.clone()));
        let (key, old) = stored.map_or_else(|| (Arc::new(key), None), |(key, old)| (key, Some(old)));
        if let Some(old_held) = old {
            let was_read = self.take_decoded(&old_held);
            let old = was_read.clone().unwrap_or_else(|| old_held.object());
            if object::uid(old.meta()) != object::uid(object.meta()) {
                // The object was deleted and recreated between events.
                transitions.extend(self.remove(&key));
            } else if old_held.revision() >= revision && revision > 0 {
                return transitions;
            } else {
                self.unindex(&key, &old);
                before = Some(if is_single { Held::Decoded(old) } else { old_held });
            }
            // A controller that read the old version will read the new one.
            if let (Some(_), Held::Packed(packed), Some(pod)) = (was_read, &held, as_pod(&object)) {
                self.packer.keep(packed, pod);
            }
        }
        for index in indexes(object.as_ref()) {
            self.index.entry(index).or_default().insert(key.clone());
        }
        self.objects.insert(key, held.clone());
        transitions.push(Transition(before, Some(if is_single { Held::Decoded(object) } else { held })));
        transitions
    }

    fn take_decoded(&self, held: &Held<K>) -> Option<Arc<K>> {
        let Held::Packed(packed) = held else { return None };
        self.packer.take(packed).map(from_pod)
    }

    fn remove(&mut self, key: &Key) -> Option<Transition<K>> {
        let held = self.objects.remove(key)?;
        let old = self.take_decoded(&held).unwrap_or_else(|| held.object());
        self.unindex(key, &old);
        Some(Transition(Some(Held::Decoded(old)), None))
    }

    fn unindex(&mut self, key: &Key, old: &Arc<K>) {
        for index in indexes(old.as_ref()) {
            if let Some(keys) = self.index.get_mut(&index) {
                keys.remove(key);
                if keys.is_empty() {
                    self.index.remove(&index);
                }
            }
        }
    }
}

fn indexes<K: Cacheable>(object: &K) -> Vec<Index> {
    let metadata = object.meta();
    let namespace = object::namespace(metadata).to_owned();
    let mut all = vec![match object::controller(metadata) {
        Some(owner) => Index::Owner(owner.uid.clone()),
        None => Index::Orphans(namespace.clone()),
    }];
    all.push(Index::Namespace(namespace));
    all.extend(node_of(object).map(|n| Index::Node(n.to_owned())));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(name: &str, uid: &str, version: u64, owner: Option<&str>, node: Option<&str>) -> Pod {
        let owners = owner.map(|o| {
            json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": o,
            "controller": true}])
        });
        serde_json::from_value(json!({
            "metadata": {"namespace": "ns", "name": name, "uid": uid, "resourceVersion": version.to_string(),
                "ownerReferences": owners},
            "spec": {"containers": [], "nodeName": node},
        }))
        .expect("pod")
    }

    #[test]
    fn indexes_follow_the_objects() {
        let store = Store::default();
        let t0 = Duration::ZERO;
        store.apply(Event::Apply(pod("a", "1", 1, None, None)), t0);
        assert_eq!(store.count(&Index::Orphans("ns".into())), 1);
        let changed = store.apply(Event::Apply(pod("a", "1", 2, Some("o"), Some("n1"))), t0);
        assert_eq!(changed.len(), 1);
        assert!(changed[0].before.is_some() && changed[0].after.is_some());
        assert_eq!(store.count(&Index::Orphans("ns".into())), 0);
        assert_eq!(store.count(&Index::Owner("o".into())), 1);
        assert_eq!(store.nodes(), ["n1"]);
        assert!(store.apply(Event::Apply(pod("a", "1", 1, None, None)), t0).is_empty(), "an older state is no news");
        store.apply(Event::Delete(pod("a", "1", 3, Some("o"), Some("n1"))), t0);
        assert_eq!((store.count(&Index::Owner("o".into())), store.revision()), (0, 3));
        assert!(store.nodes().is_empty());
    }

    #[test]
    fn preloaded_pods_are_announced_once_and_an_interrupted_list_leaves_none() {
        let store = Store::default();
        store.apply(Event::Init, Duration::ZERO);
        assert_eq!(store.preload(pod("deleted", "1", 1, Some("o"), None)).len(), 1);
        assert_eq!(store.preload(pod("kept", "2", 2, Some("o"), None)).len(), 1);
        store.learned();
        assert!(!store.is_ready());

        store.apply(Event::Init, Duration::ZERO);
        assert!(store.preload(pod("kept", "2", 2, Some("o"), None)).is_empty());
        let changed = store.apply(Event::InitDone, Duration::ZERO);
        assert!(matches!(changed[..], [Difference { after: None, .. }]), "{changed:?}");
        assert_eq!(store.count(&Index::Owner("o".into())), 1);
        assert!(store.get(&Key::new("ns", "kept")).is_some());
    }

    #[test]
    fn a_listing_replaces_all_at_once() {
        let store = Store::default();
        let t = Duration::from_secs;
        store.apply(Event::Apply(pod("a", "1", 1, None, None)), t(0));
        store.apply(Event::Apply(pod("b", "2", 2, None, None)), t(0));
        assert!(!store.is_ready());
        store.apply(Event::Init, t(5));
        store.apply(Event::InitApply(pod("b", "3", 4, None, None)), t(6));
        assert_eq!(store.all().len(), 2, "not before it is complete");
        let changed = store.apply(Event::InitDone, t(7));
        let gone = changed.iter().filter(|d| d.after.is_none()).count();
        assert_eq!((changed.len(), gone), (3, 2), "a is gone, b is another b");
        assert!(!store.is_ready(), "not before all know what it says");
        store.learned();
        assert_eq!(store.listed(), Some(t(5)));
        assert_eq!(store.seen(&Key::new("ns", "b")).map(|s| s.uid), Some("3".to_owned()));
    }
}
