//! The ownership graph of all kinds, built from the informers' metadata.

use crate::informer::Change;
use crate::object::{self, Key};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kubus_proto::KindRow;
use kubus_proto::rng::{HashMap, HashSet};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, PoisonError, RwLock};

/// Owners remembered after they are gone; older ones are looked up again where their dependents are still there.
const GONE_LIMIT: usize = 4_096;

/// What the garbage collector knows of an object.
#[derive(Clone, Debug)]
pub struct Item {
    /// Kind.
    pub row: &'static KindRow,
    /// Namespace and name.
    pub key: Key,
    /// uid.
    pub uid: String,
    /// resourceVersion.
    pub resource_version: String,
    /// Its owners.
    pub owners: Vec<OwnerReference>,
    /// What must happen before it is gone.
    pub finalizers: Vec<String>,
    /// Whether it is being deleted.
    pub deleting: bool,
}

impl Item {
    /// From metadata.
    pub fn new(row: &'static KindRow, metadata: &ObjectMeta) -> Self {
        Self {
            row,
            key: Key::of(metadata),
            uid: object::uid(metadata).to_owned(),
            resource_version: metadata.resource_version.clone().unwrap_or_default(),
            owners: metadata.owner_references.clone().unwrap_or_default(),
            finalizers: metadata.finalizers.clone().unwrap_or_default(),
            deleting: object::is_deleting(metadata),
        }
    }

    /// Whether it has that finalizer.
    pub fn has_finalizer(&self, name: &str) -> bool {
        self.finalizers.iter().any(|f| f == name)
    }

    /// Whether it is being deleted and must see to its dependents before.
    pub fn is_held_for_dependents(&self) -> bool {
        self.deleting && (self.has_finalizer(super::ORPHAN) || self.has_finalizer(super::FOREGROUND))
    }

    /// Whether it keeps a foreground deletion of that owner waiting. One that the owner cannot be seen from does not.
    pub fn blocks(&self, owner: &Item) -> bool {
        let blocks = self.owners.iter().any(|o| o.uid == owner.uid && o.block_owner_deletion == Some(true));
        blocks && owner.is_seen_from(&self.key.namespace)
    }

    /// Whether objects in that namespace (empty for cluster-wide ones) may have it as an owner.
    pub fn is_seen_from(&self, namespace: &str) -> bool {
        !self.row.namespaced || self.key.namespace == namespace
    }

    /// Whether it is what a reference names; its version does not matter.
    pub fn is_named_by(&self, reference: &OwnerReference) -> bool {
        let group = reference.api_version.split_once('/').map_or("", |(group, _)| group);
        self.row.group == group && self.row.kind == reference.kind && self.key.name == reference.name
    }
}

/// An [`Item`] as the graph keeps it, in less than half the memory.
#[derive(Debug)]
struct Node {
    row: &'static KindRow,
    namespace: Box<str>,
    name: Box<str>,
    resource_version: Box<str>,
    /// Shared with the siblings that have the same owners.
    owners: Arc<[OwnerReference]>,
    finalizers: Box<[String]>,
    deleting: bool,
}

/// The graph. An owner that is not in it may still have dependents (a virtual node).
#[derive(Debug, Default)]
pub struct Graph {
    inner: RwLock<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    items: HashMap<Arc<str>, Box<Node>>,
    dependents: HashMap<String, BTreeSet<Arc<str>>>,
    /// The uids of deleted owners, oldest first. A lookup is impossible if their CRD was deleted too.
    gone: VecDeque<String>,
    is_gone: HashSet<String>,
}

