//! Validation of `metadata`, and what an update may not change in it.
//! <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/object-meta/>

use super::labels::{validate_annotations, validate_labels};
use super::names::{NameRule, dns_label, qualified_name};
use super::path::FieldPath;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kubus_proto::status::Cause;
use kubus_proto::typed;
use kubus_schema::causes::{Causes, forbidden, invalid, required};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::HashSet;

/// Decodes `object` into `T`. On failure, which schema checks should have prevented, adds a field error.
pub fn typed<T: DeserializeOwned>(object: &Value, causes: &mut Causes) -> Option<T> {
    let decoded = typed::from_value(object).or_else(|_| {
        let mut completed = object.clone();
        typed::fill_condition_times(&mut completed);
        typed::from_value(&completed)
    });
    decoded.map_err(|error| causes.push(undecodable(&error))).ok()
}

fn undecodable(error: &dyn std::error::Error) -> Cause {
    invalid("", Value::Null, error.source().unwrap_or(error).to_string())
}

/// Decodes `object` into `T` and runs `rules` on it.
pub fn check<T: DeserializeOwned>(object: &Value, causes: &mut Causes, rules: impl FnOnce(&T, &mut Causes)) {
    if let Some(object) = typed(object, causes) {
        rules(&object, causes);
    }
}

/// Standard finalizers, which need no domain prefix.
const PLAIN_FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
/// The built-in kinds whose finalizers need no domain, like those of custom resources.
const KINDS_WITH_ANY_FINALIZER: [&str; 12] = [
    "APIService",
    "CustomResourceDefinition",
    "Event",
    "Lease",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionPolicyBinding",
    "MutatingWebhookConfiguration",
    "PodDisruptionBudget",
    "RuntimeClass",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
];
const LACKS_DOMAIN: &str = "name is neither a standard finalizer name nor is it fully qualified";

/// Validates the `metadata` of a new object.
pub fn validate_metadata(metadata: &ObjectMeta, namespaced: bool, rule: NameRule, causes: &mut Causes) {
    let path = FieldPath::root("metadata");
    if let Some(prefix) = metadata.generate_name.as_deref().filter(|p| !p.is_empty()) {
        let problems = rule.prefix_problems(prefix);
        causes.extend(problems.iter().map(|problem| invalid(path.field("generateName"), prefix, problem)));
    }
    match metadata.name.as_deref().unwrap_or_default() {
        "" => causes.push(required(path.field("name"), "name or generateName is required")),
        name => causes.extend(rule.problems(name).iter().map(|problem| invalid(path.field("name"), name, problem))),
    }
    match (namespaced, metadata.namespace.as_deref().unwrap_or_default()) {
        (true, "") => causes.push(required(path.field("namespace"), "")),
        (true, namespace) => {
            causes.extend(dns_label(namespace).iter().map(|p| invalid(path.field("namespace"), namespace, p)));
        }
        (false, "") => {}
        (false, _) => causes.push(forbidden(path.field("namespace"), "not allowed on this type")),
    }
    validate_common(metadata, &path, causes);
}

/// The checks shared by create and update.
fn validate_common(metadata: &ObjectMeta, path: &FieldPath<'_>, causes: &mut Causes) {
    if let Some(generation) = metadata.generation.filter(|g| *g < 0) {
        causes.push(invalid(path.field("generation"), generation, "must be greater than or equal to 0"));
    }
    validate_labels(metadata.labels.as_ref(), &path.field("labels"), causes);
    validate_annotations(metadata.annotations.as_ref(), &path.field("annotations"), causes);
    validate_owners(metadata.owner_references.as_deref().unwrap_or_default(), &path.field("ownerReferences"), causes);
    let (finalizers, path) = (metadata.finalizers.as_deref().unwrap_or_default(), path.field("finalizers"));
    for finalizer in finalizers {
        causes.extend(qualified_name(finalizer).iter().map(|problem| invalid(path, finalizer.as_str(), problem)));
    }
    if ["orphan", "foregroundDeletion"].iter().all(|name| finalizers.iter().any(|finalizer| finalizer == name)) {
        causes.push(invalid(path, finalizers, "finalizer orphan and foregroundDeletion cannot be both set"));
    }
}

