//! Migration from client-side to server-side apply. The client-side manager's fields move to the server-side manager;
//! otherwise a field removed from the manifest would stay forever, owned by a manager that no longer applies.
//! <https://kubernetes.io/docs/reference/using-api/server-side-apply/#upgrading-from-client-side-apply-to-server-side-apply>

use super::last_applied::LAST_APPLIED;
use serde_json::{Map, Value, json};

/// Whether a manager of this operation owns the annotation of client-side apply.
pub fn is_annotation_owned(object: &Value, operation: &str) -> bool {
    entries(object).any(|entry| owns_annotation(entry, operation))
}

fn entries(object: &Value) -> impl Iterator<Item = &Value> {
    object["metadata"]["managedFields"].as_array().into_iter().flatten()
}

fn owns_annotation(entry: &Value, operation: &str) -> bool {
    let annotations = &entry["fieldsV1"]["f:metadata"]["f:annotations"];
    entry["operation"] == operation && !annotations[format!("f:{LAST_APPLIED}")].is_null()
}

fn is_of(entry: &Value, manager: &str, operation: &str) -> bool {
    let is_whole = entry["subresource"].as_str().is_none_or(str::is_empty);
    entry["manager"] == manager && entry["operation"] == operation && is_whole
}

/// The JSON patch that transfers the client-side apply managers' fields to `manager`; `None` if there are none.
pub fn patch(object: &Value, manager: &str) -> Option<Value> {
    let all: Vec<Value> = entries(object).cloned().collect();
    let before: Vec<&str> = all
        .iter()
        .filter(|entry| owns_annotation(entry, "Update"))
        .filter_map(|entry| entry["manager"].as_str())
        .collect();
    let (old, mut kept): (Vec<Value>, Vec<Value>) =
        all.iter().cloned().partition(|entry| before.iter().any(|manager| is_of(entry, manager, "Update")));
    if old.is_empty() {
        return None;
    }
    let at = kept.iter().position(|entry| is_of(entry, manager, "Apply")).unwrap_or_else(|| {
        let mut entry = old[0].clone();
        entry["manager"] = json!(manager);
        entry["operation"] = json!("Apply");
        kept.push(entry);
        kept.len() - 1
    });
    // Field paths of another API version are not comparable, so they are dropped.
    let version = kept[at]["apiVersion"].clone();
    let mut fields = kept[at]["fieldsV1"].as_object().cloned().unwrap_or_default();
    for entry in old.iter().filter(|entry| entry["apiVersion"] == version) {
        join(&mut fields, entry["fieldsV1"].as_object());
    }
    kept[at]["fieldsV1"] = Value::Object(fields);
    Some(json!([
        {"op": "replace", "path": "/metadata/managedFields", "value": kept},
        {"op": "replace", "path": "/metadata/resourceVersion", "value": object["metadata"]["resourceVersion"]},
    ]))
}

/// The union of two sets of fields.
fn join(fields: &mut Map<String, Value>, more: Option<&Map<String, Value>>) {
    for (key, value) in more.into_iter().flatten() {
        match fields.get_mut(key) {
            Some(Value::Object(inner)) => join(inner, value.as_object()),
            _ => {
                fields.insert(key.clone(), value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(manager: &str, operation: &str, fields: Value) -> Value {
        json!({"manager": manager, "operation": operation, "apiVersion": "v1", "fieldsV1": fields})
    }

    #[test]
    fn the_server_side_manager_gets_what_the_client_side_one_had() {
        let annotation = format!("f:{LAST_APPLIED}");
        let client_side = json!({"f:data": {"f:a": {}}, "f:metadata": {"f:annotations": {annotation.as_str(): {}}}});
        let object = |entries: Vec<Value>| json!({"metadata": {"resourceVersion": "7", "managedFields": entries}});
        let other = entry("someone", "Update", json!({"f:data": {"f:z": {}}}));
        let csa = entry("kubectl-client-side-apply", "Update", client_side.clone());
        let mut both = client_side.clone();
        both["f:data"]["f:b"] = json!({});
        for (entries, expected) in [
            (vec![other.clone()], None),
            (vec![csa.clone(), other.clone()], Some(vec![other.clone(), entry("kubectl", "Apply", client_side)])),
            (
                vec![entry("kubectl", "Apply", json!({"f:data": {"f:b": {}}})), csa, other.clone()],
                Some(vec![entry("kubectl", "Apply", both), other]),
            ),
        ] {
            let patch = patch(&object(entries), "kubectl");
            assert_eq!(patch.as_ref().map(|patch| patch[0]["value"].clone()), expected.map(|list| json!(list)));
            assert!(patch.is_none_or(|patch| patch[1]["value"] == "7"), "a change in between is noticed");
        }
    }
}
