//! Random patches against a naive reference implementation of each patch type's specification.

use kubus_proto::kinds::deployment;
use kubus_proto::merge_keys::{MergeType, Rule, of_kind};
use kubus_schema::patch::PatchKind;
use kubus_validation::strategy::apply_patch;
use proptest::prelude::*;
use serde_json::{Map, Value, json};

type Fields = Map<String, Value>;

fn fields(value: &Value) -> Fields {
    value.as_object().cloned().unwrap_or_default()
}

fn items(value: Option<&Value>) -> Vec<Value> {
    value.and_then(Value::as_array).cloned().unwrap_or_default()
}

/// RFC 7396, section 2.
fn merge_patch(target: &Value, patch: &Value) -> Value {
    let Value::Object(patch) = patch else { return patch.clone() };
    let mut result = fields(target);
    for (name, value) in patch {
        if value.is_null() {
            result.remove(name);
        } else {
            let old = result.get(name).cloned().unwrap_or_default();
            result.insert(name.clone(), merge_patch(&old, value));
        }
    }
    Value::Object(result)
}

/// RFC 6902, section 4, one operation; none where it fails. As in Kubernetes, a missing member can be replaced or copied.
fn operate(document: &Value, operation: &Value) -> Option<Value> {
    let path = |name: &str| -> Option<Vec<String>> {
        let text = operation[name].as_str()?;
        let steps = text.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~"));
        Some(steps.collect())
    };
    let (to, value) = (path("path")?, operation.get("value").cloned());
    match operation["op"].as_str()? {
        "add" => add(document, &to, value?),
        "remove" => remove(document, &to).map(|(rest, _)| rest),
        "replace" if find(document, &to).is_some() => put(document, &to, value?),
        "replace" => found_or_absent(document, &to).and(add(document, &to, value?)),
        "test" => (found_or_absent(document, &to)? == value?).then(|| document.clone()),
        "copy" => add(document, &to, found_or_absent(document, &path("from")?)?),
        "move" => {
            // Kubernetes does not refuse a source that is a prefix of the target.
            let (rest, moved) = remove(document, &path("from")?)?;
            add(&rest, &to, moved)
        }
        _ => None,
    }
}

/// An index. Unlike in RFC 6901, it may have leading zeros.
fn index(step: &str) -> Option<usize> {
    step.parse().ok()
}

fn find(document: &Value, path: &[String]) -> Option<Value> {
    let Some((first, rest)) = path.split_first() else { return Some(document.clone()) };
    match document {
        Value::Object(fields) => find(fields.get(first)?, rest),
        Value::Array(items) => find(items.get(index(first)?)?, rest),
        _ => None,
    }
}

/// What a test compares: beyond the document's own rules, a field that is not there equals null, as in Kubernetes.
fn found_or_absent(document: &Value, path: &[String]) -> Option<Value> {
    find(document, path).or_else(|| find(document, path.split_last()?.1)?.is_object().then_some(Value::Null))
}

/// The document with another value at a place that is there.
fn put(document: &Value, path: &[String], value: Value) -> Option<Value> {
    let Some((first, rest)) = path.split_first() else { return Some(value) };
    let mut document = document.clone();
    match &mut document {
        Value::Object(fields) => {
            let inner = put(fields.get(first)?, rest, value)?;
            fields.insert(first.clone(), inner);
        }
        Value::Array(items) => {
            let at = index(first)?;
            items[at] = put(items.get(at)?, rest, value)?;
        }
        _ => return None,
    }
    Some(document)
}

fn add(document: &Value, path: &[String], value: Value) -> Option<Value> {
    let Some((last, parent)) = path.split_last() else { return Some(value) };
    let mut holder = find(document, parent)?;
    match &mut holder {
        Value::Object(fields) => drop(fields.insert(last.clone(), value)),
        Value::Array(items) => {
            let at = if last == "-" { items.len() } else { index(last)? };
            if at > items.len() {
                return None;
            }
            items.insert(at, value);
        }
        _ => return None,
    }
    put(document, parent, holder)
}

