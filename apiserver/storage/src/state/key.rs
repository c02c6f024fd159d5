//! Object keys: the owned form in operations, and the shared form in maps.

use equivalent::{Comparable, Equivalent};
use kubus_proto::KindRow;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::sync::Arc;

/// Identifies an object. Ordered by resource, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// `<group>/<plural>`, as returned by `KindRow::resource_key`.
    pub resource: String,
    /// Namespace, empty for cluster-scoped objects.
    pub namespace: String,
    /// Name.
    pub name: String,
}

impl Key {
    /// A key from its three parts.
    pub fn new(resource: impl Into<String>, namespace: impl Into<String>, name: impl Into<String>) -> Self {
        Self { resource: resource.into(), namespace: namespace.into(), name: name.into() }
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}/{}", self.resource, self.namespace, self.name)
    }
}

/// Namespace and name within one resource. The object map and the change log share it, so a change copies no strings.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Name {
    /// Namespace, empty for cluster-scoped objects.
    pub namespace: Box<str>,
    /// Name.
    pub name: Box<str>,
}

/// A borrowed [`Name`], for lookups without allocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NameRef<'a> {
    pub namespace: &'a str,
    pub name: &'a str,
}

impl Equivalent<Arc<Name>> for NameRef<'_> {
    fn equivalent(&self, key: &Arc<Name>) -> bool {
        *self.namespace == *key.namespace && *self.name == *key.name
    }
}

impl Comparable<Arc<Name>> for NameRef<'_> {
    fn compare(&self, key: &Arc<Name>) -> Ordering {
        self.cmp(&NameRef { namespace: &key.namespace, name: &key.name })
    }
}

/// Compares as [`KindRow::resource_key`], for lookups without allocation.
pub(super) struct ResourceRef<'a>(pub &'a KindRow);

impl Equivalent<Arc<str>> for ResourceRef<'_> {
    fn equivalent(&self, key: &Arc<str>) -> bool {
        self.compare(key).is_eq()
    }
}

impl Comparable<Arc<str>> for ResourceRef<'_> {
    fn compare(&self, key: &Arc<str>) -> Ordering {
        self.0.group.bytes().chain(*b"/").chain(self.0.plural.bytes()).cmp(key.bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::KIND_TABLE;

    #[test]
    fn borrowed_resource_sorts_like_its_key() {
        for row in KIND_TABLE.iter() {
            for key in KIND_TABLE.iter().map(|other| other.resource_key()) {
                assert_eq!(ResourceRef(row).compare(&key.as_str().into()), row.resource_key().cmp(&key));
            }
        }
    }
}
