//! Validation of a CRD's versions, schemas and conversion.

use super::subresources;
use crate::custom::schema::{Stages, schema_errors, schema_warnings};
use crate::strategy::at::At;
use crate::strategy::names::dns_1035_label;
use crate::strategy::webhook_configuration::validate_client;
use kubus_proto::json::{list, text};
use kubus_proto::status::Cause;
use kubus_schema::causes::{Causes, forbidden, invalid, not_supported, required};
use serde_json::Value;
use std::collections::HashSet;

/// The supported ConversionReview versions.
const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];
/// Maximum length of a `deprecationWarning`.
const WARNING_LIMIT_BYTES: usize = 256;

pub(super) fn schema_path(index: usize) -> String {
    format!("spec.versions[{index}].schema.openAPIV3Schema")
}

/// Checks all versions of a spec.
pub(super) fn check(spec: &Value, stages: Stages, causes: &mut Causes) {
    let versions = spec["versions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let mut last_valid = None;
    let mut seen = HashSet::new();
    let mut duplicated = None;
    for (i, version) in versions.iter().enumerate() {
        if causes.is_full() {
            return;
        }
        let name = text(&version["name"]);
        let path = format!("spec.versions[{i}]");
        let problems = dns_1035_label(name);
        causes.extend(problems.iter().map(|problem| invalid(format!("{path}.name"), name, problem)));
        if !seen.insert(name) {
            causes.push(duplicated.get_or_insert_with(|| not_unique(spec)).clone());
        }
        check_version(&path, i, version, causes);
        // Versions often share a schema, and compiling its rules is slow.
        let schema = &version["schema"]["openAPIV3Schema"];
        if schema.is_object() && last_valid != Some(schema) {
            let errors = schema_errors(&schema_path(i), schema, stages);
            last_valid = errors.is_empty().then_some(schema);
            causes.extend(errors);
        }
    }
    if versions.iter().filter(|version| version["storage"] == true).count() != 1 {
        let detail = "must have exactly one version marked as storage version";
        causes.push(invalid("spec.versions", spec["versions"].clone(), detail));
    }
}

fn not_unique(spec: &Value) -> Cause {
    invalid("spec.versions", spec["versions"].clone(), "must contain unique version names").shortened()
}

fn deprecation_problem(warning: &str, is_deprecated: bool) -> Option<String> {
    if !is_deprecated {
        Some("can only be set for deprecated versions".to_owned())
    } else if warning.is_empty() {
        Some("must not be an empty string".to_owned())
    } else if warning.len() > WARNING_LIMIT_BYTES {
        Some(format!("must be <= {WARNING_LIMIT_BYTES} characters long"))
    } else {
        let index = warning.find(|c: char| c.is_control() || c.is_whitespace() && c != ' ')?;
        Some(format!("must only contain printable UTF-8 characters; non-printable character found at index {index}"))
    }
}

fn check_version(path: &str, index: usize, version: &Value, causes: &mut Causes) {
    if let Some(warning) = version["deprecationWarning"].as_str()
        && let Some(problem) = deprecation_problem(warning, version["deprecated"] == true)
    {
        causes.push(invalid(format!("{path}.deprecationWarning"), warning, problem));
    }
    let schema = &version["schema"]["openAPIV3Schema"];
    if !schema.is_object() {
        causes.push(required(schema_path(index), "schemas are required"));
        return;
    }
    subresources::check_status(&schema_path(index), version, causes);
    subresources::check(path, version, causes);
    subresources::check_columns(path, version, causes);
    subresources::check_selectable(path, version, causes);
}

/// Returns the schema warnings of a valid spec.
pub(super) fn warnings(spec: &Value) -> Vec<String> {
    let versions = spec["versions"].as_array().into_iter().flatten().enumerate();
    versions.flat_map(|(i, v)| schema_warnings(&schema_path(i), &v["schema"]["openAPIV3Schema"])).collect()
}

/// Validates `spec.conversion`.
pub(super) fn check_conversion(spec: &At<'_>, causes: &mut Causes) {
    let conversion = &spec.value["conversion"];
    let webhook = &conversion["webhook"];
    match text(&conversion["strategy"]) {
        "None" if !webhook["clientConfig"].is_null() || !list(&webhook["conversionReviewVersions"]).is_empty() => {
            let detail = "should not be set when strategy is not set to Webhook";
            causes.push(forbidden("spec.conversion.webhook", detail));
        }
        "None" => {}
        "Webhook" if webhook["clientConfig"].is_null() => {
            let detail = "required when strategy is set to Webhook";
            causes.push(required("spec.conversion.webhook.clientConfig", detail));
        }
        "Webhook" => {
            let versions: Vec<&str> = webhook["conversionReviewVersions"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str)
                .collect();
            let field = "spec.conversion.webhook.conversionReviewVersions";
            let mut seen = HashSet::new();
            for (i, version) in versions.iter().enumerate() {
                let problems =
                    if seen.insert(version) { dns_1035_label(version) } else { vec!["duplicate version".to_owned()] };
                causes.extend(problems.iter().map(|problem| invalid(format!("{field}[{i}]"), *version, problem)));
            }
            if versions.is_empty() {
                causes.push(required(field, ""));
            } else if !versions.iter().any(|version| REVIEW_VERSIONS.contains(version)) {
                let detail = format!("must include at least one of {}", REVIEW_VERSIONS.join(", "));
                causes.push(invalid(field, webhook["conversionReviewVersions"].clone(), detail));
            }
            let conversion = spec.field("conversion");
            let webhook = conversion.field("webhook");
            validate_client(&webhook.field("clientConfig"), causes);
        }
        "" => causes.push(required("spec.conversion.strategy", "")),
        other => causes.push(not_supported("spec.conversion.strategy", other, &["None", "Webhook"])),
    }
}

/// Validates the `caBundle` of the conversion webhook, if there is one.
pub(super) fn check_bundle(definition: &Value) -> Option<Cause> {
    let client = &definition["spec"]["conversion"]["webhook"]["clientConfig"];
    crate::ca_bundle::check("spec.conversion.webhook.clientConfig", client)
}
