//! The API error: Kubernetes' `Status` object as a Rust error, with its reasons and causes.
//! <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/status/>

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Reason of the cause in a 429 from API Priority and Fairness.
pub const FLOW_CONTROL: &str = "FlowControl";
/// The most errors, conflicts or unknown fields that one response lists.
pub const CAUSES_LIMIT: usize = 100;
/// The most text in the causes of one response.
const CAUSES_LIMIT_BYTES: usize = 48 << 10;
/// The longest message of one cause. It has room for the 5 KiB that a CEL rule may return.
const CAUSE_LIMIT_BYTES: usize = 8 << 10;
/// The longest field path or name that an error repeats.
pub const FIELD_LIMIT_BYTES: usize = 1 << 10;
/// The longest message of an error.
const MESSAGE_LIMIT_BYTES: usize = 64 << 10;
/// Stands for what [`shortened`] leaves out.
const ELLIPSIS: &str = "...";

/// Machine-readable reason of a failed request, with its HTTP code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    BadRequest,
    Unauthorized,
    Forbidden,
    NotFound,
    AlreadyExists,
    Conflict,
    Gone,
    Expired,
    Invalid,
    RequestEntityTooLarge,
    UnsupportedMediaType,
    NotAcceptable,
    MethodNotAllowed,
    TooManyRequests,
    InternalError,
    ServiceUnavailable,
    Timeout,
    InsufficientStorage,
    /// A `Status` without a reason.
    Unknown,
}

impl Reason {
    /// HTTP status code.
    pub fn code(self) -> u16 {
        match self {
            Reason::BadRequest => 400,
            Reason::Unauthorized => 401,
            Reason::Forbidden => 403,
            Reason::NotFound => 404,
            Reason::MethodNotAllowed => 405,
            Reason::NotAcceptable => 406,
            Reason::AlreadyExists | Reason::Conflict => 409,
            Reason::Gone | Reason::Expired => 410,
            Reason::RequestEntityTooLarge => 413,
            Reason::UnsupportedMediaType => 415,
            Reason::Invalid => 422,
            Reason::TooManyRequests => 429,
            Reason::InternalError | Reason::Unknown => 500,
            Reason::ServiceUnavailable => 503,
            Reason::Timeout => 504,
            Reason::InsufficientStorage => 507,
        }
    }

    /// Whether the same request may succeed if it is retried.
    pub fn retryable(self) -> bool {
        match self {
            Reason::TooManyRequests | Reason::ServiceUnavailable | Reason::Timeout => true,
            Reason::BadRequest
            | Reason::Unauthorized
            | Reason::Forbidden
            | Reason::NotFound
            | Reason::AlreadyExists
            | Reason::Conflict
            | Reason::Gone
            | Reason::Expired
            | Reason::Invalid
            | Reason::RequestEntityTooLarge
            | Reason::UnsupportedMediaType
            | Reason::NotAcceptable
            | Reason::MethodNotAllowed
            | Reason::InternalError
            | Reason::InsufficientStorage
            | Reason::Unknown => false,
        }
    }
}

/// Which field is wrong and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cause {
    /// `FieldValueInvalid`, `FieldValueRequired`, …
    pub reason: String,
    /// For humans, without the field.
    pub message: String,
    /// Path such as `spec.containers[0].image`.
    pub field: String,
}

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct ApiError {
    /// Machine-readable reason; decides the HTTP code.
    pub reason: Reason,
    /// For humans.
    pub message: String,
    /// Name of the object, where there is one.
    #[serde(default)]
    pub name: String,
    /// Group of the object.
    #[serde(default)]
    pub group: String,
    /// Plural (for Invalid: kind) of the object.
    #[serde(default)]
    pub kind: String,
    /// What is wrong where.
    #[serde(default)]
    pub causes: Vec<Cause>,
    /// When to try again.
    #[serde(default)]
    pub retry_after_seconds: Option<u32>,
    /// A `Status` from another server, such as a webhook, to be forwarded unchanged.
    #[serde(default)]
    pub verbatim: Option<Box<Value>>,
}

