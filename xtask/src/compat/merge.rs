//! Merges rustdoc's JSON of several crates into that of one crate, with a module for each.
//!
//! cargo-semver-checks does not follow re-exports into other crates and ignores hidden items. Both are how a moved item
//! keeps its released path, so it would report that item as removed, and then miss changes to it.

use serde_json::{Map, Value, json};
use std::collections::HashMap;

/// The fields that hold an item's ID, or a list of them.
const ID_FIELDS: [&str; 7] = ["id", "items", "fields", "tuple", "variants", "impls", "implementations"];
/// Each crate numbers its items from 0 and gets a range of this size. The first range holds only the new root.
const IDS_PER_CRATE: u64 = 10_000_000;

/// One crate that contains `crates`. Only modules named `internal` stay hidden.
pub fn merge(crates: Vec<Value>) -> Value {
    let first_ids = || (1..).map(|number| number * IDS_PER_CRATE);
    let name = |summary: &Value| format!("{} {}", summary["kind"], summary["path"]);
    let mut defined = HashMap::new();
    for (one, first) in crates.iter().zip(first_ids()) {
        let own = entries(&one["paths"]).filter(|(_, summary)| summary["crate_id"] == 0);
        defined.extend(own.map(|(id, summary)| (name(summary), first + id)));
    }

    let (mut index, mut paths, mut roots, mut merged) = (Map::new(), Map::new(), Vec::new(), Value::Null);
    for (mut one, first) in crates.into_iter().zip(first_ids()) {
        let foreign = entries(&one["paths"]).filter(|(_, summary)| summary["crate_id"] != 0);
        let siblings: HashMap<u64, u64> =
            foreign.filter_map(|(id, summary)| Some((id, *defined.get(&name(summary))?))).collect();
        let new_id = |id: u64| siblings.get(&id).copied().unwrap_or(first + id);
        for (id, summary) in entries(&one["paths"]).filter(|(id, _)| !siblings.contains_key(id)) {
            paths.insert(new_id(id).to_string(), summary.clone());
        }
        let items = one["index"].as_object_mut().map(std::mem::take).into_iter().flat_map(Map::into_values);
        // Blanket implementations are most of the bytes, and no lint reads them.
        for mut item in items.filter(|item| item["inner"]["impl"]["blanket_impl"].is_null()) {
            if item["id"].as_u64().is_some_and(|id| !siblings.contains_key(&id)) {
                renumber(&mut item, false, &new_id);
                reveal(&mut item);
                index.insert(item["id"].to_string(), item);
            }
        }
        roots.extend(one["root"].as_u64().map(new_id));
        merged = one;
    }
    drop_dangling_implementations(&mut index);

    let mut root = roots.first().and_then(|id| index.get(&id.to_string())).cloned().unwrap_or_default();
    (root["id"], root["name"]) = (json!(0), json!("workspace"));
    root["inner"] = json!({"module": {"is_crate": true, "is_stripped": false, "items": roots}});
    index.insert("0".to_owned(), root);
    paths.insert("0".to_owned(), json!({"crate_id": 0, "kind": "module", "path": ["workspace"]}));
    (merged["root"], merged["index"], merged["paths"]) = (json!(0), index.into(), paths.into());
    merged
}

fn entries(by_id: &Value) -> impl Iterator<Item = (u64, &Value)> {
    by_id.as_object().into_iter().flatten().filter_map(|(id, entry)| Some((id.parse().ok()?, entry)))
}

fn renumber(value: &mut Value, is_id: bool, new_id: &dyn Fn(u64) -> u64) {
    match value {
        Value::Number(id) if is_id => *value = json!(id.as_u64().map(new_id)),
        Value::Array(items) => items.iter_mut().for_each(|item| renumber(item, is_id, new_id)),
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(name, field)| renumber(field, ID_FIELDS.contains(&name.as_str()), new_id));
        }
        _ => {}
    }
}

/// Makes an item part of the API, as a member of a module.
fn reveal(item: &mut Value) {
    item["links"] = json!({});
    if let Some(is_crate) = item.pointer_mut("/inner/module/is_crate") {
        *is_crate = json!(false);
    }
    if item["name"] != "internal"
        && let Some(attributes) = item["attrs"].as_array_mut()
    {
        attributes.retain(|attribute| attribute["other"] != "#[doc(hidden)]");
    }
}

fn drop_dangling_implementations(index: &mut Map<String, Value>) {
    let known: std::collections::HashSet<u64> = index.values().filter_map(|item| item["id"].as_u64()).collect();
    let kinds =
        index.values_mut().filter_map(|item| item["inner"].as_object_mut()?.values_mut().next()?.as_object_mut());
    for (_, list) in kinds.flatten().filter(|(name, _)| matches!(name.as_str(), "impls" | "implementations")) {
        list.as_array_mut()
            .into_iter()
            .for_each(|ids| ids.retain(|id| id.as_u64().is_some_and(|id| known.contains(&id))));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_re_export_of_another_crates_item_points_to_that_item() {
        let hidden = json!([{"other": "#[doc(hidden)]"}]);
        let module = |id: u64, name: &str, items: &[u64]| json!({"id": id, "name": name, "attrs": hidden, "inner": {"module": {"items": items}}});
        let summary = |crate_id: u64| json!({"crate_id": crate_id, "kind": "struct", "path": ["new", "Home"]});
        let new = json!({"root": 0, "paths": {"1": summary(0)}, "index": {"0": module(0, "new", &[1]),
            "1": {"id": 1, "name": "Home", "inner": {"struct": {"impls": [2]}}},
            "2": {"id": 2, "inner": {"impl": {"blanket_impl": {}}}}}});
        let old = json!({"root": 0, "paths": {"7": summary(3)}, "index": {"0": module(0, "old", &[1, 2]),
            "1": {"id": 1, "attrs": hidden, "inner": {"use": {"id": 7}}}, "2": module(2, "internal", &[])}});

        let merged = merge(vec![new, old]);
        let item = |id: &Value| &merged["index"][id.to_string()];
        let child = |parent: &Value, position: usize| item(&parent["inner"]["module"]["items"][position]);
        let old = child(item(&merged["root"]), 1);
        let home = item(&child(old, 0)["inner"]["use"]["id"]);
        assert_eq!((&home["name"], &home["inner"]["struct"]["impls"]), (&json!("Home"), &json!([])));
        assert_eq!((&child(old, 0)["attrs"], &child(old, 1)["attrs"]), (&json!([]), &hidden));
    }
}
