//! A cluster's objects of many kinds, as JSON.

use crate::api::HUB_LABEL;
use crate::kinds::Kind;
use kubus_proto::internal::json::{items, text};
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    pub kind: Kind,
    pub namespace: String,
    pub name: String,
}

impl Key {
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn of(kind: Kind, object: &Value) -> Self {
        Self::new(kind, text(&object["metadata"]["namespace"]), text(&object["metadata"]["name"]))
    }

    /// The object with this name and another kind.
    pub fn with_kind(&self, kind: Kind) -> Self {
        Self { kind, ..self.clone() }
    }

    pub fn path(&self) -> String {
        format!("{}/{}", self.kind.path(&self.namespace), self.name)
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{:?} {}", self.kind, self.name)
    }
}

pub type Objects = BTreeMap<Key, Value>;

pub fn of_kind(objects: &Objects, kind: Kind) -> impl Iterator<Item = (&Key, &Value)> {
    objects.range(Key::new(kind, "", "")..).take_while(move |(key, _)| key.kind == kind)
}

pub fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

pub fn label<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    object["metadata"]["labels"][name].as_str()
}

/// Whether the hub with this ID created the object.
pub fn is_of_hub(object: &Value, id: &str) -> bool {
    label(object, HUB_LABEL) == Some(id)
}

pub fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// The UID of the object's controller.
pub fn owner(object: &Value) -> Option<&str> {
    items(&object["metadata"]["ownerReferences"]).find(|owner| owner["controller"] == true)?["uid"].as_str()
}

/// Null if the object has no such condition.
pub fn condition<'a>(object: &'a Value, name: &str) -> &'a Value {
    items(&object["status"]["conditions"]).find(|condition| condition["type"] == name).unwrap_or(&Value::Null)
}

pub fn is_ready_node(node: &Value) -> bool {
    condition(node, "Ready")["status"] == "True"
}
