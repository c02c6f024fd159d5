//! Caches the objects besides pods and nodes that scheduling depends on: claims, volumes, storage classes, namespaces
//! and disruption budgets.

use crate::budget::Budget;
use crate::change::{Change, Listing};
use crate::pod_affinity::Labels;
use crate::volume::{Claim, Class, Volume};
use kubus_proto::rng::HashMap;
use std::sync::Arc;

/// A change of an object keyed by `namespace/name`, or by name if it is cluster-scoped.
pub type ObjectChange<T> = Change<Arc<str>, (Arc<str>, T)>;

/// A change of one of the kinds.
#[derive(Clone, Debug)]
pub enum CacheChange {
    /// Of a PersistentVolumeClaim.
    Claim(ObjectChange<Claim>),
    /// Of a PersistentVolume.
    Volume(ObjectChange<Volume>),
    /// Of a StorageClass.
    Class(ObjectChange<Class>),
    /// Of a Namespace.
    Namespace(ObjectChange<Labels>),
    /// Of a PodDisruptionBudget.
    Budget(ObjectChange<Budget>),
}

/// All objects of one kind.
#[derive(Clone, Debug)]
pub struct Store<T> {
    objects: HashMap<Arc<str>, Arc<T>>,
    listing: Listing,
}

impl<T> Default for Store<T> {
    fn default() -> Self {
        Self { objects: HashMap::default(), listing: Listing::default() }
    }
}

impl<T: PartialEq> Store<T> {
    /// One object.
    pub fn get(&self, key: &str) -> Option<&Arc<T>> {
        self.objects.get(key)
    }

    /// Every object with its key.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<T>)> {
        self.objects.iter()
    }

    /// Whether the first list has completed.
    pub(crate) fn is_listed(&self) -> bool {
        self.listing.is_complete()
    }

    /// Applies a change and returns whether it changed anything.
    pub(crate) fn observe(&mut self, change: ObjectChange<T>) -> bool {
        match change {
            Change::Relist => self.listing.restart(),
            Change::Seen((key, object)) => {
                self.listing.see(&key);
                let same = self.objects.get(&key).is_some_and(|known| **known == object);
                if !same {
                    self.objects.insert(key, Arc::new(object));
                }
                return !same;
            }
            Change::Gone(key) => return self.objects.remove(&key).is_some(),
            Change::Listed => {
                let (seen, before) = (self.listing.end(), self.objects.len());
                self.objects.retain(|key, _| seen.contains(key));
                return self.objects.len() != before;
            }
        }
        false
    }
}

/// Labels of every namespace.
pub type Namespaces = Store<Labels>;

/// One store per kind.
#[derive(Clone, Debug, Default)]
pub struct ObjectCache {
    /// Claims, by `namespace/name`.
    pub claims: Store<Claim>,
    /// Volumes.
    pub volumes: Store<Volume>,
    /// Storage classes.
    pub classes: Store<Class>,
    /// Labels of namespaces.
    pub namespaces: Namespaces,
    /// Disruption budgets, by `namespace/name`.
    pub budgets: Store<Budget>,
}

impl ObjectCache {
    /// Applies a change and returns whether it changed anything.
    pub fn observe(&mut self, change: CacheChange) -> bool {
        match change {
            CacheChange::Claim(change) => self.claims.observe(change),
            CacheChange::Volume(change) => self.volumes.observe(change),
            CacheChange::Class(change) => self.classes.observe(change),
            CacheChange::Namespace(change) => self.namespaces.observe(change),
            CacheChange::Budget(change) => self.budgets.observe(change),
        }
    }

    /// Whether `change` releases a volume that a move has kept from its pods.
    pub(crate) fn ends_move(&self, change: &CacheChange) -> bool {
        let CacheChange::Volume(Change::Seen((name, volume))) = change else { return false };
        !volume.is_held && self.volumes.get(name).is_some_and(|known| known.is_held)
    }

    /// Whether all initial lists have completed.
    pub fn is_complete(&self) -> bool {
        self.claims.listing.is_complete()
            && self.volumes.listing.is_complete()
            && self.classes.listing.is_complete()
            && self.namespaces.listing.is_complete()
            && self.budgets.listing.is_complete()
    }

    /// The changes that complete an empty list of each kind.
    pub fn nothing() -> [CacheChange; 5] {
        [
            CacheChange::Claim(Change::Listed),
            CacheChange::Volume(Change::Listed),
            CacheChange::Class(Change::Listed),
            CacheChange::Namespace(Change::Listed),
            CacheChange::Budget(Change::Listed),
        ]
    }
}
