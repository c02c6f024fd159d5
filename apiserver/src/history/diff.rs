//! Compares two versions of an object field by field, and takes such a change back out of a later version.

use kubus_api::schedule::SCHEDULED_SINCE;
use kubus_proto::history::FieldChange;
use kubus_proto::merge_keys::{self, MergeType, PLAIN, Rule};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub use kubus_api::recreate::remove;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Fields that change along with others and say nothing of their own.
const DERIVED: [&[&str]; 6] = [
    &["apiVersion"],
    &["metadata", "resourceVersion"],
    &["metadata", "generation"],
    &["metadata", "managedFields"],
    &["metadata", "annotations", LAST_APPLIED],
    &["metadata", "annotations", SCHEDULED_SINCE],
];
/// The fields of a Secret whose values are masked. Deployment tools copy the whole Secret into annotations.
const SECRET_FIELDS: [&str; 3] = ["data", "stringData", "metadata.annotations"];

/// How a field merges, which says what identifies the items of a list.
#[derive(Clone, Copy)]
struct Shape {
    fields: &'static MergeType,
    item_key: &'static str,
}

impl Shape {
    fn of(object: &Value) -> Self {
        let group = object["apiVersion"].as_str().and_then(|text| text.split_once('/')).map_or("", |(group, _)| group);
        Self { fields: merge_keys::of_kind(group, object["kind"].as_str().unwrap_or_default()), item_key: "name" }
    }

    fn field(self, name: &str) -> Self {
        match self.fields.rule(name, true) {
            Rule::List { key, item, .. } => Self { fields: item, item_key: key },
            Rule::Map(fields) | Rule::RetainedMap(fields) => Self { fields, item_key: "name" },
            Rule::Set | Rule::Atomic => Self { fields: &PLAIN, item_key: "name" },
        }
    }
}

/// The items of a list by their keys.
struct Items<'a> {
    order: Vec<String>,
    by_key: BTreeMap<String, &'a Value>,
}

impl<'a> Items<'a> {
    /// `None` unless `list` is absent, or every item has a key of its own.
    fn of(list: &'a Value, key: &str) -> Option<Self> {
        let items = if list.is_null() { &[] } else { list.as_array()?.as_slice() };
        let key_of = |item: &Value| match &item[key] {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            _ => None,
        };
        let order: Vec<String> = items.iter().map(key_of).collect::<Option<_>>()?;
        let by_key: BTreeMap<_, _> = order.iter().cloned().zip(items).collect();
        (by_key.len() == order.len()).then_some(Self { order, by_key })
    }

    /// Both lists, if their items have keys and were not reordered.
    fn pair(before: &'a Value, after: &'a Value, key: &str) -> Option<(Self, Self)> {
        let (before, after) = (Self::of(before, key)?, Self::of(after, key)?);
        let in_both = |key: &&String| before.has(key) && after.has(key);
        let is_in_order = before.order.iter().filter(in_both).eq(after.order.iter().filter(in_both));
        is_in_order.then_some((before, after))
    }

    fn has(&self, key: &str) -> bool {
        self.by_key.contains_key(key)
    }

    fn get(&self, key: &str) -> &'a Value {
        self.by_key.get(key).copied().unwrap_or(&Value::Null)
    }
}

/// The keys of two maps, if each value is a map or absent.
fn keys<'a>(before: &'a Value, after: &'a Value) -> Option<BTreeSet<&'a str>> {
    let both = [before, after];
    let keys = both.into_iter().filter_map(Value::as_object).flat_map(|map| map.keys().map(String::as_str));
    both.iter().all(|value| value.is_object() || value.is_null()).then(|| keys.collect())
}

/// The fields that differ, with the values of a Secret masked.
pub fn changes(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut found = Vec::new();
    compare(&essence(before), &essence(after), Shape::of(after), "", &mut found);
    if after["kind"] == "Secret" && after["apiVersion"] == "v1" {
        found.iter_mut().filter(|one| SECRET_FIELDS.iter().any(|field| one.path.starts_with(field))).for_each(mask);
    }
    found
}

/// Whether two versions differ in more than the status that `has_status` makes a subresource.
pub fn differs(before: &Value, after: &Value, has_status: bool) -> bool {
    let is_status = |path: &str| has_status && path.split(['.', '[']).next() == Some("status");
    changes(before, after).iter().any(|change| !is_status(&change.path))
}

fn essence(object: &Value) -> Value {
    let mut object = object.clone();
    DERIVED.iter().for_each(|path| remove(&mut object, path));
    object
}

/// Uses the masks of `kubus diff`.
fn mask(change: &mut FieldChange) {
    let is_replaced = !change.before.is_null() && !change.after.is_null();
    for (value, replaced) in [(&mut change.before, "*** (before)"), (&mut change.after, "*** (after)")] {
        if !value.is_null() {
            *value = json!(if is_replaced { replaced } else { "***" });
        }
    }
}

fn compare(before: &Value, after: &Value, shape: Shape, path: &str, found: &mut Vec<FieldChange>) {
    if before == after {
        return;
    }
    let whole = |path: &str, before: &Value, after: &Value| FieldChange {
        path: path.to_owned(),
        before: before.clone(),
        after: after.clone(),
    };
    let count = found.len();
    if let Some(keys) = keys(before, after) {
        for key in keys {
            compare(&before[key], &after[key], shape.field(key), &field_path(path, key), found);
        }
    } else if let Some((old, new)) = Items::pair(before, after, shape.item_key) {
        for key in new.order.iter().chain(old.order.iter().filter(|key| !new.has(key))) {
            let path = format!("{path}[{}={key}]", shape.item_key);
            if old.has(key) && new.has(key) {
                compare(old.get(key), new.get(key), shape, &path, found);
            } else {
                found.push(whole(&path, old.get(key), new.get(key)));
            }
        }
    } else if let (Some(old), Some(new)) = (before.as_array(), after.as_array())
        && old.len() == new.len()
        && old.iter().chain(new).all(Value::is_object)
    {
        for (index, (old, new)) in old.iter().zip(new).enumerate() {
            compare(old, new, shape, &format!("{path}[{index}]"), found);
        }
    }
    // A scalar, another list, or an empty map such as `emptyDir: {}`.
    if found.len() == count {
        found.push(whole(path, before, after));
    }
}

