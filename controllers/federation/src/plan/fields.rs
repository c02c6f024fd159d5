//! Compares a copy with what the hub wrote, using the member's `managedFields` to tell who changed a field.

use crate::api::REPLACED;
use crate::body::{Drift, digest};
use crate::objects::Object;
use crate::views::Manager;
use kubus_proto::json::entries;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The field managers of tools for people. Every other manager counts as a controller.
const EDITORS: [&str; 9] = ["kubectl", "kubus", "oc", "helm", "k9s", "curl", "Mozilla", "Terraform", "unknown"];

fn is_editor(entry: &Manager) -> bool {
    entry.manager.is_empty() || entry.manager.starts_with("kubectl-") || EDITORS.contains(&entry.manager.as_str())
}

fn with_metadata(live: &Object) -> Value {
    let mut json = live.json.clone();
    json["metadata"] = json!({"labels": live.meta.labels, "annotations": live.meta.annotations});
    if live.kind.has_replicas() {
        json["spec"].as_object_mut().map(|spec| spec.remove("replicas"));
    }
    json
}

/// Decides from a field's name and the hub's value whether the member's other value stays.
type Overwrite<'a> = &'a mut dyn FnMut(&str, &Value) -> bool;

/// Adds what the member's controllers have set, and anyone's additional labels and annotations. A controller's value
/// replaces the hub's unless the hub has changed that field since. `is_unchanged` means that it has changed none.
/// Returns the new value of the annotation [`REPLACED`].
pub fn retain(wanted: &mut Value, live: &Object, is_unchanged: bool) -> Option<String> {
    let json = with_metadata(live);
    let mut replaced = BTreeSet::new();
    let mut overwrite = |name: &str, value: &Value| {
        let id = digest(&format!("{} {name} {value}", live.meta.uid));
        let stays = is_unchanged || live.annotation(REPLACED).is_some_and(|earlier| earlier.contains(&id));
        replaced.extend(stays.then_some(id));
        stays
    };
    for entry in &live.meta.managed_fields {
        if is_editor(entry) {
            graft(&mut wanted["metadata"], &json["metadata"], &entry.fields_v1["f:metadata"], &mut |_, _| false);
        } else {
            graft(wanted, &json, &entry.fields_v1, &mut overwrite);
        }
    }
    (!replaced.is_empty()).then(|| Vec::from_iter(replaced).join(","))
}

/// Gives the fields that the member's controllers have set in a copy's `body` the values of `source`, or none.
pub fn revert_controllers(body: &mut Value, live: &Object, source: &Value) {
    for entry in live.meta.managed_fields.iter().filter(|entry| !is_editor(entry)) {
        prune(body, &entry.fields_v1);
        graft(body, source, &entry.fields_v1, &mut |_, _| false);
    }
}

/// Removes the fields in the `owned` set.
fn prune(target: &mut Value, owned: &Value) {
    for (step, inner) in entries(owned) {
        let is_leaf = entries(inner).next().is_none();
        match (step.split_once(':'), &mut *target) {
            (Some(("f", name)), Value::Object(fields)) if is_leaf => _ = fields.remove(name),
            (Some(("f", name)), Value::Object(fields)) => {
                fields.get_mut(name).into_iter().for_each(|field| prune(field, inner))
            }
            (Some(("k" | "v", id)), Value::Array(items)) => {
                let Ok(id) = serde_json::from_str::<Value>(id) else { continue };
                match items.iter().position(|item| difference(&id, item).is_none()) {
                    Some(position) if is_leaf || inner.get(".").is_some() => _ = items.remove(position),
                    Some(position) => prune(&mut items[position], inner),
                    None => {}
                }
            }
            _ => {}
        }
    }
}

/// The path of a field in which two bodies differ. It has no values, since every user may read a member's status.
pub fn first_difference(wanted: &Value, actual: &Value) -> String {
    let either = |wanted, actual| difference(wanted, actual).or_else(|| difference(actual, wanted));
    // An upgrade of a chart also changes labels, which say less.
    let in_spec = either(&wanted["spec"], &actual["spec"]).map(|path| format!(".spec{path}"));
    in_spec.or_else(|| either(wanted, actual)).unwrap_or_else(|| "its content".to_owned())
}

pub fn drift(wanted: &Value, live: &Object) -> Drift {
    let json = with_metadata(live);
    let mut expected = wanted.clone();
    retain(&mut expected, live, true);
    let mut edited = expected.clone();
    for entry in live.meta.managed_fields.iter().filter(|entry| is_editor(entry)) {
        graft(&mut edited, &json, &entry.fields_v1, &mut |_, _| false);
    }
    match difference(&expected, &json).or_else(|| difference(&edited, &expected)) {
        Some(path) => Drift::Edited(path),
        None => difference(wanted, &json).map_or(Drift::None, Drift::Retained),
    }
}

