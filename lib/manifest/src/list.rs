//! Expands Lists into their items.

use serde_json::Value;

/// The objects in a document: the items of a List, or else the document itself.
pub fn objects(mut document: Value) -> Vec<Value> {
    if !is_list(&document) {
        return vec![document];
    }
    let Value::Array(mut items) = document["items"].take() else { return Vec::new() };
    // The API returns a typed list, such as a PodList, without the kind of each item.
    let kind = document["kind"].as_str().and_then(|kind| kind.strip_suffix("List")).unwrap_or_default();
    for item in &mut items {
        if !kind.is_empty() && item.is_object() && !has_text(item, "kind") && !has_text(item, "apiVersion") {
            item["kind"] = kind.into();
            item["apiVersion"] = document["apiVersion"].clone();
        }
    }
    items.into_iter().flat_map(objects).collect()
}

/// kubectl takes every document with `items` for a list. A custom resource whose `items` are not objects stays whole.
fn is_list(document: &Value) -> bool {
    match (document["kind"].as_str(), document.get("items")) {
        (Some(kind), Some(Value::Null | Value::Array(_))) if kind.ends_with("List") => true,
        (Some(_), Some(Value::Array(items))) => {
            !items.is_empty() && items.iter().all(|item| has_text(item, "kind") && has_text(item, "apiVersion"))
        }
        _ => false,
    }
}

fn has_text(object: &Value, key: &str) -> bool {
    object[key].as_str().is_some_and(|text| !text.is_empty())
}