fn field_path(parent: &str, key: &str) -> String {
    let is_plain = !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    match (is_plain, parent) {
        (true, "") => key.to_owned(),
        (true, _) => format!("{parent}.{key}"),
        (false, _) => format!("{parent}[{}]", json!(key)),
    }
}

/// Reverts in `current` the fields that changed from `before` to `after`. Other fields keep their values.
pub fn revert(before: &Value, after: &Value, current: &Value) -> Value {
    revert_field(before, after, current, Shape::of(current))
}

fn revert_field(before: &Value, after: &Value, current: &Value, shape: Shape) -> Value {
    if before == after {
        return current.clone();
    }
    if current == after || current.is_null() {
        return before.clone();
    }
    if let (Some(keys), Some(fields)) = (keys(before, after), current.as_object()) {
        let mut fields = fields.clone();
        for key in keys.into_iter().filter(|key| before[*key] != after[*key]) {
            match revert_field(&before[key], &after[key], &current[key], shape.field(key)) {
                Value::Null => fields.remove(key),
                value => fields.insert(key.to_owned(), value),
            };
        }
        return Value::Object(fields);
    }
    let lists = Items::pair(before, after, shape.item_key).zip(Items::of(current, shape.item_key));
    let Some(((old, new), now)) = lists else { return before.clone() };
    let kept = now.order.iter().filter(|key| old.has(key) || !new.has(key));
    let mut items: Vec<Value> = kept.map(|key| revert_field(old.get(key), new.get(key), now.get(key), shape)).collect();
    for (index, key) in old.order.iter().enumerate().filter(|(_, key)| !new.has(key) && !now.has(key)) {
        items.insert(index.min(items.len()), old.get(key).clone());
    }
    Value::Array(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(before: &Value, after: &Value) -> Vec<String> {
        changes(before, after).iter().map(|one| format!("{}: {} > {}", one.path, one.before, one.after)).collect()
    }

    fn pod(version: &str, spec: Value) -> Value {
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "resourceVersion": version}, "spec": spec})
    }

    #[test]
    fn list_items_are_named_by_key_or_position() {
        let before = json!({"containers": [{"name": "web", "image": "a", "args": ["x"], "ports": [{"containerPort": 80}]},
            {"name": "old"}], "tolerations": [{"key": "k"}], "initContainers": [{"name": "a"}, {"name": "b"}]});
        let after = json!({"containers": [{"name": "web", "image": "b", "args": ["y"], "ports": [{"containerPort": 81}]}],
            "tolerations": [{"key": "l"}], "initContainers": [{"name": "b"}, {"name": "a"}],
            "nodeSelector": {"a.io/b": "c"}, "securityContext": {}});
        let expected = [
            r#"spec.containers[name=web].args: ["x"] > ["y"]"#,
            r#"spec.containers[name=web].image: "a" > "b""#,
            r#"spec.containers[name=web].ports[containerPort=81]: null > {"containerPort":81}"#,
            r#"spec.containers[name=web].ports[containerPort=80]: {"containerPort":80} > null"#,
            r#"spec.containers[name=old]: {"name":"old"} > null"#,
            r#"spec.initContainers[0].name: "a" > "b""#,
            r#"spec.initContainers[1].name: "b" > "a""#,
            r#"spec.nodeSelector["a.io/b"]: null > "c""#,
            "spec.securityContext: null > {}",
            r#"spec.tolerations[0].key: "k" > "l""#,
        ];
        assert_eq!(lines(&pod("1", before), &pod("2", after)), expected);
    }

    #[test]
    fn a_secret_shows_which_keys_changed_and_no_value() {
        let secret = |data: Value, annotations: Value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "annotations": annotations}, "data": data});
        let before = secret(json!({"same": "a", "other": "b", "gone": "c"}), json!({LAST_APPLIED: "b"}));
        let after = secret(json!({"same": "a", "other": "x", "tls.key": "d"}), json!({LAST_APPLIED: "x", "copy": "x"}));
        let expected = [
            r#"data.gone: "***" > null"#,
            r#"data.other: "*** (before)" > "*** (after)""#,
            r#"data["tls.key"]: null > "***""#,
            r#"metadata.annotations.copy: null > "***""#,
        ];
        assert_eq!(lines(&before, &after), expected);
    }

    #[test]
    fn a_revert_keeps_what_others_changed_since() {
        let container = |name: &str, image: &str| json!({"name": name, "image": image});
        let before = json!({"containers": [container("gone", "g"), container("web", "1")], "priority": 1});
        let after =
            json!({"containers": [container("web", "2"), container("new", "n")], "priority": 1, "hostname": "h"});
        let current = json!({"containers": [container("web", "2"), container("new", "m"), container("sidecar", "s")],
            "priority": 2, "hostname": "h", "nodeName": "n1"});
        let expected = json!({"containers": [container("gone", "g"), container("web", "1"), container("sidecar", "s")],
            "priority": 2, "nodeName": "n1"});
        assert_eq!(revert(&pod("1", before), &pod("2", after), &pod("3", current))["spec"], expected);
    }
}
