//! Returns owners and field managers to objects that were created again. Owners come last, since a claim or a Secret has
//! to exist before its owner, and the garbage collector deletes an object whose owner is missing.

use super::Object;
use kubus_proto::json::items;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Each object's new UID, by its earlier one.
pub type Uids = BTreeMap<String, String>;

/// The references to those of its owners that exist.
pub fn references(original: &Object, uids: &Uids) -> Vec<Value> {
    let mut references = Vec::new();
    for (owner, reference) in original.owners().iter().zip(items(&original.json()["metadata"]["ownerReferences"])) {
        let Some(uid) = uids.get(&owner.uid) else { continue };
        let mut reference = reference.clone();
        reference["uid"] = json!(uid);
        references.push(reference);
    }
    references
}

/// A create makes its sender the manager of every field, with which the next server-side apply would conflict.
pub fn managed_fields(original: &Object, uids: &Uids) -> Value {
    let key = |uid: &str| format!("k:{}", json!({"uid": uid}));
    let mut entries: Vec<Value> = items(&original.json()["metadata"]["managedFields"]).cloned().collect();
    for entry in &mut entries {
        let Some(Value::Object(owners)) = entry.pointer_mut("/fieldsV1/f:metadata/f:ownerReferences") else { continue };
        for earlier in original.owners().iter().map(|owner| owner.uid.as_str()) {
            let fields = owners.remove(&key(earlier));
            owners.extend(uids.get(earlier).map(|uid| key(uid)).zip(fields));
        }
    }
    // An empty list would leave the managers as they are.
    if entries.is_empty() { json!([{}]) } else { entries.into() }
}
