//! The patches that `kubus apply` and `kubus edit` compute, applied by the apiserver: what comes out is what was wanted.

use kubus_cli::merge::{applied, three_way, two_way};
use kubus_proto::kinds::deployment::ROW;
use kubus_proto::merge_keys::{MergeType, Rule, of_kind};
use kubus_schema::patch::PatchKind;
use kubus_schema::{MergeRule, Schema, Shape, merge_rule};
use kubus_validation::strategy::{self, apply_patch};
use proptest::prelude::*;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// What somebody applies: of `modified` everything; of `current` what `original` did not say either.
fn wanted(kind: &MergeType, original: &Value, modified: &Value, current: &Value) -> Value {
    let empty = Map::new();
    let all = |value: &'_ Value| value.as_object().unwrap_or(&empty).clone();
    let (before, said, mut result) = (all(original), all(modified), all(current));
    result.retain(|name, _| said.contains_key(name) || !before.contains_key(name));
    for (name, new) in said {
        let nothing = Value::Null;
        let (first, old) = (before.get(&name).unwrap_or(&nothing), result.get(&name).cloned());
        let value = match (kind.rule(&name, new.is_object()), old) {
            (Rule::Map(inner), Some(old)) if old.is_object() => wanted(inner, first, &new, &old),
            (Rule::List { key, item, .. }, Some(old)) if old.is_array() => wanted_list(key, item, first, &new, &old),
            (Rule::Set, Some(old)) if old.is_array() => {
                let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
                let others = list(&old).into_iter().filter(|v| !list(first).contains(v) && !list(&new).contains(v));
                list(&new).into_iter().chain(others).collect()
            }
            _ => new,
        };
        result.insert(name, value);
    }
    Value::Object(result)
}

fn wanted_list(key: &str, kind: &MergeType, original: &Value, modified: &Value, current: &Value) -> Value {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let find = |all: &Value, one: &Value| list(all).into_iter().find(|item| item[key] == one[key]);
    let mut result: Vec<Value> = Vec::new();
    for new in list(modified) {
        result.push(match find(current, &new) {
            Some(old) => wanted(kind, &find(original, &new).unwrap_or_default(), &new, &old),
            None => new,
        });
    }
    let others = list(current).into_iter().filter(|old| find(original, old).is_none() && find(modified, old).is_none());
    result.extend(others);
    Value::Array(result)
}

/// The same for comparison: what has a name stands in the order of names, since where others' items stand is free.
fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), sorted(value))).collect(),
        Value::Array(items) => {
            let mut items: Vec<Value> = items.iter().map(sorted).collect();
            if items.iter().all(|item| item.get("name").is_some()) {
                items.sort_by_key(|item| item["name"].to_string());
            }
            Value::Array(items)
        }
        other => other.clone(),
    }
}

fn names() -> impl Strategy<Value = Vec<&'static str>> {
    prop::sample::subsequence(vec!["a", "b", "c"], 0..=3).prop_shuffle()
}

fn word() -> impl Strategy<Value = Value> {
    prop::sample::select(vec!["x", "y", "z"]).prop_map(|word| json!(word))
}

fn named(item: impl Strategy<Value = Value>) -> impl Strategy<Value = Vec<Value>> {
    (names(), prop::collection::vec(item, 3)).prop_map(|(names, bodies)| {
        let with_name = |(name, mut item): (&str, Value)| {
            item["name"] = json!(name);
            item
        };
        names.into_iter().zip(bodies).map(with_name).collect()
    })
}

fn some_deployment() -> impl Strategy<Value = Value> {
    let map = || prop::collection::btree_map(prop::sample::select(vec!["a", "b", "c"]), word(), 0..3);
    let env = named(word().prop_map(|value| json!({"value": value})));
    let container =
        (prop::option::of(word()), env, prop::collection::vec(word(), 0..3)).prop_map(|(image, env, command)| {
            let mut container = json!({"env": env, "command": command});
            if let Some(image) = image {
                container["image"] = image;
            }
            container
        });
    (prop::option::of(map()), named(container), map(), 0..3).prop_map(|(labels, containers, selector, replicas)| {
        let pod = json!({"containers": containers, "nodeSelector": selector});
        let mut object = json!({"metadata": {}, "spec": {"replicas": replicas, "template": {"spec": pod}}});
        if let Some(labels) = labels {
            object["metadata"]["labels"] = json!(labels);
        }
        object
    })
}