fn remove(document: &Value, path: &[String]) -> Option<(Value, Value)> {
    let removed = find(document, path)?;
    let (last, parent) = path.split_last()?;
    let mut holder = find(document, parent)?;
    match &mut holder {
        Value::Object(fields) => drop(fields.remove(last)?),
        Value::Array(items) => drop(items.remove(index(last)?)),
        _ => return None,
    }
    Some((put(document, parent, holder)?, removed))
}

/// A strategic merge patch on a map: directives first, then field by field.
fn strategic(kind: &MergeType, original: &Value, patch: &Value) -> Value {
    let (mut result, patch) = (fields(original), fields(patch));
    let directive = |prefix: &str, name: &str| patch.get(&format!("{prefix}/{name}")).map(|list| items(Some(list)));
    match patch.get("$patch").and_then(Value::as_str) {
        Some("replace") => return Value::Object(plain_fields(&patch)),
        Some("delete") => return json!({}),
        _ => {}
    }
    if let Some(kept) = patch.get("$retainKeys") {
        result.retain(|name, _| items(Some(kept)).contains(&json!(name)));
    }
    let mut names: Vec<String> = plain_fields(&patch).into_iter().map(|(name, _)| name).collect();
    names.extend(patch.iter().filter(|(_, value)| value.is_null()).map(|(name, _)| name.clone()));
    names.extend(patch.keys().filter_map(|name| name.split_once('/')).map(|(_, name)| name.to_owned()));
    names.sort();
    names.dedup();
    for name in names {
        let (old, new) = (result.get(&name).cloned(), patch.get(&name));
        let order = directive("$setElementOrder", &name);
        let gone = directive("$deleteFromPrimitiveList", &name).unwrap_or_default();
        let is_map = new.is_some_and(Value::is_object);
        let merged = match (kind.rule(&name, is_map), old, new) {
            (_, _, Some(Value::Null)) => None,
            (Rule::Map(inner) | Rule::RetainedMap(inner), Some(old), Some(new)) if old.is_object() => {
                Some(strategic(inner, &old, new))
            }
            (Rule::List { key, item, .. }, old, new) if old.is_some() || new.is_some() => {
                Some(Value::Array(merged_list(Some((key, item)), &items(old.as_ref()), &items(new), order, &[])))
            }
            (Rule::Set, old, new) if old.is_some() || new.is_some() => {
                Some(Value::Array(merged_list(None, &items(old.as_ref()), &items(new), order, &gone)))
            }
            (_, old, new) => new.map(plain).or(old),
        };
        match merged {
            Some(merged) => result.insert(name, merged),
            None => result.remove(&name),
        };
    }
    Value::Object(result)
}

/// A list that is merged item by item. Those that the patch names stand in its order; the others keep their place among
/// them as well as can be.
fn merged_list(
    keyed: Option<(&str, &MergeType)>,
    old: &[Value],
    new: &[Value],
    order: Option<Vec<Value>>,
    gone: &[Value],
) -> Vec<Value> {
    let name = |item: &Value| keyed.map_or(item.clone(), |(key, _)| item[key].clone());
    let place = |list: &[Value], item: &Value| list.iter().position(|other| name(other) == name(item));
    let directive = |item: &Value| item.get("$patch").and_then(Value::as_str).map(str::to_owned);
    if new.iter().any(|item| directive(item).as_deref() == Some("replace")) {
        return new.iter().filter(|item| directive(item).is_none()).map(plain).collect();
    }
    let mut all: Vec<Value> = old.iter().filter(|item| !gone.contains(item)).cloned().collect();
    for item in new {
        match (directive(item).as_deref(), place(&all, item)) {
            (Some("delete"), at) => drop(at.map(|at| all.remove(at))),
            (_, None) => all.push(plain(item)),
            (_, Some(at)) => {
                if let Some((_, kind)) = keyed {
                    all[at] = strategic(kind, &all[at], item);
                }
            }
        }
    }
    let order = order.unwrap_or_else(|| new.iter().filter(|item| directive(item).is_none()).cloned().collect());
    let (mut named, mut others): (Vec<Value>, Vec<Value>) =
        all.into_iter().partition(|item| place(&order, item).is_some());
    named.sort_by_key(|item| place(&order, item));
    others.sort_by_key(|item| place(old, item));
    let mut result = Vec::new();
    while !named.is_empty() || !others.is_empty() {
        let before = match (named.first(), others.first()) {
            (Some(named), Some(other)) => place(old, named).is_some_and(|at| place(old, other).is_some_and(|o| o < at)),
            (named, _) => named.is_none(),
        };
        result.push(if before { others.remove(0) } else { named.remove(0) });
    }
    result
}

