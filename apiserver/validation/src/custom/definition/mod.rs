//! Defaulting, validation and status of CustomResourceDefinitions.
//! <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/>

mod cost;
mod names;
mod status;
mod subresources;
mod versions;

#[cfg(test)]
mod tests;

pub(crate) use cost::check_costs;
pub use status::{FINALIZER, hold_for_objects, is_established, update_status};

use super::schema::Stages;
use crate::strategy::at::At;
use kubus_proto::defaulting;
use kubus_proto::json::text;
use kubus_proto::status::Cause;
use kubus_schema::causes::{Causes, invalid, not_supported, required};
use serde_json::{Value, json};
use std::collections::HashSet;

/// The annotation that approves a CRD in a protected Kubernetes group.
const APPROVAL: &str = "api-approved.kubernetes.io";

/// Sets a CRD's defaults.
pub fn default(definition: &mut Value) {
    let Some(spec) = definition.get_mut("spec").and_then(Value::as_object_mut) else { return };
    if let Some(names) = defaulting::object(spec, "names") {
        let kind = names.get("kind").and_then(Value::as_str).unwrap_or_default().to_owned();
        if !kind.is_empty() {
            defaulting::put_filled(names, "singular", &kind.to_lowercase());
            defaulting::put_filled(names, "listKind", &format!("{kind}List"));
        }
    }
    defaulting::put(spec, "conversion", json!({"strategy": "None"}));
    let service = spec["conversion"].get_mut("webhook").and_then(|webhook| webhook.get_mut("clientConfig"));
    let service = service.and_then(|client| client.get_mut("service")).and_then(Value::as_object_mut);
    if let Some(service) = service {
        defaulting::put(service, "port", 443);
    }
    if spec.get("preserveUnknownFields") == Some(&json!(false)) {
        spec.remove("preserveUnknownFields");
    }
}

/// Validates a new CRD.
pub fn check(definition: &Value, causes: &mut Causes) {
    check_stages(definition, Stages::UntilError, causes);
}

/// Like [`check`], but excuses the errors that `old` has too. An earlier release with fewer rules may have stored it.
pub(crate) fn check_changed(new: &Value, old: &Value, causes: &mut Causes) {
    let errors = |definition: &Value, stages: Stages| {
        let mut found = stages.collector();
        check_stages(definition, stages, &mut found);
        found
    };
    let found = errors(new, Stages::UntilError);
    if found.is_empty() {
        return;
    }
    let excused: HashSet<String> = errors(old, Stages::All).iter().map(without_indices).collect();
    let found = if excused.is_empty() { found } else { errors(new, Stages::All) };
    if found.is_full() {
        // The errors that were dropped may be new ones.
        return causes.extend(found);
    }
    causes.extend(found.into_iter().filter(|cause| !excused.contains(&without_indices(cause))));
}

/// Identifies an error, even after a version or a rule was inserted before its own.
fn without_indices(cause: &Cause) -> String {
    let error = format!("{}: {}", cause.field, cause.message);
    error.split_inclusive('[').map(|part| part.trim_start_matches(|c: char| c.is_ascii_digit())).collect()
}

fn check_stages(definition: &Value, stages: Stages, causes: &mut Causes) {
    let spec = &definition["spec"];
    let (group, plural) = (text(&spec["group"]), text(&spec["names"]["plural"]));
    if text(&definition["metadata"]["name"]) != format!("{plural}.{group}") {
        let name = text(&definition["metadata"]["name"]);
        causes.push(invalid("metadata.name", name, "must be spec.names.plural+\".\"+spec.group"));
    }
    names::check_group(group, causes);
    check_approval(definition, group, causes);
    match text(&spec["scope"]) {
        "" => causes.push(required("spec.scope", "")),
        "Cluster" | "Namespaced" => {}
        other => causes.push(not_supported("spec.scope", other, &["Cluster", "Namespaced"])),
    }
    names::check(&spec["names"], causes);
    versions::check(spec, stages, causes);
    versions::check_conversion(&At::root(definition, "spec"), causes);
    if spec["preserveUnknownFields"] == true {
        let detail = "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in \
            spec.versions[*].schema instead";
        causes.push(invalid("spec.preserveUnknownFields", true, detail));
    }
}

/// Returns the warnings for a valid CRD.
pub fn warnings(definition: &Value) -> Vec<String> {
    let mut warnings = versions::warnings(&definition["spec"]);
    warnings.extend(subresources::column_warnings(&definition["spec"]));
    warnings
}

/// A CRD under `k8s.io` or `kubernetes.io` needs the approval annotation.
fn check_approval(definition: &Value, group: &str, causes: &mut Causes) {
    let protected = ["k8s.io", "kubernetes.io"].iter().any(|own| group == *own || group.ends_with(&format!(".{own}")));
    if !protected {
        return;
    }
    let field = format!("metadata.annotations[{APPROVAL}]");
    let approval = text(&definition["metadata"]["annotations"][APPROVAL]);
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    if approval.is_empty() {
        causes.push(required(field, &format!("protected groups must have approval annotation {APPROVAL:?}, {see}")));
    } else if !approval.starts_with("unapproved") && !is_url_with_host(approval) {
        let detail = format!(
            "protected groups must have approval annotation {APPROVAL:?} with either a URL or a reason \
            starting with \"unapproved\", {see}"
        );
        causes.push(invalid(field, approval, detail));
    }
}

fn is_url_with_host(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once("://") else { return false };
    let host = rest.split(['/', '?']).next().unwrap_or_default();
    scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
        && !host.is_empty()
        && !host.contains(' ')
}

/// Validates the immutable fields of a CRD update.
pub fn check_update(new: &Value, old: &Value, causes: &mut Causes) {
    let mut frozen = vec!["group"];
    if is_established(old) {
        frozen.push("scope");
    }
    for field in frozen {
        if new["spec"][field] != old["spec"][field] {
            causes.push(invalid(format!("spec.{field}"), new["spec"][field].clone(), "field is immutable"));
        }
    }
    let mut frozen = vec!["plural"];
    if is_established(old) {
        frozen.push("kind");
    }
    for field in frozen {
        let (new, old) = (&new["spec"]["names"][field], &old["spec"]["names"][field]);
        if new != old {
            causes.push(invalid(format!("spec.names.{field}"), new.clone(), "field is immutable"));
        }
    }
    // A new CRD may get its `caBundle` later, but an established one may not replace a valid bundle with an invalid
    // one.
    if is_established(old) && versions::check_bundle(old).is_none() {
        causes.extend(versions::check_bundle(new));
    }
    check_stored(new, &old["status"], causes);
}

/// Every version in `status.storedVersions` must remain in `spec.versions`.
pub fn check_stored(definition: &Value, status: &Value, causes: &mut Causes) {
    let versions = definition["spec"]["versions"].as_array();
    for (i, stored) in status["storedVersions"].as_array().into_iter().flatten().enumerate() {
        if !versions.is_some_and(|versions| versions.iter().any(|version| version["name"] == *stored)) {
            let field = format!("status.storedVersions[{i}]");
            causes.push(invalid(field, stored.clone(), "missing from spec.versions; must appear in spec.versions"));
        }
    }
}