/// A Deployment whose variables and ports often share their merge key.
fn repeated_keys() -> impl Strategy<Value = Value> {
    let variable = (word(), word()).prop_map(|(name, value)| json!({"name": name, "value": value}));
    let port = (53..55, prop::sample::select(vec!["TCP", "UDP"]))
        .prop_map(|(port, protocol)| json!({"containerPort": port, "protocol": protocol}));
    (prop::collection::vec(variable, 0..4), prop::collection::vec(port, 0..4)).prop_map(|(env, ports)| {
        json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "env": env, "ports": ports}]}}}})
    })
}

fn patched(object: &Value, patch: &Value) -> Value {
    apply_patch(PatchKind::Strategic, &ROW, object, patch).unwrap_or_else(|error| panic!("{patch}: {error:?}"))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn what_is_applied_is_there_and_what_others_said_stays(
        original in some_deployment(), modified in some_deployment(), current in some_deployment(),
    ) {
        let patch = three_way(&ROW, &original, &modified, &current);
        let result = patched(&current, &patch);
        let wanted = wanted(of_kind("apps", "Deployment"), &original, &modified, &current);
        prop_assert_eq!(sorted(&result), sorted(&wanted), "{}", patch);
        // What the file says in an order is in that order.
        let names = |object: &Value| -> Vec<String> {
            let containers = object["spec"]["template"]["spec"]["containers"].as_array().cloned().unwrap_or_default();
            containers.iter().map(|container| container["name"].to_string()).collect()
        };
        let said = names(&modified);
        let order: Vec<String> = names(&result).into_iter().filter(|name| said.contains(name)).collect();
        prop_assert_eq!(order, said, "{}", patch);
        // Applied again, nothing is left to do.
        prop_assert_eq!(three_way(&ROW, &modified, &modified, &result), json!({}));
    }

    #[test]
    fn what_is_edited_is_there_and_nothing_else(original in some_deployment(), edited in some_deployment()) {
        let patch = two_way(&ROW, &original, &edited);
        prop_assert_eq!(patched(&original, &patch), edited, "{}", patch);
    }

    #[test]
    fn repeated_merge_keys_end_up_as_the_file_has_them(original in repeated_keys(), modified in repeated_keys()) {
        let patch = three_way(&ROW, &original, &modified, &original);
        prop_assert_eq!(&patched(&original, &patch), &modified, "{}", patch);
        prop_assert_eq!(applied(&ROW, &original, &patch).ok(), Some(modified), "{}", patch);
    }
}

/// Compares the client's rule with the server's for every field that can be reached from a type.
fn compare_rules(schema: &Schema, type_name: &'static str, client: &MergeType, seen: &mut BTreeSet<&'static str>) {
    if !seen.insert(type_name) {
        return;
    }
    for (field, shape) in &schema.types[type_name] {
        let server = merge_rule(type_name, field);
        let (inner, rule) = match (shape, client.rule(field, matches!(shape, Shape::Struct(_) | Shape::Map(_)))) {
            (Shape::List(item), Rule::List { key, item: inner, .. }) => {
                (Some((&**item, inner)), MergeRule { merge: true, replace: false, key: Some(key) })
            }
            (_, Rule::Set) => (None, MergeRule { merge: true, ..MergeRule::default() }),
            (_, Rule::Map(inner) | Rule::RetainedMap(inner)) => (Some((shape, inner)), MergeRule::default()),
            (Shape::Struct(_) | Shape::Map(_), _) => (None, MergeRule { replace: true, ..MergeRule::default() }),
            // A list or scalar is replaced with or without the marker.
            _ => (None, MergeRule { merge: server.merge && !matches!(shape, Shape::List(_)), ..server }),
        };
        assert_eq!(rule, server, "{type_name}.{field}");
        if let Some((Shape::Struct(name), inner)) = inner {
            compare_rules(schema, name, inner, seen);
        }
    }
}

#[test]
fn client_and_server_merge_every_field_of_every_kind_alike() {
    for row in kubus_proto::KIND_TABLE {
        let (schema, mut seen) = ((strategy::of(row).schema)(), BTreeSet::new());
        compare_rules(schema, schema.root, of_kind(row.group, row.kind), &mut seen);
        assert!(seen.contains("ObjectMeta"), "{}", row.kind);
    }
}

#[test]
fn apply_deletes_a_webhook_that_was_removed_from_the_file() {
    let row = &kubus_proto::kinds::validating_webhook_configuration::ROW;
    let with = |names: &[&str]| json!({"webhooks": names.iter().map(|name| json!({"name": name})).collect::<Value>()});
    let patch = three_way(row, &with(&["a", "b"]), &with(&["a"]), &with(&["a", "b", "other"]));
    assert_eq!(apply_patch(PatchKind::Strategic, row, &with(&["a", "b", "other"]), &patch), Ok(with(&["a", "other"])));
}