/// One finalizer of a Namespace's spec: a name with a domain, or one of Kubernetes' own.
pub fn validate_finalizer(finalizer: &str, path: &FieldPath<'_>, causes: &mut Causes) {
    causes.extend(qualified_name(finalizer).iter().map(|problem| invalid(path, finalizer, problem)));
    if lacks_domain(finalizer) {
        causes.push(invalid(path, finalizer, LACKS_DOMAIN));
    }
}

/// Requires the finalizers of a built-in object to have a domain, if its kind does in Kubernetes.
pub fn validate_finalizer_domains(kind: &str, object: &Value, causes: &mut Causes) {
    for (i, finalizer) in without_domain(object).filter(|_| !KINDS_WITH_ANY_FINALIZER.contains(&kind)) {
        causes.push(invalid(format!("metadata.finalizers[{i}]"), finalizer, LACKS_DOMAIN));
    }
}

/// The warnings about finalizers without a domain, for a custom resource.
pub fn finalizer_warnings(object: &Value) -> Vec<String> {
    let warning = |(_, name): (usize, &str)| {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{path} to avoid accidental \
             conflicts with other finalizer writers"
        )
    };
    without_domain(object).map(warning).collect()
}

fn without_domain(object: &Value) -> impl Iterator<Item = (usize, &str)> {
    let finalizers = object["metadata"]["finalizers"].as_array().into_iter().flatten();
    finalizers.filter_map(Value::as_str).enumerate().filter(|(_, finalizer)| lacks_domain(finalizer))
}

fn lacks_domain(finalizer: &str) -> bool {
    !finalizer.contains('/') && !PLAIN_FINALIZERS.contains(&finalizer)
}

fn validate_owners(owners: &[OwnerReference], path: &FieldPath<'_>, causes: &mut Causes) {
    let mut controller: Option<&OwnerReference> = None;
    for (i, owner) in owners.iter().enumerate() {
        if causes.is_full() {
            return;
        }
        let path = path.index(i);
        let mut expect = |value: &str, field: &str, detail: &str| {
            if value.is_empty() {
                causes.push(invalid(path.field(field), value, detail));
            }
        };
        expect(&owner.api_version, "apiVersion", "version must not be empty");
        expect(&owner.kind, "kind", "kind must not be empty");
        expect(&owner.name, "name", "name must not be empty");
        expect(&owner.uid, "uid", "uid must not be empty");
        if owner.controller != Some(true) {
            continue;
        }
        if let Some(first) = controller {
            let detail = format!(
                "Only one reference can have Controller set to true. Found \"true\" in references for {}/{} and {}/{}",
                first.kind, first.name, owner.kind, owner.name
            );
            causes.push(invalid("metadata.ownerReferences", serde_json::json!(owners), detail));
        }
        controller = controller.or(Some(owner));
    }
}

/// Validates a `metadata` update: immutable fields first, then the common checks.
pub fn validate_metadata_update(new: &ObjectMeta, old: &ObjectMeta, causes: &mut Causes) {
    let path = FieldPath::root("metadata");
    if old.deletion_timestamp.is_some() {
        let before: HashSet<&String> = old.finalizers.iter().flatten().collect();
        let added: Vec<&String> = new.finalizers.iter().flatten().filter(|f| !before.contains(*f)).collect();
        if !added.is_empty() {
            let names: Vec<String> = added.iter().map(|name| format!("{name:?}")).collect();
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                names.join(", ")
            );
            causes.push(forbidden(path.field("finalizers"), detail));
        }
    }
    for (field, new, old) in
        [("name", &new.name, &old.name), ("namespace", &new.namespace, &old.namespace), ("uid", &new.uid, &old.uid)]
    {
        if new.as_ref().is_some_and(|value| !value.is_empty()) && new != old {
            causes.push(invalid(path.field(field), new.as_deref().unwrap_or_default(), "field is immutable"));
        }
    }
    validate_common(new, &path, causes);
}
