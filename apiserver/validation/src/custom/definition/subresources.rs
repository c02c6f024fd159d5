//! Validation of a CRD version's subresources, printer columns and selectable fields.

use crate::custom::schema::{Structural, Type, resolve_field_path};
use kubus_proto::json::{items, text};
use kubus_proto::jsonpath::Path;
use kubus_schema::causes::{Causes, invalid, required};
use serde_json::Value;

/// Types a column may have.
const COLUMN_TYPES: [&str; 5] = ["boolean", "date", "integer", "number", "string"];
/// Formats a column may have.
const COLUMN_FORMATS: [&str; 8] = ["byte", "date", "date-time", "double", "float", "int32", "int64", "password"];
/// Maximum number of selectable fields of a version.
const SELECTABLE_LIMIT: usize = 8;

/// The keywords that the root may not have if the status is validated on its own.
const WHOLE_OBJECT_KEYWORDS: [&str; 15] = [
    "additionalProperties",
    "allOf",
    "anyOf",
    "default",
    "enum",
    "maxProperties",
    "minProperties",
    "not",
    "nullable",
    "oneOf",
    "x-kubernetes-embedded-resource",
    "x-kubernetes-int-or-string",
    "x-kubernetes-list-map-keys",
    "x-kubernetes-list-type",
    "x-kubernetes-map-type",
];

/// Validates the root of the schema at `path` for the status subresource.
pub(super) fn check_status(path: &str, version: &Value, causes: &mut Causes) {
    if !version["subresources"]["status"].is_object() {
        return;
    }
    let root = &version["schema"]["openAPIV3Schema"];
    for keyword in WHOLE_OBJECT_KEYWORDS.into_iter().filter(|keyword| !root[*keyword].is_null()) {
        let detail = "is not allowed at the root of the schema if the status subresource is enabled";
        causes.push(invalid(path, keyword, detail));
    }
}

/// Validates the paths of the scale subresource.
pub(super) fn check(path: &str, version: &Value, causes: &mut Causes) {
    let scale = &version["subresources"]["scale"];
    if !scale.is_object() {
        return;
    }
    for (field, wanted, places) in [
        ("specReplicasPath", true, &[".spec."][..]),
        ("statusReplicasPath", true, &[".status."]),
        ("labelSelectorPath", false, &[".spec.", ".status."]),
    ] {
        let at = format!("{path}.subresources.scale.{field}");
        let found = text(&scale[field]);
        let detail = match places {
            [one] => format!("should be a json path under {}", one.trim_end_matches('.')),
            _ => "should be a json path under either .spec or .status".to_owned(),
        };
        match found {
            "" if wanted => causes.push(required(at, "")),
            "" => {}
            found if !found.starts_with('.') => {
                causes.push(invalid(at, found, "must be a simple json path starting with ."));
            }
            found if !places.iter().any(|place| found.starts_with(place)) => causes.push(invalid(at, found, detail)),
            _ => {}
        }
    }
}

/// Checks printer columns.
pub(super) fn check_columns(path: &str, version: &Value, causes: &mut Causes) {
    for (i, column) in version["additionalPrinterColumns"].as_array().into_iter().flatten().enumerate() {
        let path = format!("{path}.additionalPrinterColumns[{i}]");
        if text(&column["name"]).is_empty() {
            causes.push(required(format!("{path}.name"), ""));
        }
        match text(&column["type"]) {
            "" => {
                causes.push(required(format!("{path}.type"), &format!("must be one of {}", COLUMN_TYPES.join(","))));
            }
            kind if !COLUMN_TYPES.contains(&kind) => {
                let detail = format!("must be one of {}", COLUMN_TYPES.join(","));
                causes.push(invalid(format!("{path}.type"), kind, detail));
            }
            _ => {}
        }
        let format = text(&column["format"]);
        if !format.is_empty() && !COLUMN_FORMATS.contains(&format) {
            let detail = format!("must be one of {}", COLUMN_FORMATS.join(","));
            causes.push(invalid(format!("{path}.format"), format, detail));
        }
        match text(&column["jsonPath"]) {
            "" => causes.push(required(format!("{path}.jsonPath"), "")),
            found if !found.starts_with('.') => {
                let detail = "must be a simple json path starting with .";
                causes.push(invalid(format!("{path}.jsonPath"), found, detail));
            }
            _ => {}
        }
    }
}

/// Kubernetes accepts a column whose path does not parse, so that is only a warning.
pub(super) fn column_warnings(spec: &Value) -> impl Iterator<Item = String> {
    let columns = items(&spec["versions"]).flat_map(|version| items(&version["additionalPrinterColumns"]));
    columns.filter_map(|column| {
        let error = Path::parse_relaxed(text(&column["jsonPath"])).err()?;
        Some(format!("printer column {} stays empty, because its jsonPath is invalid: {error}", column["name"]))
    })
}

fn selectable_problem(schema: &Structural, path: &str) -> Option<String> {
    let problem = match resolve_field_path(schema, path).map(|(_, shape)| shape?.kind) {
        _ if path.contains('[') => "is an invalid path: array notation is not allowed",
        Err(error) => return Some(format!("is an invalid path: {error}")),
        Ok(_) if path.starts_with(".metadata.") => "must not point to fields in metadata",
        Ok(Some(Type::String | Type::Integer | Type::Boolean)) => return None,
        Ok(_) => {
            "must point to a field of type string, boolean or integer. Enum string fields and strings with formats \
             are allowed."
        }
    };
    Some(problem.to_owned())
}

/// Validates selectable fields, which must be scalars in the schema.
pub(super) fn check_selectable(path: &str, version: &Value, causes: &mut Causes) {
    let fields = version["selectableFields"].as_array().map(Vec::as_slice).unwrap_or_default();
    if fields.is_empty() {
        return;
    }
    let schema = Structural::parse(&version["schema"]["openAPIV3Schema"]);
    if fields.len() > SELECTABLE_LIMIT {
        let at = format!("{path}.selectableFields");
        causes.push(kubus_schema::causes::too_many(at, fields.len(), SELECTABLE_LIMIT));
    }
    let mut seen = std::collections::HashSet::new();
    for (i, field) in fields.iter().enumerate() {
        let at = format!("{path}.selectableFields[{i}].jsonPath");
        let found = text(&field["jsonPath"]);
        if found.is_empty() {
            causes.push(required(at, ""));
            continue;
        }
        if let Some(problem) = selectable_problem(&schema, found) {
            causes.push(invalid(at, found, problem));
        }
        if !seen.insert(found) {
            causes.push(kubus_schema::causes::duplicate(format!("{path}.selectableFields[{i}].jsonPath"), found));
        }
    }
}