impl ApiError {
    /// An error without object details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: shortened(message.into(), MESSAGE_LIMIT_BYTES),
            name: String::new(),
            group: String::new(),
            kind: String::new(),
            causes: Vec::new(),
            retry_after_seconds: None,
            verbatim: None,
        }
    }

    /// Wraps a `Status` from another server, keeping its code and message.
    pub fn verbatim(status: Value) -> Self {
        let reason = serde_json::from_value(status["reason"].clone()).unwrap_or(Reason::InternalError);
        let message = status["message"].as_str().unwrap_or_default().to_owned();
        Self { verbatim: Some(Box::new(status)), ..Self::new(reason, message) }
    }

    /// HTTP status code.
    pub fn code(&self) -> u16 {
        let given = self.verbatim.as_ref().and_then(|status| status["code"].as_u64());
        given.and_then(|code| u16::try_from(code).ok()).unwrap_or_else(|| self.reason.code())
    }

    fn about(reason: Reason, group: &str, plural: &str, name: &str, message: String) -> Self {
        let name = shortened(name.to_owned(), FIELD_LIMIT_BYTES);
        Self { name, group: group.to_owned(), kind: plural.to_owned(), ..Self::new(reason, message) }
    }

    /// 401, which deliberately gives no reason.
    pub fn unauthorized() -> Self {
        Self::new(Reason::Unauthorized, "Unauthorized")
    }

    /// 404 for an unknown path.
    pub fn unknown_path() -> Self {
        Self::new(Reason::NotFound, "the server could not find the requested resource")
    }

    /// 405.
    pub fn not_allowed() -> Self {
        Self::new(Reason::MethodNotAllowed, "the server does not allow this method on the requested resource")
    }

    /// 404 for a missing object.
    pub fn not_found(group: &str, plural: &str, name: &str) -> Self {
        let message = format!("{} {name:?} not found", qualified(plural, group));
        Self::about(Reason::NotFound, group, plural, name, message)
    }

    /// 409 for a name that is taken.
    pub fn already_exists(group: &str, plural: &str, name: &str) -> Self {
        let message = format!("{} {name:?} already exists", qualified(plural, group));
        Self::about(Reason::AlreadyExists, group, plural, name, message)
    }

    /// 409 when every name generated from `generateName` was taken. A retry may succeed.
    pub fn no_free_name(group: &str, plural: &str, name: &str) -> Self {
        let taken = Self::already_exists(group, plural, name);
        let message = format!("{}, the server was not able to generate a unique name for the object", taken.message);
        Self { message, retry_after_seconds: Some(1), ..taken }
    }

    /// 409 for a failed precondition.
    pub fn conflict(group: &str, plural: &str, name: &str, why: &str) -> Self {
        let message = format!("Operation cannot be fulfilled on {} {name:?}: {why}", qualified(plural, group));
        Self::about(Reason::Conflict, group, plural, name, message)
    }

    /// 403 for a request that admission or authorization denies. `name` is empty for collections.
    pub fn forbidden(group: &str, plural: &str, name: &str, why: &str) -> Self {
        let subject = if name.is_empty() { String::new() } else { format!(" {name:?}") };
        let message = format!("{}{subject} is forbidden: {why}", qualified(plural, group));
        Self::about(Reason::Forbidden, group, plural, name, message)
    }

    /// 422 with a cause for each invalid field, up to [`CAUSES_LIMIT`].
    pub fn invalid(group: &str, kind: &str, name: &str, causes: Vec<Cause>) -> Self {
        let name = &shortened(name.to_owned(), FIELD_LIMIT_BYTES);
        let causes = first_causes(causes);
        let texts: Vec<String> = causes.iter().map(|c| format!("{}: {}", c.field, c.message)).collect();
        let list = match texts.as_slice() {
            [one] => one.clone(),
            many => format!("[{}]", many.join(", ")),
        };
        let message = format!("{} {name:?} is invalid: {list}", qualified(kind, group));
        Self { causes, ..Self::about(Reason::Invalid, group, kind, name, message) }
    }

    /// The `Status` object that is sent for it.
    pub fn to_status(&self) -> Value {
        if let Some(status) = &self.verbatim {
            return (**status).clone();
        }
        let mut details = serde_json::Map::new();
        for (key, text) in [("name", &self.name), ("group", &self.group), ("kind", &self.kind)] {
            if !text.is_empty() {
                details.insert(key.to_owned(), json!(text));
            }
        }
        if !self.causes.is_empty() {
            details.insert("causes".to_owned(), json!(self.causes));
        }
        if let Some(seconds) = self.retry_after_seconds {
            details.insert("retryAfterSeconds".to_owned(), json!(seconds));
        }
        let mut status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": self.reason, "details": details, "code": self.reason.code(),
        });
        if let (Reason::Unknown, Some(status)) = (self.reason, status.as_object_mut()) {
            status.remove("reason");
        }
        status
    }

    /// Reads a `Status` object; a reason this version does not know becomes InternalError.
    pub fn from_status(status: &Value) -> Self {
        let text = |v: &Value| v.as_str().unwrap_or_default().to_owned();
        let details = &status["details"];
        Self {
            reason: match &status["reason"] {
                Value::Null => Reason::Unknown,
                reason => serde_json::from_value(reason.clone()).unwrap_or(Reason::InternalError),
            },
            message: text(&status["message"]),
            name: text(&details["name"]),
            group: text(&details["group"]),
            kind: text(&details["kind"]),
            causes: serde_json::from_value(details["causes"].clone()).unwrap_or_default(),
            retry_after_seconds: details["retryAfterSeconds"].as_u64().and_then(|s| u32::try_from(s).ok()),
            verbatim: None,
        }
    }
}

