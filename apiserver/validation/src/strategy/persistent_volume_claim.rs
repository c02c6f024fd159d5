//! The PersistentVolumeClaim strategy.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#persistentvolumeclaims>

use super::labels::validate_label_selector;
use super::metadata::check;
use super::path::FieldPath;
use super::pod_spec::differences;
use super::storage::{validate_access_modes, validate_class_and_mode, validate_positive};
use super::workload::{immutable, without_empties};
use super::{PLAIN, Strategy, prepare, schema_of};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec};
use kubus_proto::defaulting::{object_or_new, put};
use kubus_proto::quantity::Quantity;
use kubus_schema::causes::{Causes, forbidden, invalid, required};
use serde_json::{Map, Value, json};

/// Strategy of PersistentVolumeClaim.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::persistent_volume_claim::ROW,
    schema: schema_of!(PersistentVolumeClaim),
    defaults: |claim| {
        if let Some(spec) = claim.as_object_mut().and_then(|claim| object_or_new(claim, "spec")) {
            // Charts render `dataSource: {}`, which Kubernetes drops.
            let is_empty =
                |source: &Value| ["kind", "name"].iter().all(|key| source[key].as_str().is_none_or(str::is_empty));
            spec.retain(|key, value| key != "dataSource" || !is_empty(value));
            default_claim_spec(spec);
        }
    },
    prepare_create: |claim| {
        prepare::first_status(claim, json!({"phase": "Pending"}));
        // As the StorageObjectInUseProtection admission plugin does.
        prepare::add_finalizer(claim, "kubernetes.io/pvc-protection");
    },
    prepare_update: prepare::keep_status,
    prepare_status: |new, old| prepare::status_with(new, old, "phase", "Pending"),
    rules: |claim, causes| {
        check(claim, causes, |claim: &PersistentVolumeClaim, causes| {
            let spec = claim.spec.clone().unwrap_or_default();
            validate_claim_spec(&spec, &FieldPath::root("spec"), causes);
        });
    },
    update_rules,
    warnings: super::warnings::of_claim,
    ..PLAIN
};

/// Defaults of the spec of a claim, or of a template of claims.
pub fn default_claim_spec(spec: &mut Map<String, Value>) {
    put(spec, "volumeMode", "Filesystem");
    // Keep `dataSource` and `dataSourceRef` in sync.
    let source = spec.get("dataSource").filter(|source| source.is_object()).cloned();
    let reference = spec.get("dataSourceRef").filter(|source| source.is_object()).cloned();
    match (source, reference) {
        (Some(source), None) => spec.insert("dataSourceRef".to_owned(), source),
        (None, Some(reference)) if reference["namespace"].is_null() => spec.insert("dataSource".to_owned(), reference),
        _ => None,
    };
}

/// The spec of a claim, or of a template of claims.
pub fn validate_claim_spec(spec: &PersistentVolumeClaimSpec, path: &FieldPath<'_>, causes: &mut Causes) {
    let detail = "at least 1 access mode is required";
    if spec.access_modes.as_ref().is_none_or(Vec::is_empty) {
        causes.push(required(path.field("accessModes"), detail));
    }
    if let Some(selector) = &spec.selector {
        validate_label_selector(selector, &path.field("selector"), causes);
    }
    if spec.access_modes.as_ref().is_some_and(|modes| !modes.is_empty()) {
        validate_access_modes(&spec.access_modes, detail, &path.field("accessModes"), causes);
    }
    let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let resources = path.field("resources");
    match requests.and_then(|requests| requests.get("storage")) {
        None => causes.push(required(resources.key("storage"), "")),
        Some(amount) => validate_positive(amount, &resources.key("storage"), causes),
    }
    validate_class_and_mode(
        &spec.storage_class_name,
        &spec.volume_attributes_class_name,
        &spec.volume_mode,
        path,
        causes,
    );
    let source = spec.data_source.as_ref().map(|s| ("dataSource", &s.name, &s.kind, &s.api_group));
    let reference = spec.data_source_ref.as_ref().map(|s| ("dataSourceRef", &s.name, &s.kind, &s.api_group));
    for (field, name, kind, group) in source.into_iter().chain(reference) {
        let path = path.field(field);
        for (field, value) in [("name", name), ("kind", kind)] {
            if value.is_empty() {
                causes.push(required(path.field(field), ""));
            }
        }
        if group.as_deref().unwrap_or_default().is_empty() && kind != "PersistentVolumeClaim" {
            let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            causes.push(invalid(path, kind.as_str(), detail));
        }
    }
}

