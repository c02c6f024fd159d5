//! Decoding checks: value types and unknown fields.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#field-validation>

use kubus_proto::status::CAUSES_LIMIT;
use kubus_proto::{ApiError, KindRow, Reason};
use kubus_schema::{Schema, UnknownField, Unreadable, check};
use serde_json::Value;

/// What to do about unknown fields, the `fieldValidation` parameter of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldValidation {
    /// Reject the object.
    Strict,
    /// Accept it with warnings.
    Warn,
    /// Accept it silently.
    Ignore,
}

/// Checks `object` against its kind's schema and returns the warnings. Fails with 400 for a value of the wrong type
/// and, if strict, for unknown fields. Duplicate fields are dropped before an object gets here.
pub fn decode(row: &KindRow, object: &Value, validation: FieldValidation) -> Result<Vec<String>, ApiError> {
    decode_as((super::of(row).schema)(), row.kind, row.version, object, validation)
}

/// Like [`decode`], with an explicit schema and version.
pub fn decode_as(
    schema: &Schema,
    kind: &str,
    version: &str,
    object: &Value,
    validation: FieldValidation,
) -> Result<Vec<String>, ApiError> {
    let refused = |why: String| {
        let message = format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}");
        ApiError::new(Reason::BadRequest, message)
    };
    let unknown = check(schema, version, object).map_err(|error| match error {
        Unreadable::TooManyItems { .. } => {
            ApiError::new(Reason::RequestEntityTooLarge, format!("Request entity too large: {error}"))
        }
        _ => refused(error.to_string()),
    })?;
    let found = first_unknown_fields(unknown.iter().map(unknown_field_message));
    match validation {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Warn => Ok(found),
        FieldValidation::Strict if found.is_empty() => Ok(found),
        FieldValidation::Strict => Err(refused(format!("strict decoding error: {}", found.join(", ")))),
    }
}

/// The messages about unknown fields that a response lists, and one more that says if any were left out.
pub(crate) fn first_unknown_fields(mut messages: impl Iterator<Item = String>) -> Vec<String> {
    let mut first: Vec<String> = messages.by_ref().take(CAUSES_LIMIT).collect();
    if messages.next().is_some() {
        first.push("further unknown fields are not listed".to_owned());
    }
    first
}

/// Kubernetes' message for an unknown field, which clients match on, followed by a suggestion.
fn unknown_field_message(unknown: &UnknownField) -> String {
    match unknown.suggestion {
        Some(meant) => format!("unknown field {:?} (did you mean {meant:?}?)", unknown.path),
        None => format!("unknown field {:?}", unknown.path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{config_map, deployment, pod, secret};
    use serde_json::json;

    #[test]
    fn decoding_errors_match_kubernetes() {
        for (row, object, expected) in [
            (
                &pod::ROW,
                json!({"spec": {"containers": "x"}}),
                "json: cannot unmarshal string into Go struct field PodSpec.spec.containers of type []v1.Container",
            ),
            (
                &pod::ROW,
                json!({"spec": {"contaners": [], "containers": [{"imag": "x"}, {"zzzzzzzz": 1}]}}),
                "strict decoding error: unknown field \"spec.containers[0].imag\" (did you mean \"image\"?), unknown field \
                 \"spec.containers[1].zzzzzzzz\", unknown field \"spec.contaners\" (did you mean \"containers\"?)",
            ),
            (
                &deployment::ROW,
                json!({"spec": {"replicas": "3"}}),
                "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
            ),
            (
                &deployment::ROW,
                json!({"spec": {"replicas": 1.5}}),
                "json: cannot unmarshal number 1.5 into Go struct field DeploymentSpec.spec.replicas of type int32",
            ),
            (
                &deployment::ROW,
                json!({"spec": {"replicas": 4_294_967_296_i64}}),
                "json: cannot unmarshal number 4294967296 into Go struct field DeploymentSpec.spec.replicas of type int32",
            ),
            (
                &pod::ROW,
                json!({"metadata": {"labels": {"a": 1}}}),
                "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string",
            ),
            (
                &pod::ROW,
                json!({"spec": {"containers": [{"ports": [{"containerPort": "80"}]}]}}),
                "json: cannot unmarshal string into Go struct field ContainerPort.spec.containers.ports.containerPort of type int32",
            ),
            (
                &pod::ROW,
                json!({"spec": {"containers": [{"livenessProbe": {"httpGet": {"port": true}}}]}}),
                "json: cannot unmarshal bool into Go value of type int32",
            ),
            (
                &pod::ROW,
                json!({"spec": {"containers": [{"resources": {"requests": {"cpu": "lots"}}}]}}),
                "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$' \
                 (at spec.containers[0].resources.requests[cpu])",
            ),
            (&secret::ROW, json!({"data": {"k": "not base64!"}}), "illegal base64 data at input byte 3 (at data[k])"),
            (&config_map::ROW, json!([]), "json: cannot unmarshal array into Go value of type v1.ConfigMap"),
        ] {
            let error = decode(row, &object, FieldValidation::Strict).expect_err(expected);
            let kind = row.kind;
            assert_eq!(error.message, format!("{kind} in version \"v1\" cannot be handled as a {kind}: {expected}"));
            assert_eq!(error.reason, Reason::BadRequest);
        }
    }

    #[test]
    fn unknown_fields_may_be_warned_of_or_ignored() {
        let object = json!({"dat": {}});
        let warnings = vec!["unknown field \"dat\" (did you mean \"data\"?)".to_owned()];
        assert_eq!(decode(&config_map::ROW, &object, FieldValidation::Warn), Ok(warnings));
        assert_eq!(decode(&config_map::ROW, &object, FieldValidation::Ignore), Ok(Vec::new()));
        assert_eq!(decode(&config_map::ROW, &json!({"data": null}), FieldValidation::Strict), Ok(Vec::new()));
    }

    #[test]
    fn a_list_may_be_as_long_as_its_items_are_small() {
        let variables = json!({"spec": {"containers": [{"env": vec![json!({"name": "A"}); 60_000]}]}});
        assert_eq!(decode(&pod::ROW, &variables, FieldValidation::Strict), Ok(Vec::new()));
        for (item, count) in [(json!({}), 30_000), (Value::Null, 30_000)] {
            let containers = json!({"spec": {"containers": vec![item; count]}});
            let error = decode(&pod::ROW, &containers, FieldValidation::Ignore).expect_err("too many");
            assert_eq!(error.reason, Reason::RequestEntityTooLarge);
        }
        let unknown = json!({"spec": {"containers": vec![json!({"odd": 1}); 1_000]}});
        let warnings = decode(&pod::ROW, &unknown, FieldValidation::Warn).expect("accepted");
        assert_eq!(warnings[CAUSES_LIMIT..], ["further unknown fields are not listed"]);
    }
}
