//! SubjectAccessReview and its self and local variants.

use super::Review;
use crate::authorize::components::Role;
use crate::authorize::{self, Attributes, Decision};
use kubus_proto::status::Cause;
use kubus_proto::user::UserInfo;
use kubus_proto::{ApiError, CERTIFICATE_KEY};
use kubus_schema::causes;
use serde_json::{Value, json};

const GROUP: &str = "authorization.k8s.io";

/// SelfSubjectAccessReview.
pub fn own(review: &Review<'_>) -> Result<Value, ApiError> {
    let caller = &review.call.caller;
    refuse_invalid(review, validate_attributes(&review.body["spec"]))?;
    decide(review, caller.part, &caller.user)
}

/// SubjectAccessReview.
pub fn subject(review: &Review<'_>) -> Result<Value, ApiError> {
    refuse_invalid(review, validate_spec(&review.body["spec"]))?;
    let user = user(&review.body["spec"]);
    // Nodes have no revocation list, so they name the key of a client certificate among the user's extra attributes.
    let mut keys = user.extra.get(CERTIFICATE_KEY).into_iter().flatten();
    if keys.any(|key| review.api.join_handler.as_ref().is_some_and(|handler| handler.is_revoked(key))) {
        return Ok(json!({"allowed": false, "denied": true, "reason": "the client certificate is revoked"}));
    }
    decide(review, None, &user)
}

/// LocalSubjectAccessReview.
pub fn local_subject(review: &Review<'_>) -> Result<Value, ApiError> {
    let spec = &review.body["spec"];
    let mut errors = validate_spec(spec);
    if spec["nonResourceAttributes"].is_object() {
        errors.push(causes::invalid(
            "spec.nonResourceAttributes",
            spec["nonResourceAttributes"].clone(),
            "disallowed on this kind of request",
        ));
    }
    let requested = &spec["resourceAttributes"]["namespace"];
    if spec["resourceAttributes"].is_object() && requested != review.call.path.namespace.as_str() {
        let detail = "must match metadata.namespace";
        errors.push(causes::invalid("spec.resourceAttributes.namespace", requested.clone(), detail));
    }
    refuse_invalid(review, errors)?;
    decide(review, None, &user(spec))
}

fn refuse_invalid(review: &Review<'_>, errors: Vec<Cause>) -> Result<(), ApiError> {
    if errors.is_empty() { Ok(()) } else { Err(ApiError::invalid(GROUP, review.call.row().kind, "", errors)) }
}

fn validate_attributes(spec: &Value) -> Vec<Cause> {
    let (resource, path) = (spec["resourceAttributes"].is_object(), spec["nonResourceAttributes"].is_object());
    match (resource, path) {
        (true, true) => {
            let detail = "cannot be specified in combination with resourceAttributes";
            vec![causes::invalid("spec.nonResourceAttributes", spec["nonResourceAttributes"].clone(), detail)]
        }
        (false, false) => {
            let detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified";
            vec![causes::invalid("spec.resourceAttributes", Value::Null, detail)]
        }
        _ => Vec::new(),
    }
}

fn validate_spec(spec: &Value) -> Vec<Cause> {
    let mut errors = validate_attributes(spec);
    let groups = spec["groups"].as_array().is_some_and(|groups| !groups.is_empty());
    if spec["user"].as_str().unwrap_or_default().is_empty() && !groups {
        errors.push(causes::invalid("spec.user", "", "at least one of user or group must be specified"));
    }
    errors
}

/// The user a review is about.
fn user(spec: &Value) -> UserInfo {
    let text = |key: &str| spec[key].as_str().unwrap_or_default().to_owned();
    UserInfo {
        name: text("user"),
        uid: text("uid"),
        groups: serde_json::from_value(spec["groups"].clone()).unwrap_or_default(),
        extra: serde_json::from_value(spec["extra"].clone()).unwrap_or_default(),
    }
}

fn decide(review: &Review<'_>, component: Option<Role>, user: &UserInfo) -> Result<Value, ApiError> {
    let spec = &review.body["spec"];
    let (requested, path) = (&spec["resourceAttributes"], &spec["nonResourceAttributes"]);
    let text = |key: &str| requested[key].as_str().unwrap_or_default();
    let decision = review.call.access.with_context(review.state, |context| {
        if path.is_object() {
            let text = |key: &str| path[key].as_str().unwrap_or_default();
            return authorize::decide_path(component, user, text("verb"), text("path"), context);
        }
        let wanted = Attributes {
            verb: text("verb"),
            group: text("group"),
            resource: text("resource"),
            subresource: text("subresource"),
            namespace: text("namespace"),
            name: text("name"),
            ..Attributes::default()
        };
        authorize::decide(component, user, &wanted, context)
    });
    let Decision { allowed, reason } = decision;
    let mut status = json!({"allowed": allowed});
    if !reason.is_empty() {
        status["reason"] = json!(reason);
    }
    Ok(status)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_says_about_whom_and_what_it_is() {
        for (spec, fields) in [
            (json!({"user": "a", "resourceAttributes": {}}), vec![]),
            (json!({"groups": ["a"], "nonResourceAttributes": {}}), vec![]),
            (json!({"user": "a"}), vec!["spec.resourceAttributes"]),
            (
                json!({"resourceAttributes": {}, "nonResourceAttributes": {}}),
                vec!["spec.nonResourceAttributes", "spec.user"],
            ),
        ] {
            let found: Vec<String> = validate_spec(&spec).into_iter().map(|cause| cause.field).collect();
            assert_eq!(found, fields, "{spec}");
        }
    }
}
