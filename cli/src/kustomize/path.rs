//! Accesses fields by paths such as `spec/template/spec/containers[]/image`.

use serde_json::{Map, Value};

/// Calls `act` with every value at `path`. Where `create`, maps on the way and the value itself (null at first) are made;
/// lists are not.
pub(super) fn visit(value: &mut Value, path: &str, create: bool, act: &mut dyn FnMut(&mut Value)) {
    let (segment, rest) = path.split_once('/').map_or((path, None), |(segment, rest)| (segment, Some(rest)));
    let list = segment.strip_suffix("[]");
    if create && value.is_null() {
        *value = Value::Object(Map::new());
    }
    let Some(map) = value.as_object_mut() else { return };
    if create && list.is_none() && !map.contains_key(segment) {
        map.insert(segment.to_owned(), Value::Null);
    }
    let Some(field) = map.get_mut(list.unwrap_or(segment)) else { return };
    let mut go_on = |value: &mut Value| match rest {
        Some(rest) => visit(value, rest, create, &mut *act),
        None => act(value),
    };
    match list {
        Some(_) => field.as_array_mut().into_iter().flatten().for_each(go_on),
        None => go_on(field),
    }
}

/// Sets the value at `path`, with the maps on the way.
pub(super) fn set(object: &mut Value, path: &str, new: &Value) {
    visit(object, path, true, &mut |value| value.clone_from(new));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_are_reached_and_made() {
        for (object, path, create, expected) in [
            (json!({"a": {"b": 1}}), "a/b", false, json!({"a": {"b": "x"}})),
            (json!({"a": {}}), "a/b/c", false, json!({"a": {}})),
            (json!({}), "a/b", true, json!({"a": {"b": "x"}})),
            (json!({"a": [{"b": 1}, {"c": 2}]}), "a[]/b", false, json!({"a": [{"b": "x"}, {"c": 2}]})),
            (json!({"a": [{}]}), "a[]/b/c", true, json!({"a": [{"b": {"c": "x"}}]})),
            (json!({"a": [1, 2]}), "a[]", false, json!({"a": ["x", "x"]})),
            (json!({}), "a[]/b", true, json!({})),
            (json!({"a": "text"}), "a/b", true, json!({"a": "text"})),
        ] {
            let mut seen = object.clone();
            visit(&mut seen, path, create, &mut |value| *value = json!("x"));
            assert_eq!(seen, expected, "{path} in {object}");
        }
    }
}