impl Cause {
    /// The cause with its field and message cut to their limits.
    pub fn shortened(self) -> Self {
        let field = shortened(self.field, FIELD_LIMIT_BYTES);
        Self { field, message: shortened(self.message, CAUSE_LIMIT_BYTES), reason: self.reason }
    }
}

/// The causes that fit into a response, and one more that says if any were left out.
fn first_causes(all: Vec<Cause>) -> Vec<Cause> {
    let mut kept = Vec::new();
    let mut bytes = 0;
    for cause in all {
        let cause = cause.shortened();
        bytes += cause.field.len() + cause.message.len();
        if kept.len() == CAUSES_LIMIT || bytes > CAUSES_LIMIT_BYTES {
            let message = "Too many: further errors are not listed; correct these and try again".to_owned();
            // Kubernetes prints an error without a field in this way.
            kept.push(Cause { reason: "FieldValueTooMany".to_owned(), message, field: "<nil>".to_owned() });
            break;
        }
        kept.push(cause);
    }
    kept
}

/// Cuts `text` to at most `limit` bytes. The middle goes, because a message names the problem after the value.
pub fn shortened(text: String, limit: usize) -> String {
    if text.len() <= limit {
        return text;
    }
    let half = limit.saturating_sub(ELLIPSIS.len()) / 2;
    let head = (0..=half).rev().find_map(|end| text.get(..end));
    let tail = (text.len() - half..=text.len()).find_map(|start| text.get(start..));
    [head.unwrap_or_default(), ELLIPSIS, tail.unwrap_or_default()].concat()
}

/// `deployments.apps`, or `pods` in the core group.
pub fn qualified(resource: &str, group: &str) -> String {
    if group.is_empty() { resource.to_owned() } else { format!("{resource}.{group}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_like_kubernetes_and_survives_the_wire() {
        let error = ApiError::not_found("apps", "deployments", "web");
        assert_eq!(error.message, "deployments.apps \"web\" not found");
        assert_eq!(ApiError::from_status(&error.to_status()), error);
        let cause = Cause {
            reason: "FieldValueRequired".into(),
            message: "Required value".into(),
            field: "spec.containers".into(),
        };
        let error = ApiError::invalid("", "Pod", "a", vec![cause]);
        assert_eq!(error.message, "Pod \"a\" is invalid: spec.containers: Required value");
        assert_eq!(error.to_status()["code"], 422);
        assert_eq!(ApiError::from_status(&error.to_status()), error);
    }

    #[test]
    fn an_error_is_short_however_much_is_invalid() {
        let cause = |value: &str| Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {value}: must be short"),
            field: "spec".into(),
        };
        assert_eq!(ApiError::invalid("", "Pod", "a", vec![cause("x"); CAUSES_LIMIT]).causes.len(), CAUSES_LIMIT);
        for value in ["x".to_owned(), "é".repeat(20_000)] {
            let error = ApiError::invalid("", "Pod", &value, vec![cause(&value); 500]);
            assert!(error.causes.len() <= CAUSES_LIMIT + 1);
            assert!(error.causes[0].message.ends_with(": must be short"));
            assert!(error.message.ends_with("further errors are not listed; correct these and try again]"));
            assert!(error.to_status().to_string().len() < 2 * MESSAGE_LIMIT_BYTES);
        }
        assert!(ApiError::new(Reason::BadRequest, "x".repeat(1 << 20)).message.len() <= MESSAGE_LIMIT_BYTES);
    }
}