/// Copies the fields in the `owned` set from `live` to `target`.
fn graft(target: &mut Value, live: &Value, owned: &Value, overwrite: Overwrite<'_>) {
    for (step, inner) in entries(owned) {
        let is_leaf = entries(inner).next().is_none();
        // "." means that the manager added the item or map itself, and not just a field of it.
        let is_added = is_leaf || inner.get(".").is_some();
        match (step.split_once(':'), &mut *target) {
            (Some(("f", name)), Value::Object(fields)) => {
                let Some(value) = live.get(name) else { continue };
                match fields.get_mut(name) {
                    Some(field) if !is_leaf => graft(field, value, inner, overwrite),
                    Some(field) if *field != *value && overwrite(name, field) => field.clone_from(value),
                    Some(_) => {}
                    None if is_leaf => _ = fields.insert(name.to_owned(), value.clone()),
                    None => {
                        let mut field = if value.is_array() { json!([]) } else { json!({}) };
                        graft(&mut field, value, inner, overwrite);
                        fields.extend((!is_empty(&field)).then(|| (name.to_owned(), field)));
                    }
                }
            }
            (Some(("k" | "v", id)), Value::Array(items)) => {
                let Ok(id) = serde_json::from_str::<Value>(id) else { continue };
                let has_id = |item: &Value| difference(&id, item).is_none();
                let live_items = live.as_array().map_or(&[][..], Vec::as_slice);
                let Some(position) = live_items.iter().position(has_id) else { continue };
                match items.iter_mut().find(|item| has_id(item)) {
                    Some(item) => graft(item, &live_items[position], inner, overwrite),
                    None if is_added => items.insert(position.min(items.len()), live_items[position].clone()),
                    None => {}
                }
            }
            _ => {}
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        other => other.is_null(),
    }
}

/// The path of a value in `wanted` that `actual` lacks. `actual` may have more fields, and more items between the others.
fn difference(wanted: &Value, actual: &Value) -> Option<String> {
    match (wanted, actual) {
        (_, Value::Null) if is_empty(wanted) => None,
        (Value::Object(fields), Value::Object(_)) => {
            fields.iter().find_map(|(name, field)| Some(format!(".{name}{}", difference(field, &actual[name])?)))
        }
        (Value::Array(items), Value::Array(actual_items)) => {
            let mut rest = actual_items.iter();
            let index = items.iter().position(|item| !rest.any(|other| difference(item, other).is_none()))?;
            Some(format!("[{index}]{}", difference(&items[index], &actual[index]).unwrap_or_default()))
        }
        _ => (wanted != actual).then(String::new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::HUB_LABEL;
    use crate::kinds::Kind;

    fn pod(containers: Value) -> Value {
        json!({"metadata": {"labels": {HUB_LABEL: "id"}}, "spec": {"containers": containers}})
    }

    fn live(containers: Value, manager: &str, owned: Value) -> Object {
        let mut json = pod(containers);
        json["metadata"]["managedFields"] =
            json!([{"manager": manager, "fieldsV1": {"f:spec": {"f:containers": owned}}}]);
        Object::new(Kind::Pod, json)
    }

    #[test]
    fn changed_field_is_drift_unless_a_controller_owns_it() {
        let wanted = pod(json!([{"name": "web", "image": "v1"}]));
        let changed = |manager| {
            live(json!([{"name": "web", "image": "v2"}]), manager, json!({r#"k:{"name":"web"}"#: {"f:image": {}}}))
        };
        let path = ".spec.containers[0].image".to_owned();
        assert_eq!(drift(&wanted, &changed("kubectl-set")), Drift::Edited(path.clone()));
        assert_eq!(drift(&wanted, &changed("image-updater")), Drift::Retained(path));
        let mut update = pod(json!([{"name": "web", "image": "v3"}]));
        retain(&mut update, &changed("image-updater"), false);
        assert_eq!(update["spec"]["containers"][0]["image"], "v3");
    }

    #[test]
    fn added_item_is_kept_only_for_a_controller() {
        let wanted = pod(json!([{"name": "web"}]));
        for (manager, is_kept) in [("mesh", true), ("kubus", false)] {
            let owned = json!({r#"k:{"name":"proxy"}"#: {".": {}, "f:name": {}}});
            let live = live(json!([{"name": "proxy"}, {"name": "web"}]), manager, owned);
            assert_eq!(drift(&wanted, &live) == Drift::None, is_kept, "{manager}");
            let mut update = wanted.clone();
            retain(&mut update, &live, false);
            assert_eq!(update["spec"] == live.json["spec"], is_kept, "{manager}");
        }
    }
}
