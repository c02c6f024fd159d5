//! Returns owners and field managers to objects that were created again. Owners come last, since a claim or a Secret has
//! to exist before its owner, and the garbage collector deletes an object whose owner is missing.

use kubus_proto::json::{items, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each object's new UID, by its earlier one.
pub type Uids = BTreeMap<String, String>;

/// The references to those of its owners that exist.
pub fn references(original: &Value, uids: &Uids) -> Vec<Value> {
    let mapped = |owner: &Value| {
        let mut owner = owner.clone();
        owner["uid"] = json!(uids.get(text(&owner["uid"]))?);
        Some(owner)
    };
    items(&original["metadata"]["ownerReferences"]).filter_map(mapped).collect()
}

/// A create makes its sender the manager of every field, with which the next server-side apply would conflict.
pub fn managed_fields(original: &Value, uids: &Uids) -> Value {
    let key = |uid: &str| format!("k:{}", json!({"uid": uid}));
    let mut entries: Vec<Value> = items(&original["metadata"]["managedFields"]).cloned().collect();
    for entry in &mut entries {
        let Some(Value::Object(owners)) = entry.pointer_mut("/fieldsV1/f:metadata/f:ownerReferences") else { continue };
        for earlier in items(&original["metadata"]["ownerReferences"]).map(|owner| text(&owner["uid"])) {
            let fields = owners.remove(&key(earlier));
            owners.extend(uids.get(earlier).map(|uid| key(uid)).zip(fields));
        }
    }
    // An empty list would leave the managers as they are.
    if entries.is_empty() { json!([{}]) } else { entries.into() }
}