/// `volumeName` and `storageClassName` can be set once, and a bound claim can be resized.
fn update_rules(new: &Value, old: &Value, causes: &mut Causes) {
    let size = |object: &Value| object.as_str().and_then(|text| Quantity::parse(text).ok()).unwrap_or(Quantity::ZERO);
    let (mut like, before) = (new["spec"].clone(), &old["spec"]);
    let unset = |key: &str| before[key].as_str().unwrap_or_default().is_empty();
    for (key, may_change) in [
        ("volumeName", unset("volumeName")),
        ("storageClassName", before["storageClassName"].is_null()),
        ("volumeAttributesClassName", new["status"]["phase"] == "Bound"),
    ] {
        if may_change {
            prepare::take_over(&mut like, before, key);
        }
    }
    if new["status"]["phase"] == "Bound" && like["resources"]["requests"].is_object() {
        like["resources"]["requests"]["storage"] = before["resources"]["requests"]["storage"].clone();
    }
    let path = FieldPath::root("spec");
    if without_empties(&like) != without_empties(before) {
        let mut lines = Vec::new();
        differences("spec", before, &like, &mut lines);
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound \
            claims";
        causes.push(forbidden(path, format!("{detail}\n{}", lines.join("\n"))));
    }
    let (wanted, was) = (&new["spec"]["resources"]["requests"]["storage"], &before["resources"]["requests"]["storage"]);
    if size(wanted) < size(was) && size(wanted) <= size(&old["status"]["capacity"]["storage"]) {
        let path = path.field("resources");
        let path = path.field("requests");
        causes.push(forbidden(path.field("storage"), "field can not be less than status.capacity"));
    }
    let class = &new["spec"]["volumeAttributesClassName"];
    if *class != before["volumeAttributesClassName"] && !old["status"]["currentVolumeAttributesClassName"].is_null() {
        let removal = if class.is_null() { Some("nil") } else { (class == "").then_some("empty string") };
        causes.extend(removal.map(|removal| {
            let detail =
                format!("update to {removal} is forbidden when status.currentVolumeAttributesClassName is not nil");
            forbidden(path.field("volumeAttributesClassName"), detail)
        }));
    }
    immutable(&new["spec"]["volumeMode"], &before["volumeMode"], &FieldPath::root("volumeMode"), causes);
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::status::Cause;

    fn claim(spec: Value, status: Value) -> Value {
        let mut all = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        json_patch::merge(&mut all, &spec);
        let mut claim = json!({"metadata": {"name": "c", "namespace": "n"}, "spec": all, "status": status});
        STRATEGY.default(&mut claim);
        claim
    }

    fn fields(causes: Vec<Cause>) -> Vec<String> {
        causes.into_iter().map(|cause| format!("{} {}", cause.reason, cause.field)).collect()
    }

    #[test]
    fn an_attributes_class_changes_only_on_a_bound_claim_and_is_not_removed() {
        let bound = json!({"phase": "Bound", "currentVolumeAttributesClassName": "a"});
        for (status, class, is_allowed) in [
            (&bound, json!("b"), true),
            (&bound, json!(""), false),
            (&bound, Value::Null, false),
            (&json!({"phase": "Pending"}), json!("b"), false),
        ] {
            let with = |class: &Value| claim(json!({"volumeAttributesClassName": class}), status.clone());
            let mut causes = Causes::default();
            update_rules(&with(&class), &with(&json!("a")), &mut causes);
            assert_eq!(causes.is_empty(), is_allowed, "{status} {class}");
        }
    }

    #[test]
    fn modes_sizes_and_classes_are_checked() {
        for (spec, expected) in [
            (json!({}), vec![]),
            (json!({"accessModes": []}), vec!["FieldValueRequired spec.accessModes"]),
            (json!({"accessModes": ["Often"]}), vec!["FieldValueNotSupported spec.accessModes"]),
            (
                json!({"accessModes": ["ReadWriteOncePod", "ReadOnlyMany"]}),
                vec!["FieldValueForbidden spec.accessModes"],
            ),
            (json!({"resources": null}), vec!["FieldValueRequired spec.resources[storage]"]),
            (
                json!({"resources": {"requests": {"storage": "0"}}, "storageClassName": "A", "volumeMode": "x"}),
                vec![
                    "FieldValueInvalid spec.resources[storage]",
                    "FieldValueInvalid spec.storageClassName",
                    "FieldValueNotSupported spec.volumeMode",
                ],
            ),
        ] {
            assert_eq!(fields(STRATEGY.validate(&claim(spec.clone(), json!({})))), expected, "{spec}");
        }
    }

    #[test]
    fn a_claim_is_bound_once_and_a_bound_one_grows() {
        let size = |size: &str| json!({"resources": {"requests": {"storage": size}}});
        let bound = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        for (old, new, status, expected) in [
            (json!({}), json!({"volumeName": "v", "storageClassName": "s"}), json!({}), vec![]),
            (json!({"volumeName": "v"}), json!({"volumeName": "w"}), json!({}), vec!["FieldValueForbidden spec"]),
            (json!({}), size("2Gi"), json!({"phase": "Pending"}), vec!["FieldValueForbidden spec"]),
            (json!({}), size("2Gi"), bound.clone(), vec![]),
            (size("3Gi"), size("2Gi"), bound.clone(), vec![]),
            (size("3Gi"), size("1Gi"), bound.clone(), vec!["FieldValueForbidden spec.resources.requests.storage"]),
        ] {
            let (new, old) = (claim(new, status.clone()), claim(old, status));
            assert_eq!(fields(STRATEGY.validate_update(&new, &old)), expected, "{new}");
        }
    }
}
