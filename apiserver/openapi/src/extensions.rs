//! The OpenAPI extensions that the Kubernetes types lack.

use super::enums;
use kubus_proto::go_types::MergeMarkers;
use kubus_schema::{is_atomic, key_default};
use serde_json::{Value, json};

/// Adds merge strategies and enum values to the schema of a type such as `io.k8s.api.core.v1.PodSpec`.
pub fn extend(name: &str, schema: &mut Value) {
    let short = short_name(name);
    let type_name = short.rsplit('.').next().unwrap_or_default();
    if is_atomic(type_name) && schema["type"] == "object" {
        schema["x-kubernetes-map-type"] = json!("atomic");
    }
    let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) else { return };
    for (field, schema) in properties {
        if let Some(markers) = MergeMarkers::of(short, field) {
            for (key, value) in [
                ("x-kubernetes-patch-strategy", markers.patch_strategy),
                ("x-kubernetes-patch-merge-key", markers.patch_merge_key),
                ("x-kubernetes-list-type", markers.list_type),
                ("x-kubernetes-map-type", markers.map_type),
            ] {
                if !value.is_empty() {
                    schema[key] = json!(value);
                }
            }
            if !markers.list_map_keys.is_empty() {
                schema["x-kubernetes-list-map-keys"] = json!(markers.list_map_keys.split(',').collect::<Vec<_>>());
            }
        }
        if let Some(values) = enums::values(short, field) {
            schema["enum"] = json!(values);
        }
        if type_name.ends_with("Port")
            && let Some(default) = key_default(field)
        {
            schema["default"] = json!(default);
        }
    }
}

/// `core.v1.PodSpec` of `io.k8s.api.core.v1.PodSpec`.
fn short_name(name: &str) -> &str {
    name.rmatch_indices('.').nth(2).map_or(name, |(dot, _)| &name[dot + 1..])
}

/// Every field that gets an extension, for tests.
#[cfg(test)]
pub fn fields() -> impl Iterator<Item = (&'static str, &'static str)> {
    MergeMarkers::all().map(|(type_name, field, _)| (type_name, field)).chain(enums::fields())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_say_how_they_merge() {
        let mut container = json!({"type": "object", "properties": {"ports": {}, "imagePullPolicy": {}, "name": {}}});
        extend("io.k8s.api.core.v1.Container", &mut container);
        let expected = json!({"type": "object", "properties": {"name": {},
            "imagePullPolicy": {"enum": ["Always", "IfNotPresent", "Never"]},
            "ports": {"x-kubernetes-patch-strategy": "merge", "x-kubernetes-patch-merge-key": "containerPort",
                "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["containerPort", "protocol"]}}});
        assert_eq!(container, expected);
        let mut selector = json!({"type": "object", "properties": {}});
        extend("io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector", &mut selector);
        assert_eq!(selector["x-kubernetes-map-type"], "atomic");
    }
}
