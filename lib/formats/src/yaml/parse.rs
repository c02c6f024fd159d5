//! Reads YAML and JSON through `kubus_manifest`, with kubectl's error messages.

use kubus_manifest::{Dialect, Warning};
use serde_json::Value;

/// A YAML syntax error, with its line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("error converting YAML to JSON: yaml: line {line}: {reason}")]
pub struct YamlError {
    /// Line, from 1.
    pub line: u64,
    /// Column, from 1.
    pub column: u64,
    /// What is wrong, with the column where it is known.
    pub reason: String,
}

impl From<kubus_manifest::Error> for YamlError {
    fn from(kubus_manifest::Error { line, column, reason }: kubus_manifest::Error) -> Self {
        Self { line: line as u64, column: column as u64, reason: format!("{reason} (column {column})") }
    }
}

/// Every document of `text` that is not empty. A repeated key is an error, because the caller cannot warn about it.
pub fn parse_documents(text: &str) -> Result<Vec<Value>, YamlError> {
    let parsed = kubus_manifest::parse_text(text, Dialect::Kubernetes)?;
    let loses_text = |warning: &Warning| matches!(warning, Warning::RepeatedKey { .. } | Warning::IgnoredText { .. });
    match parsed.warnings.into_iter().find(loses_text) {
        Some(warning) => Err(warning.into_error().into()),
        None => Ok(parsed.documents),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn documents_are_read_as_kubectl_reads_them() {
        for (text, expected) in [
            ("a: 1\n---\nb: yes\n", vec![json!({"a": 1}), json!({"b": true})]),
            ("---\n# nothing\n---\na: b\n", vec![json!({"a": "b"})]),
            ("mode: 0644\n", vec![json!({"mode": 420})]),
            ("{\"a\": [1, null]}", vec![json!({"a": [1, null]})]),
            ("at: 2022-09-06T10:46:52Z\n", vec![json!({"at": "2022-09-06T10:46:52Z"})]),
            ("a: &x {b: 1}\nc: *x\n", vec![json!({"a": {"b": 1}, "c": {"b": 1}})]),
            ("", vec![]),
        ] {
            assert_eq!(parse_documents(text).expect(text), expected, "{text:?}");
        }
        let read = kubus_manifest::parse_text("a: y\nb: on\nc: true\nmode: 0644\n", Dialect::Kustomize).expect("YAML");
        assert_eq!(read.documents, [json!({"a": "y", "b": "on", "c": true, "mode": 420})]);
    }

    #[test]
    fn errors_say_the_line() {
        for (text, line) in [
            ("a: 1\nb: 2\nc: d: e\n", 3),
            ("a: 1\na: 2\n", 2),
            ("a:\n  - b\n - c\n", 3),
            ("a: [1, 2\nb: 3\n", 2),
            ("a: \"open\n", 2),
            ("a:\n\tb: 1\n", 2),
        ] {
            let error = parse_documents(text).expect_err(text);
            assert!(error.line.abs_diff(line) <= 1, "{text:?}: {error}");
            assert!(!error.reason.contains('\n'), "{error}");
        }
        let error = parse_documents("a: 1\nb: 2\na: 3\n").expect_err("duplicate");
        assert!(error.to_string().contains("line 3") && error.to_string().contains('a'), "{error}");
    }
}