/// A value that nothing is merged with, without directives and nulls. Items that are directives are none.
fn plain(value: &Value) -> Value {
    match value {
        Value::Object(fields) => Value::Object(plain_fields(fields)),
        Value::Array(items) => items.iter().filter(|item| item.get("$patch").is_none()).map(plain).collect(),
        other => other.clone(),
    }
}

fn plain_fields(map: &Fields) -> Fields {
    let said = map.iter().filter(|(name, value)| !name.starts_with('$') && !value.is_null());
    said.map(|(name, value)| (name.clone(), plain(value))).collect()
}

/// Some of few names, in any order.
fn names() -> impl Strategy<Value = Vec<&'static str>> {
    prop::sample::subsequence(vec!["a", "b", "c", "d"], 0..=4).prop_shuffle()
}

fn word() -> impl Strategy<Value = Value> {
    prop::sample::select(vec!["x", "y", "z"]).prop_map(|word| json!(word))
}

/// One item for each of some names.
fn named(item: impl Strategy<Value = Value>) -> impl Strategy<Value = Vec<Value>> {
    (names(), prop::collection::vec(item, 4)).prop_map(|(names, bodies)| {
        let with_name = |(name, mut item): (&str, Value)| {
            item["name"] = json!(name);
            item
        };
        names.into_iter().zip(bodies).map(with_name).collect()
    })
}

fn some_deployment() -> impl Strategy<Value = Value> {
    let map = || prop::collection::btree_map(prop::sample::select(vec!["a", "b", "c"]), word(), 0..3);
    let container =
        (word(), named(word().prop_map(|value| json!({"value": value}))), prop::collection::vec(word(), 0..3))
            .prop_map(|(image, env, command)| json!({"image": image, "env": env, "command": command}));
    let volume =
        prop_oneof![Just(json!({"emptyDir": {}})), word().prop_map(|path| json!({"hostPath": {"path": path}}))];
    let strategy = prop_oneof![
        Just(json!({"type": "Recreate"})),
        word().prop_map(|surge| json!({"rollingUpdate": {"maxSurge": surge}}))
    ];
    (map(), names(), named(container), named(volume), map(), strategy).prop_map(
        |(labels, finalizers, containers, volumes, selector, strategy)| {
            let pod = json!({"containers": containers, "volumes": volumes, "nodeSelector": selector});
            json!({"metadata": {"labels": labels, "finalizers": finalizers},
                "spec": {"strategy": strategy, "template": {"spec": pod}}})
        },
    )
}

/// Random choices, one after the other and then again.
struct Choices(std::iter::Cycle<std::vec::IntoIter<u8>>);

impl Choices {
    /// One in so many.
    fn one_in(&mut self, count: u8) -> bool {
        self.among(count) == 0
    }

    fn among(&mut self, count: u8) -> u8 {
        self.0.next().unwrap_or_default() % count
    }
}