impl Inner {
    fn insert(&mut self, item: Item) {
        let uid: Arc<str> = item.uid.into();
        let sibling = item.owners.first().and_then(|owner| self.items.get(self.dependents.get(&owner.uid)?.first()?));
        let shared = sibling.map(|sibling| sibling.owners.clone()).filter(|shared| **shared == *item.owners);
        for owner in &item.owners {
            self.dependents.entry(owner.uid.clone()).or_default().insert(uid.clone());
        }
        let node = Node {
            row: item.row,
            namespace: item.key.namespace.into(),
            name: item.key.name.into(),
            resource_version: item.resource_version.into(),
            owners: shared.unwrap_or_else(|| item.owners.into()),
            finalizers: item.finalizers.into(),
            deleting: item.deleting,
        };
        self.items.insert(uid, Box::new(node));
    }

    fn item(&self, uid: &str) -> Option<Arc<Item>> {
        let node = self.items.get(uid)?;
        Some(Arc::new(Item {
            row: node.row,
            key: Key::new(&*node.namespace, &*node.name),
            uid: uid.to_owned(),
            resource_version: node.resource_version.to_string(),
            owners: node.owners.to_vec(),
            finalizers: node.finalizers.to_vec(),
            deleting: node.deleting,
        }))
    }
}

impl Graph {
    /// Takes in a change.
    pub fn apply(&self, change: &Change) {
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(before) = &change.before {
            let uid = object::uid(before.metadata());
            for owner in before.metadata().owner_references.iter().flatten() {
                if let Some(all) = inner.dependents.get_mut(&owner.uid) {
                    all.remove(uid);
                    if all.is_empty() {
                        inner.dependents.remove(&owner.uid);
                    }
                }
            }
            inner.items.remove(uid);
            if change.after.is_none() && inner.dependents.contains_key(uid) && inner.is_gone.insert(uid.to_owned()) {
                inner.gone.push_back(uid.to_owned());
            }
            if inner.gone.len() > GONE_LIMIT
                && let Some(oldest) = inner.gone.pop_front()
            {
                inner.is_gone.remove(&oldest);
            }
        }
        if let Some(after) = &change.after {
            inner.insert(Item::new(change.row, after.metadata()));
        }
    }

    /// The object with that uid.
    pub fn get(&self, uid: &str) -> Option<Arc<Item>> {
        self.inner.read().unwrap_or_else(PoisonError::into_inner).item(uid)
    }

    /// Whether the owner with that uid was seen to go.
    pub fn is_gone(&self, uid: &str) -> bool {
        self.inner.read().unwrap_or_else(PoisonError::into_inner).is_gone.contains(uid)
    }

    /// Switches the objects of a custom resource to the row of another version.
    pub fn reread(&self, former: &'static KindRow, row: &'static KindRow) {
        let mut inner = self.inner.write().unwrap_or_else(PoisonError::into_inner);
        for item in inner.items.values_mut().filter(|item| std::ptr::eq(item.row, former)) {
            item.row = row;
        }
    }

    /// uids of all that name an owner of a kind which nothing is known of.
    pub fn with_unknown_owner(&self, group: &str, kind: &str) -> Vec<String> {
        let inner = self.inner.read().unwrap_or_else(PoisonError::into_inner);
        let is_meant = |owner: &OwnerReference| {
            let named = owner.api_version.split_once('/').is_some_and(|(named, _)| named == group);
            named && owner.kind == kind && !inner.items.contains_key(owner.uid.as_str())
        };
        inner
            .items
            .iter()
            .filter(|(_, item)| item.owners.iter().any(is_meant))
            .map(|(uid, _)| uid.to_string())
            .collect()
    }

    /// uids of all that name `uid` as an owner.
    pub fn dependent_uids(&self, uid: &str) -> Vec<String> {
        let inner = self.inner.read().unwrap_or_else(PoisonError::into_inner);
        inner.dependents.get(uid).into_iter().flatten().map(|uid| uid.to_string()).collect()
    }

    /// All that name `uid` as an owner.
    pub fn dependents(&self, uid: &str) -> Vec<Arc<Item>> {
        let inner = self.inner.read().unwrap_or_else(PoisonError::into_inner);
        inner.dependents.get(uid).into_iter().flatten().filter_map(|d| inner.item(d)).collect()
    }
}
