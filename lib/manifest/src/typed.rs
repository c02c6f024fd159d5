//! Reads a configuration file into its type.

use crate::{Dialect, Error, Warning, parse_text};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Why a text is not a value of the expected type.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TypedError {
    /// It is neither YAML nor JSON, or a part of it would be lost.
    #[error(transparent)]
    Syntax(#[from] Error),
    /// It does not have exactly one document.
    #[error("expected one document, but found {0}")]
    Documents(usize),
    /// A field is missing, unknown or of the wrong type.
    #[error(transparent)]
    Field(#[from] serde_json::Error),
}

/// Reads the only document of `text`. A repeated key is an error, and as in Go, a null field counts as absent.
pub fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, TypedError> {
    let parsed = parse_text(text, Dialect::Kubernetes)?;
    let loses_text = |warning: &Warning| matches!(warning, Warning::RepeatedKey { .. } | Warning::IgnoredText { .. });
    if let Some(warning) = parsed.warnings.into_iter().find(loses_text) {
        return Err(warning.into_error().into());
    }
    let [mut document] = <[Value; 1]>::try_from(parsed.documents).map_err(|all| TypedError::Documents(all.len()))?;
    remove_nulls(&mut document);
    Ok(serde_json::from_value(document)?)
}

/// Removes the null fields at every depth, which Go reads as absent.
pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn one_document_is_read_without_its_null_fields() {
        let read = |text| from_str::<BTreeMap<String, Vec<u32>>>(text).map_err(|error| error.to_string());
        assert_eq!(read("---\na: [010]\nb:\n"), Ok(BTreeMap::from([("a".to_owned(), vec![8])])));
        for (text, expected) in
            [("", "found 0"), ("a: []\n---\nb: []", "found 2"), ("a: []\na: []", "line 2"), ("a: b", "invalid type")]
        {
            assert!(read(text).is_err_and(|error| error.contains(expected)), "{text}");
        }
    }
}