/// A patch out of an object: some of it is left out or taken away, and lists and maps get directives.
fn patch_of(kind: &MergeType, object: &Value, choices: &mut Choices) -> Value {
    let mut patch = Map::new();
    let what = choices.among(12);
    for (name, value) in fields(object) {
        let chosen = choices.among(8);
        if chosen == 0 {
            continue;
        }
        if chosen == 1 {
            patch.insert(name, Value::Null);
            continue;
        }
        match (kind.rule(&name, value.is_object()), &value) {
            (Rule::Map(inner) | Rule::RetainedMap(inner), Value::Object(_)) => {
                let inner = patch_of(inner, &value, choices);
                patch.insert(name, inner);
            }
            (Rule::List { key, item, .. }, Value::Array(list)) => {
                let mut order = Vec::new();
                let mut said = Vec::new();
                for member in list {
                    if choices.one_in(5) {
                        said.push(json!({key: member[key], "$patch": "delete"}));
                        continue;
                    }
                    let mut inner = patch_of(item, member, choices);
                    if inner.get("$patch").is_some() {
                        inner = json!({});
                    }
                    inner[key] = member[key].clone();
                    if let Some(kept) = inner.get_mut("$retainKeys").and_then(Value::as_array_mut) {
                        kept.push(json!(key));
                    }
                    order.push(json!({key: member[key]}));
                    said.push(inner);
                }
                match choices.among(4) {
                    0 => said.push(json!({"$patch": "replace"})),
                    1 | 2 => drop(patch.insert(format!("$setElementOrder/{name}"), json!(order))),
                    _ => {}
                }
                patch.insert(name, json!(said));
            }
            (Rule::Set, Value::Array(list)) => {
                let (gone, said): (Vec<&Value>, Vec<&Value>) = list.iter().partition(|_| choices.one_in(3));
                patch.insert(format!("$deleteFromPrimitiveList/{name}"), json!(gone));
                if choices.one_in(2) {
                    patch.insert(format!("$setElementOrder/{name}"), json!(said));
                }
                patch.insert(name, json!(said));
            }
            _ => drop(patch.insert(name, value)),
        }
    }
    match what {
        0 => drop(patch.insert("$patch".to_owned(), json!("replace"))),
        1 => drop(patch.insert("$patch".to_owned(), json!("delete"))),
        2 => {
            let kept: Vec<String> = plain_fields(&patch).into_iter().map(|(name, _)| name).collect();
            // What is taken away by name must not stand beside the names that stay.
            patch.retain(|_, value| !value.is_null());
            patch.insert("$retainKeys".to_owned(), json!(kept));
        }
        _ => {}
    }
    Value::Object(patch)
}

/// A pointer that often leads somewhere.
fn pointer() -> impl Strategy<Value = String> {
    let step = prop::sample::select(vec!["a", "b", "c~0d", "e~1f", "0", "1", "2", "-", "01", ""]);
    prop::collection::vec(step, 0..4).prop_map(|steps| steps.iter().map(|step| format!("/{step}")).collect())
}

fn some_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), word(), (0..3).prop_map(|number| json!(number))];
    leaf.prop_recursive(4, 24, 4, |inner| {
        let name = prop::sample::select(vec!["a", "b", "c~d", "e/f", "0", ""]);
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::Array),
            prop::collection::btree_map(name, inner, 0..4).prop_map(|map| json!(map)),
        ]
    })
}

fn some_operation() -> impl Strategy<Value = Value> {
    let kind = prop::sample::select(vec!["add", "remove", "replace", "test", "copy", "move"]);
    (kind, pointer(), pointer(), some_value()).prop_map(|(kind, path, from, value)| match kind {
        "remove" => json!({"op": kind, "path": path}),
        "copy" | "move" => json!({"op": kind, "path": path, "from": from}),
        _ => json!({"op": kind, "path": path, "value": value}),
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn json_patches_agree(object in some_value(), patch in prop::collection::vec(some_operation(), 1..4)) {
        let expected = patch.iter().try_fold(object.clone(), |object, operation| operate(&object, operation));
        let got = apply_patch(PatchKind::Json, &deployment::ROW, &object, &json!(patch));
        prop_assert_eq!(got.ok(), expected, "{} on {}", json!(patch), object);
    }

    #[test]
    fn merge_patches_agree(
        object in some_value(),
        patch in prop::collection::btree_map(prop::sample::select(vec!["a", "b", "0"]), some_value(), 0..4),
    ) {
        let patch = json!(patch);
        let got = apply_patch(PatchKind::Merge, &deployment::ROW, &object, &patch);
        prop_assert_eq!(got, Ok(merge_patch(&object, &patch)));
    }

    #[test]
    fn strategic_merge_patches_agree(
        object in some_deployment(),
        other in some_deployment(),
        choices in prop::collection::vec(any::<u8>(), 1..200),
    ) {
        let kind = of_kind("apps", "Deployment");
        let patch = patch_of(kind, &other, &mut Choices(choices.into_iter().cycle()));
        let got = apply_patch(PatchKind::Strategic, &deployment::ROW, &object, &patch);
        prop_assert_eq!(got, Ok(strategic(kind, &object, &patch)), "{} on {}", patch, object);
    }
}
