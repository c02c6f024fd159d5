//! The status of a CRD: name conflicts, conditions and stored versions.

use super::versions::check_bundle;
use jiff::Timestamp;
use kubus_proto::KIND_TABLE;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};

/// Keeps a deleted CRD until its custom resources are gone.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// The names that must be unique in a group, each with the reason of its conflict condition.
const UNIQUE: [(&str, &str); 5] = [
    ("plural", "PluralConflict"),
    ("singular", "SingularConflict"),
    ("shortNames", "ShortNamesConflict"),
    ("kind", "KindConflict"),
    ("listKind", "ListKindConflict"),
];

/// Whether the CRD is established, so that its resources are served.
pub fn is_established(definition: &Value) -> bool {
    let conditions = definition["status"]["conditions"].as_array().into_iter().flatten();
    conditions.into_iter().any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}

/// Sets the status of a CRD: its accepted names, conditions and stored versions. `taken` holds the accepted names of the
/// other CRDs in its group.
pub fn update_status(definition: &mut Value, taken: Vec<Value>, now: Timestamp) {
    if !definition["status"].is_object() {
        definition["status"] = json!({});
    }
    let conflict = conflict(definition, taken);
    let accepted = match &conflict {
        None => definition["spec"]["names"].clone(),
        Some(_) if definition["status"]["acceptedNames"].is_object() => definition["status"]["acceptedNames"].clone(),
        Some(_) => json!({"plural": "", "kind": ""}),
    };
    definition["status"]["acceptedNames"] = accepted;
    let (status, reason, message) = match &conflict {
        None => ("True", "NoConflicts", "no conflicts found".to_owned()),
        Some((reason, message)) => ("False", *reason, message.clone()),
    };
    set_condition(definition, "NamesAccepted", status, reason, &message, now);
    let (status, reason, message) = if conflict.is_some() {
        ("False", "NotAccepted", "not all names are accepted")
    } else if check_bundle(definition).is_some() {
        ("False", "InvalidCABundle", "The conversion webhook CABundle is invalid")
    } else {
        ("True", "InitialNamesAccepted", "the initial names have been accepted")
    };
    // An established CRD stays established.
    if status == "True" || !is_established(definition) {
        set_condition(definition, "Established", status, reason, message, now);
    }
    store_versions(definition);
}

/// Adds the cleanup finalizer and the `Terminating` condition to a CRD that is about to be deleted.
pub fn hold_for_objects(definition: &mut Value, now: Timestamp) {
    if !definition["metadata"]["deletionTimestamp"].is_null() {
        return;
    }
    let finalizers = &mut definition["metadata"]["finalizers"];
    if !finalizers.is_array() {
        *finalizers = json!([]);
    }
    if let Some(list) = finalizers.as_array_mut().filter(|list| !list.iter().any(|f| f == FINALIZER)) {
        list.push(json!(FINALIZER));
    }
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    set_condition(definition, "Terminating", "True", "InstanceDeletionPending", message, now);
}

/// Adds the storage version to `status.storedVersions`.
fn store_versions(definition: &mut Value) {
    let versions = definition["spec"]["versions"].as_array().into_iter().flatten();
    let storage =
        versions.into_iter().find(|version| version["storage"] == true).map(|version| version["name"].clone());
    let stored = &mut definition["status"]["storedVersions"];
    if !stored.is_array() {
        *stored = json!([]);
    }
    if let (Some(storage), Some(stored)) = (storage, stored.as_array_mut())
        && !stored.contains(&storage)
    {
        stored.push(storage);
    }
}

fn set_condition(definition: &mut Value, kind: &str, status: &str, reason: &str, message: &str, now: Timestamp) {
    let conditions = &mut definition["status"]["conditions"];
    if !conditions.is_array() {
        *conditions = json!([]);
    }
    let Some(conditions) = conditions.as_array_mut() else { return };
    let now = timestamp(now);
    match conditions.iter_mut().find(|condition| condition["type"] == kind) {
        Some(known) => {
            if known["status"] != status {
                known["lastTransitionTime"] = json!(now);
            }
            known["status"] = json!(status);
            known["reason"] = json!(reason);
            known["message"] = json!(message);
        }
        None => conditions.push(json!({"type": kind, "status": status, "lastTransitionTime": now, "reason": reason,
            "message": message})),
    }
}

/// The values of one field of `names`.
fn names(all: &Value, sort: &str) -> Vec<String> {
    let one = |value: &Value| value.as_str().filter(|name| !name.is_empty()).map(str::to_owned);
    match &all[sort] {
        Value::Array(list) => list.iter().filter_map(one).collect(),
        value => one(value).into_iter().collect(),
    }
}

/// The name fields that share a namespace with `sort`.
fn conflicting_fields(sort: &str) -> &'static [&'static str] {
    match sort {
        "kind" | "listKind" => &["kind", "listKind"],
        _ => &["plural", "singular", "shortNames"],
    }
}

/// Returns the reason and message of the first name conflict, if any.
fn conflict(definition: &Value, mut taken: Vec<Value>) -> Option<(&'static str, String)> {
    let group = definition["spec"]["group"].as_str().unwrap_or_default();
    taken.extend(KIND_TABLE.iter().filter(|row| row.group == group).map(|row| {
        json!({"plural": row.plural, "singular": row.singular, "shortNames": row.short_names, "kind": row.kind,
            "listKind": format!("{}List", row.kind)})
    }));
    let wanted = &definition["spec"]["names"];
    UNIQUE.iter().find_map(|(sort, reason)| {
        let others: Vec<String> = taken
            .iter()
            .flat_map(|other| conflicting_fields(sort).iter().flat_map(|sort| names(other, sort)))
            .collect();
        let name = names(wanted, sort).into_iter().find(|name| others.contains(name))?;
        Some((*reason, format!("{name:?} is already in use")))
    })
}
