//! The strategy of custom resources: pruning, defaulting, preparation and validation according to their CRD.

use super::kind::Custom;
use super::schema::{
    check_changed_values, check_embedded, check_lists, coerce_embedded, coerce_metadata, fill_in, measure_defaults,
};
use crate::strategy::{
    FieldValidation, NameRule, check_metadata, first_unknown_fields, prepare, validate_metadata_update,
};
use kubus_proto::decoded_size::Meter;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, Reason};
use kubus_schema::causes::Causes;
use serde_json::{Map, Value, json};

/// The message when CEL rules are skipped.
const RULES_SKIPPED: &str = "some validation rules were not checked because the object was invalid; correct the existing \
    errors to complete validation";
/// Field errors that prevent CEL rules from running.
const BLOCKING: [&str; 5] =
    ["FieldValueNotSupported", "FieldValueRequired", "FieldValueTooLong", "FieldValueTooMany", "FieldValueTypeInvalid"];

/// The part of an object whose values are validated. CEL rules always see all of it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Whole,
    Status,
}

impl Custom {
    /// Decodes a request's object: prunes unknown fields and reports them according to `validation`.
    pub fn receive(&self, object: &mut Value, validation: FieldValidation) -> Result<Vec<String>, ApiError> {
        let row = self.row();
        let refused = |why: String| {
            let (kind, version) = (row.kind, row.version);
            let message = format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}");
            ApiError::new(Reason::BadRequest, message)
        };
        let mut unknown = self.version().prune(object);
        // The CRD's schema does not cover `metadata`, so check it against `ObjectMeta`.
        coerce_metadata("", object, &mut unknown).map_err(|error| refused(error.to_string()))?;
        coerce_embedded(&self.version().schema, "", object, &mut unknown)
            .map_err(|error| refused(error.to_string()))?;
        measure_defaults(&self.version().schema, object, &Meter::default())?;
        let messages = first_unknown_fields(unknown.iter().map(|path| format!("unknown field {path:?}")));
        match validation {
            FieldValidation::Strict if !messages.is_empty() => {
                Err(refused(format!("strict decoding error: {}", messages.join(", "))))
            }
            FieldValidation::Ignore => Ok(Vec::new()),
            FieldValidation::Strict | FieldValidation::Warn => Ok(messages),
        }
    }

    /// Applies the schema's defaults.
    pub fn default(&self, object: &mut Value) {
        fill_in(&self.version().schema, object);
    }

    /// Sets generation 1. With a status subresource, also replaces the client's status with the schema's default.
    pub fn prepare_create(&self, object: &mut Value) {
        if self.version().has_status
            && let Some(fields) = object.as_object_mut()
        {
            fields.remove("status");
            self.default(object);
        }
        object["metadata"]["generation"] = json!(1);
    }

    /// Restores the fields that an update of the main resource may not change.
    pub fn prepare_update(&self, new: &mut Value, old: &Value) {
        if self.version().has_status {
            prepare::keep_status(new, old);
        } else {
            prepare::keep_metadata(new, old);
        }
    }

    /// Whether an update increments `metadata.generation`: any change outside `metadata` and the status subresource
    /// does.
    pub fn spec_changed(&self, new: &Value, old: &Value) -> bool {
        let has_status = self.version().has_status;
        let counted = |object: &Value| -> Map<String, Value> {
            let fields = object.as_object().into_iter().flatten();
            let counts = |key: &str| key != "metadata" && !(has_status && key == "status");
            fields.filter(|(key, _)| counts(key)).map(|(key, value)| (key.clone(), value.clone())).collect()
        };
        counted(new) != counted(old)
    }

    /// Validates a new object, after defaulting and preparation.
    pub fn validate(&self, object: &Value) -> Vec<Cause> {
        let mut causes = Causes::default();
        causes.extend(check_metadata(&object["metadata"], self.row().namespaced, NameRule::DnsSubdomain));
        self.check(object, None, Scope::Whole, &mut causes);
        causes.into()
    }

    /// Validates an update. Values that it leaves unchanged need not satisfy the schema (ratcheting).
    pub fn validate_update(&self, new: &Value, old: &Value) -> Vec<Cause> {
        let mut causes = Causes::default();
        causes.extend(validate_metadata_update(new, old));
        self.check(new, Some(old), Scope::Whole, &mut causes);
        causes.into()
    }

    /// Validates an update of the status subresource.
    pub(crate) fn validate_status(&self, new: &Value, old: &Value) -> Vec<Cause> {
        let mut causes = Causes::default();
        causes.extend(validate_metadata_update(new, old));
        self.check(new, Some(old), Scope::Status, &mut causes);
        causes.into()
    }

    /// Gives the embedded resources of a stored object the form that they have in a request, so that the two compare.
    pub(crate) fn canonicalize(&self, object: &mut Value) {
        // A stored value that does not decode stays as it is.
        _ = coerce_embedded(&self.version().schema, "", object, &mut Vec::new());
    }

    fn check(&self, object: &Value, old: Option<&Value>, scope: Scope, causes: &mut Causes) {
        let version = self.version();
        let schema = &version.schema;
        let start = causes.len();
        if scope == Scope::Whole {
            check_embedded(schema, "", object, causes);
            check_changed_values(schema, "", object, old, causes);
        } else if let (Some(shape), Some(status)) = (schema.field("status"), object.get("status")) {
            check_changed_values(shape, "status", status, old.and_then(|old| old.get("status")), causes);
        }
        let duplicates = |object: &Value| {
            let mut found = Causes::default();
            check_lists(schema, "", object, &mut found);
            found
        };
        // As in Kubernetes, an object that already has a duplicate may have any.
        let found = duplicates(object);
        if !found.is_empty() && old.is_none_or(|old| duplicates(old).is_empty()) {
            causes.extend(found);
        }
        if version.rules.is_empty() {
            return;
        }
        if causes[start..].iter().any(|cause| BLOCKING.contains(&cause.reason.as_str())) {
            let message = format!("Invalid value: \"null\": {RULES_SKIPPED}");
            let cause = Cause { reason: "FieldValueInvalid".to_owned(), message, field: "<nil>".to_owned() };
            causes.push(cause);
            return;
        }
        causes.extend(version.rules.check(schema, object, old));
    }

    /// Prunes and defaults a stored object, which may predate the current schema.
    pub fn refresh(&self, object: &mut Value) {
        self.version().prune(object);
        self.canonicalize(object);
        self.default(object);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::custom::CustomKind;
    use std::sync::Arc;

    fn custom(has_status: bool) -> Custom {
        custom_with(has_status, json!({"type": "object", "properties": {"replicas": {"type": "integer"}}}))
    }

    fn custom_with(has_status: bool, status: Value) -> Custom {
        let subresources = if has_status { json!({"status": {}}) } else { json!({}) };
        let definition = json!({
            "metadata": {"name": "renderfarms.example.com"},
            "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "renderfarms", "kind": "RenderFarm"},
                "versions": [{"name": "v1", "served": true, "storage": true, "subresources": subresources,
                    "schema": {"openAPIV3Schema": {"type": "object", "required": ["spec"], "properties": {
                        "spec": {"type": "object", "required": ["size"], "properties": {
                            "size": {"type": "string", "minLength": 3}, "replicas": {"type": "integer", "default": 1,
                                "x-kubernetes-validations": [{"rule": "self < 10", "message": "too many"}]}}},
                        "status": status}}}}]},
        });
        Custom::new(Arc::new(CustomKind::read(&definition, 1).expect("kind")), "v1").expect("version")
    }

    fn object(spec: Value) -> Value {
        json!({"apiVersion": "example.com/v1", "kind": "RenderFarm", "metadata": {"name": "a", "namespace": "b"}, "spec": spec})
    }

    #[test]
    fn unknown_fields_are_dropped_warned_of_or_refused() {
        let mut sent = object(json!({"size": "4x3", "odd": 1}));
        sent["metadata"]["odd"] = json!(1);
        let warnings = custom(true).receive(&mut sent.clone(), FieldValidation::Warn).expect("taken");
        assert_eq!(warnings, ["unknown field \"spec.odd\"", "unknown field \"metadata.odd\""]);
        let error = custom(true).receive(&mut sent.clone(), FieldValidation::Strict).expect_err("strict");
        assert_eq!(
            error.message,
            "RenderFarm in version \"v1\" cannot be handled as a RenderFarm: strict decoding error: unknown field \"spec.odd\", \
             unknown field \"metadata.odd\""
        );
        let mut taken = sent;
        assert_eq!(custom(true).receive(&mut taken, FieldValidation::Ignore), Ok(Vec::new()));
        assert_eq!(taken, object(json!({"size": "4x3"})));
        let mut wrong = object(json!({}));
        wrong["metadata"]["labels"] = json!({"a": 1});
        let error = custom(true).receive(&mut wrong, FieldValidation::Warn).expect_err("labels are text");
        assert!(error.message.contains("cannot unmarshal number into Go struct field"), "{}", error.message);
    }

    #[test]
    fn long_lists_get_bounded_errors_warnings_and_defaults() {
        let list_of = |item: Value| {
            let list = json!({"type": "array", "items": {"type": "object", "properties": {"a": item}}});
            custom_with(false, json!({"type": "object", "properties": {"list": list}}))
        };
        let with_items = |item: Value| {
            let mut object = object(json!({"size": "4x3"}));
            object["status"] = json!({"list": vec![item; 2_000]});
            object
        };
        let ruled = list_of(json!({"type": "integer", "x-kubernetes-validations": [{"rule": "self > 0"}]}));
        assert_eq!(ruled.validate(&with_items(json!({"a": 0}))).len(), 101);
        assert_eq!(ruled.validate(&with_items(json!({"a": "text"}))).len(), 101);
        let warnings = ruled.receive(&mut with_items(json!({"b": 0})), FieldValidation::Warn).expect("accepted");
        assert_eq!(warnings[100..], ["further unknown fields are not listed"]);

        let defaulted = list_of(json!({"type": "string", "default": "x".repeat(100_000)}));
        assert_eq!(defaulted.receive(&mut with_items(json!({"a": "own"})), FieldValidation::Warn), Ok(Vec::new()));
        let error = defaulted.receive(&mut with_items(json!({})), FieldValidation::Warn).expect_err("200 MB");
        assert_eq!(error.reason, Reason::RequestEntityTooLarge);
    }

    #[test]
    fn rules_wait_for_a_valid_object() {
        let said = |spec: Value| {
            let causes = custom(true).validate(&object(spec));
            causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect::<Vec<_>>()
        };
        assert_eq!(said(json!({"size": "4x3", "replicas": 3})), Vec::<String>::new());
        assert_eq!(
            said(json!({"size": "4x3", "replicas": 30})),
            ["spec.replicas: Invalid value: \"integer\": too many"]
        );
        assert_eq!(
            said(json!({"replicas": 30})),
            ["spec.size: Required value".to_owned(), format!("<nil>: Invalid value: \"null\": {RULES_SKIPPED}")]
        );
    }

    #[test]
    fn existing_errors_are_ratcheted() {
        let old = object(json!({"size": "x", "replicas": 3}));
        let mut new = old.clone();
        new["metadata"]["labels"] = json!({"a": "b"});
        assert_eq!(custom(true).validate_update(&new, &old), Vec::new());
        new["spec"]["size"] = json!("y");
        assert_eq!(custom(true).validate_update(&new, &old).len(), 1);
        // A rule gives the same error for both values.
        let [old, new] = [11, 5_000].map(|replicas| object(json!({"size": "4x3", "replicas": replicas})));
        assert_eq!(custom(true).validate_update(&old, &old), Vec::new());
        assert_eq!(custom(true).validate_update(&new, &old).len(), 1);
        let without_spec = json!({"metadata": old["metadata"], "status": {"replicas": 1}});
        assert_eq!(custom(true).validate_status(&without_spec, &json!({"metadata": old["metadata"]})), Vec::new());
    }

    #[test]
    fn generations_count_all_but_metadata_and_status() {
        let old = object(json!({"size": "4x3"}));
        let mut status = old.clone();
        status["status"] = json!({"replicas": 1});
        assert!(!custom(true).spec_changed(&status, &old) && custom(false).spec_changed(&status, &old));
        let mut labels = old.clone();
        labels["metadata"]["labels"] = json!({"a": "b"});
        assert!(!custom(false).spec_changed(&labels, &old));
        let mut created = status.clone();
        custom(true).prepare_create(&mut created);
        assert_eq!((&created["status"], &created["metadata"]["generation"]), (&Value::Null, &json!(1)));
        custom(false).prepare_create(&mut status);
        assert_eq!(status["status"], json!({"replicas": 1}));
    }

    #[test]
    fn a_new_status_comes_from_schema_defaults() {
        let phase = json!({"type": "object", "properties": {"phase": {"type": "string", "default": "Pending"}}});
        let mut filled = phase.clone();
        filled["default"] = json!({"replicas": 0});
        filled["properties"]["replicas"] = json!({"type": "integer"});
        for (schema, expected) in [(phase, Value::Null), (filled, json!({"phase": "Pending", "replicas": 0}))] {
            let mut created = object(json!({"size": "4x3"}));
            created["status"] = json!({"phase": "Done"});
            custom_with(true, schema).prepare_create(&mut created);
            assert_eq!(created["status"], expected);
        }
    }
}
