//! Parses the editor's text with the gateway's own parser, so that the browser needs none that could disagree with it.

use crate::document;
use kubus_proto::{ApiError, Reason};
use serde_json::Value;

/// The object in one YAML or JSON document.
pub(super) fn object(text: &[u8]) -> Result<Value, ApiError> {
    let invalid = |message: String| ApiError::new(Reason::BadRequest, message);
    let text = std::str::from_utf8(text).map_err(|error| invalid(format!("the manifest is not UTF-8: {error}")))?;
    let document = document::yaml(text).map_err(|error| invalid(format!("invalid YAML: {error}")))?;
    if let Some(field) = document.duplicates.first() {
        return Err(invalid(format!("duplicate field {field:?}; remove one of them")));
    }
    match ["apiVersion", "kind"].into_iter().find(|field| !document.value[field].is_string()) {
        Some(field) => Err(invalid(format!("the manifest has no {field}"))),
        None => Ok(document.value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_what_is_wrong_with_a_manifest() {
        assert_eq!(object(b"apiVersion: v1\nkind: Pod\n").expect("an object")["kind"], "Pod");
        for (text, message) in [
            ("apiVersion: v1\n", "has no kind"),
            ("- a\n", "has no apiVersion"),
            ("apiVersion: v1\nkind: Pod\nkind: Node\n", "duplicate field \"kind\""),
            ("a: [", "invalid YAML"),
        ] {
            let error = object(text.as_bytes()).expect_err(text);
            assert!(error.message.contains(message), "{}", error.message);
        }
    }
}
