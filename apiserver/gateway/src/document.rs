//! Parses JSON and YAML request bodies, and reports their duplicate fields.

use kubus_manifest::{Parsed, Warning};
use serde_json::Value;

/// A parsed document.
#[derive(Clone, Debug, PartialEq)]
pub struct Document {
    /// The content. For a duplicate field, the last value wins.
    pub value: Value,
    /// Paths of duplicate fields, such as `spec.containers[0].image`.
    pub duplicates: Vec<String>,
}

impl Document {
    fn new(value: Value, warnings: Vec<Warning>) -> Self {
        let mut duplicates = Vec::new();
        for warning in warnings {
            if let Warning::RepeatedKey { path, .. } = warning
                && !duplicates.contains(&path)
            {
                duplicates.push(path);
            }
        }
        Self { value, duplicates }
    }
}

/// Parses one JSON document.
pub fn json(text: &[u8]) -> Result<Document, serde_json::Error> {
    kubus_manifest::parse_json(text).map(|(value, warnings)| Document::new(value, warnings))
}

/// Parses one YAML document as Kubernetes does. The error is a single line.
pub fn yaml(text: &str) -> Result<Document, String> {
    let Parsed { mut documents, warnings } = kubus_manifest::parse_body(text).map_err(|error| error.to_string())?;
    // Kubernetes drops what follows the first document, and reports success.
    if let Some(ignored) = warnings.iter().find(|warning| matches!(warning, Warning::IgnoredText { .. })) {
        return Err(ignored.clone().into_error().to_string());
    }
    if documents.len() > 1 {
        return Err(format!("the body has {} documents; send each in its own request", documents.len()));
    }
    Ok(Document::new(documents.pop().unwrap_or_default(), warnings))
}

/// The first repeated key of a YAML document, with its line, as Kubernetes words it.
pub(crate) fn repeated_key(text: &str) -> Option<String> {
    let warnings = kubus_manifest::parse_body(text).ok()?.warnings;
    let error = warnings.into_iter().find(|warning| matches!(warning, Warning::RepeatedKey { .. }))?.into_error();
    Some(format!("line {}: {}", error.line, error.reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn fields_given_twice_are_noticed_and_the_last_one_counts() {
        let twice = json!({"a": 2, "b": {"c": [{"d": 3}, {"d": 1}]}, "e": null});
        for (text, expected, duplicates) in [
            (r#"{"a":1}"#, json!({"a": 1}), vec![]),
            (r#"{"a":1,"a":2,"b":{"c":[{"d":1,"d":2,"d":3},{"d":1}]},"e":null}"#, twice.clone(), vec!["a", "b.c[0].d"]),
            (r#"[1,-2,3.5,18446744073709551615,true,"x"]"#, json!([1, -2, 3.5, u64::MAX, true, "x"]), vec![]),
        ] {
            let expected =
                Document { value: expected, duplicates: duplicates.into_iter().map(str::to_owned).collect() };
            assert_eq!(json(text.as_bytes()).expect(text), expected, "{text}");
            assert_eq!(yaml(text).expect(text), expected, "{text}");
        }
        let text = "a: 1\na: 2\nb:\n  c:\n  - d: 1\n    d: 3\n  - d: 1\ne:\n";
        let read = yaml(text).expect("YAML");
        assert_eq!((read.value, read.duplicates), (twice, vec!["a".to_owned(), "b.c[0].d".to_owned()]));
        for text in [text, "{\"a\": 1,\n\"a\": 2}"] {
            assert_eq!(repeated_key(text).as_deref(), Some("line 2: key \"a\" already set in map"));
        }
    }

    #[test]
    fn yaml_is_read_as_kubernetes_reads_it() {
        for (text, expected) in [
            ("on: yes\nmode: 0644\n", json!({"true": true, "mode": 420})),
            ("---\nid: 41e7203\nlist: '[\n]'\nsize: 2.0\n---\n", json!({"id": "41e7203", "list": "[ ]", "size": 2})),
            ("at: 2022-09-06T10:46:52Z\n", json!({"at": "2022-09-06T10:46:52Z"})),
            ("a: &x {b: 1}\nc: *x\n", json!({"a": {"b": 1}, "c": {"b": 1}})),
            ("1: a\ntrue: b\n", json!({"1": "a", "true": "b"})),
            ("text: |\n  a\n  b\n", json!({"text": "a\nb\n"})),
        ] {
            assert_eq!(yaml(text).expect(text).value, expected, "{text}");
        }
    }

    #[test]
    fn what_is_no_document_is_refused() {
        for text in ["{", "{} x", "a: [", "a: .nan"] {
            assert!(json(text.as_bytes()).is_err(), "{text}");
        }
        for text in ["a: [", "a: b: c", "a: .nan", "a: 1\n---\nb: 2", "{} {}", " a: 1\nb: 2"] {
            assert!(yaml(text).is_err(), "{text}");
        }
    }
}
