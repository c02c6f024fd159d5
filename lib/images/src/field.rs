//! Reads the values of a `registries.yaml` as k3s' YAML decoder does.

use crate::file::{FILE_LIMIT_BYTES, FileError, Result};
use kubus_manifest::Spelled;
use serde_json::Value;
use std::cell::RefCell;
use std::path::Path;

/// An unknown field within this edit distance of a missing one is taken for a misspelling.
const MISSPELLING_DISTANCE: usize = 2;

/// A value with its path for errors. As in Go, null and the empty text count as absent. Errors never quote a value, which
/// may be a password.
pub(crate) struct Field<'a> {
    path: String,
    value: &'a Value,
    spelled: Option<&'a Spelled>,
    warnings: &'a RefCell<Vec<String>>,
}

impl<'a> Field<'a> {
    pub fn root(value: &'a Value, spelled: Option<&'a Spelled>, warnings: &'a RefCell<Vec<String>>) -> Self {
        Self { path: String::new(), value, spelled, warnings }
    }

    /// Warns that the field has no effect.
    pub fn ignore(&self, cause: &str) {
        self.warnings.borrow_mut().push(self.error(format!("ignored: {cause}")).to_string());
    }

    /// An invalid field is an error where pulls must not reach the registry itself, and otherwise a warning.
    pub fn refuse_or_ignore(&self, is_exclusive: bool, cause: &str) -> Result<()> {
        if is_exclusive {
            return Err(self.error(cause));
        }
        self.ignore(cause);
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.value.is_null() || self.value.as_object().is_some_and(|entries| entries.is_empty())
    }

    pub fn error(&self, cause: impl ToString) -> FileError {
        FileError::Field(self.path.trim_start_matches('.').to_owned(), cause.to_string())
    }

    pub fn child(&self, key: &str) -> Self {
        let is_word = key.chars().all(|c| c.is_ascii_alphabetic() || c == '_');
        let path = if is_word { format!("{}.{key}", self.path) } else { format!("{}.{key:?}", self.path) };
        let spelled = match self.spelled {
            Some(Spelled::Map(entries)) => entries.iter().find(|(name, _)| name == key).map(|(_, value)| value),
            _ => None,
        };
        Self { path, value: &self.value[key], spelled, warnings: self.warnings }
    }

    fn typed<T>(&self, convert: fn(&'a Value) -> Option<T>, expected: &str) -> Result<Option<T>> {
        match convert(self.value) {
            None if !self.value.is_null() => Err(self.error(format!("expected {expected}"))),
            value => Ok(value),
        }
    }

    pub fn keys(&self) -> Result<Vec<&'a String>> {
        Ok(self.typed(Value::as_object, "a mapping")?.into_iter().flat_map(|entries| entries.keys()).collect())
    }

    pub fn fields<const N: usize>(&self, names: [&str; N]) -> Result<[Self; N]> {
        let expected = format!("unknown field; expected one of {}", names.join(", "));
        for key in self.keys()?.into_iter().filter(|key| !names.contains(&key.as_str())) {
            let unknown = self.child(key);
            let mut missing = names.iter().filter(|name| self.value.get(name).is_none());
            // Without the field that was meant, pulls could bypass a mirror.
            if missing.any(|name| strsim::levenshtein(name, &key.to_lowercase()) <= MISSPELLING_DISTANCE) {
                return Err(unknown.error(expected));
            }
            if !unknown.is_empty() {
                unknown.ignore(&expected);
            }
        }
        Ok(names.map(|name| self.child(name)))
    }

    pub fn items(&self) -> Result<Vec<Self>> {
        let items = self.typed(Value::as_array, "a list")?.into_iter().flatten().enumerate();
        Ok(items
            .map(|(index, value)| Self {
                path: format!("{}[{index}]", self.path),
                value,
                spelled: None,
                warnings: self.warnings,
            })
            .collect())
    }

    pub fn text(&self) -> Result<Option<&'a str>> {
        // A password such as 007 or yes counts as it is written.
        if let (Value::Number(_) | Value::Bool(_), Some(Spelled::Scalar { text, .. })) = (self.value, self.spelled) {
            return Ok(Some(text));
        }
        Ok(self.typed(Value::as_str, "text; put it in quotes")?.filter(|text| !text.is_empty()))
    }

    pub fn boolean(&self) -> Result<Option<bool>> {
        self.typed(Value::as_bool, "true or false")
    }

    /// The text of the file that it names.
    pub fn file(&self, directory: &Path) -> Result<Option<String>> {
        let Some(path) = self.text()?.map(|path| directory.join(path)) else { return Ok(None) };
        let text = kubus_manifest::read_text(&path, FILE_LIMIT_BYTES);
        text.map(Some).map_err(|error| self.error(format!("cannot read {}: {error}", path.display())))
    }
}
