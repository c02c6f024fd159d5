//! A JSON value with its field path, for validation without a typed object. Decoding has already checked the types.

use super::labels::validate_label_selector;
use super::path::FieldPath;
use kubus_schema::causes::{Causes, duplicate, forbidden, invalid, not_supported, required};
use serde_json::Value;
use std::collections::BTreeSet;

/// A value and its field path. A missing value is null.
#[derive(Clone, Copy, Debug)]
pub struct At<'a> {
    /// The value.
    pub value: &'a Value,
    /// Its field path.
    pub path: FieldPath<'a>,
}

impl<'a> At<'a> {
    /// A top-level field of `object`.
    pub fn root(object: &'a Value, field: &'a str) -> Self {
        Self { value: &object[field], path: FieldPath::root(field) }
    }

    /// A field of this value.
    pub fn field(&'a self, name: &'a str) -> At<'a> {
        At { value: &self.value[name], path: self.path.field(name) }
    }

    /// The items of this list.
    pub fn items(&'a self) -> impl Iterator<Item = At<'a>> {
        let items = self.value.as_array().into_iter().flatten().enumerate();
        items.map(|(i, value)| At { value, path: self.path.index(i) })
    }

    /// The entries of this map.
    pub fn entries(&'a self) -> impl Iterator<Item = (&'a str, At<'a>)> {
        let entries = self.value.as_object().into_iter().flatten();
        entries.map(|(key, value)| (key.as_str(), At { value, path: self.path.key(key) }))
    }

    /// The string, or `""` if the value is not a string.
    pub fn text(&self) -> &'a str {
        self.value.as_str().unwrap_or_default()
    }

    /// The number, if there is one.
    pub fn number(&self) -> Option<i64> {
        self.value.as_i64()
    }

    /// How many items a list or a map has.
    pub fn len(&self) -> usize {
        match self.value {
            Value::Array(items) => items.len(),
            Value::Object(fields) => fields.len(),
            _ => 0,
        }
    }

    /// Whether the value is unset.
    pub fn is_null(&self) -> bool {
        self.value.is_null()
    }

    /// Whether the value is unset, or an empty string, list or map.
    pub fn is_empty(&self) -> bool {
        match self.value {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Array(_) | Value::Object(_) => self.len() == 0,
            Value::Bool(_) | Value::Number(_) => false,
        }
    }

    /// Adds an `Invalid value` error.
    pub fn invalid(&self, detail: impl AsRef<str>, causes: &mut Causes) {
        if !causes.is_full() {
            causes.push(invalid(self.path, self.value.clone(), detail));
        }
    }

    /// Adds a `Forbidden` error.
    pub fn forbidden(&self, detail: impl AsRef<str>, causes: &mut Causes) {
        causes.push(forbidden(self.path, detail));
    }

    /// Adds a `Required value` error.
    pub fn missing(&self, detail: &str, causes: &mut Causes) {
        causes.push(required(self.path, detail));
    }

    /// Requires a non-empty value. Returns whether there is one.
    pub fn require(&self, detail: &str, causes: &mut Causes) -> bool {
        let given = !self.is_empty();
        if !given {
            self.missing(detail, causes);
        }
        given
    }

    /// Validates an optional string with `rule`.
    pub fn follow(&self, rule: fn(&str) -> Vec<String>, causes: &mut Causes) {
        if !self.is_empty() {
            rule(self.text()).into_iter().for_each(|problem| self.invalid(problem, causes));
        }
    }

    /// Validates a required string with `rule`.
    pub fn require_text(&self, rule: fn(&str) -> Vec<String>, causes: &mut Causes) {
        if self.require("", causes) {
            self.follow(rule, causes);
        }
    }

    /// Validates an optional enum. Returns whether it is valid.
    pub fn one_of(&self, supported: &[&str], causes: &mut Causes) -> bool {
        let good = self.is_null() || supported.contains(&self.text());
        if !good {
            causes.push(not_supported(self.path, self.value.clone(), supported));
        }
        good
    }

    /// Validates a required enum.
    pub fn require_one_of(&self, supported: &[&str], causes: &mut Causes) {
        if self.require("", causes) {
            self.one_of(supported, causes);
        }
    }

    /// Validates that an optional number is in `low..=high`.
    pub fn within(&self, low: i64, high: i64, causes: &mut Causes) {
        if self.number().is_some_and(|number| number < low || number > high) {
            self.invalid(super::names::range(low, high), causes);
        }
    }

    /// Validates that an optional number is not negative.
    pub fn not_negative(&self, causes: &mut Causes) {
        if self.number().is_some_and(|number| number < 0) {
            self.invalid("must be greater than or equal to 0", causes);
        }
    }

    /// Validates an optional label selector.
    pub fn label_selector(&self, causes: &mut Causes) {
        if self.is_null() {
            return;
        }
        super::metadata::check(self.value, causes, |selector, causes| {
            validate_label_selector(selector, &self.path, causes);
        });
    }

    /// Adds a `Duplicate value` error for each list item that repeats an earlier item's `field`.
    pub fn unique(&self, field: &str, causes: &mut Causes) {
        let mut seen = BTreeSet::new();
        for item in self.items() {
            let key = item.field(field);
            if !key.is_empty() && !seen.insert(key.value.to_string()) {
                causes.push(duplicate(key.path, key.value.clone()));
            }
        }
    }
}

/// Adds an error for each of the immutable `fields` that changed. Unset and empty are equal.
pub fn immutable(new: &At<'_>, old: &Value, fields: &[&str], causes: &mut Causes) {
    for field in fields {
        let new = new.field(field);
        let before = At { value: &old[*field], path: new.path };
        if new.value != before.value && !(new.is_empty() && before.is_empty()) {
            new.invalid("field is immutable", causes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn errors_name_the_field_path() {
        let object =
            json!({"spec": {"list": [{"name": "a"}, {"name": "a", "size": 9, "kind": "x"}], "map": {"k": "v"}}});
        let mut causes = Causes::default();
        let spec = At::root(&object, "spec");
        spec.field("list").unique("name", &mut causes);
        for item in spec.field("list").items() {
            item.field("size").within(1, 5, &mut causes);
            item.field("kind").one_of(&["y"], &mut causes);
            item.field("kind").require("must be said", &mut causes);
        }
        spec.field("map").entries().for_each(|(_, at)| at.forbidden("", &mut causes));
        immutable(&spec, &json!({"other": [], "map": {}}), &["map", "other"], &mut causes);
        let said: Vec<String> = causes.iter().map(|cause| format!("{}: {}", cause.field, cause.message)).collect();
        assert_eq!(
            said,
            [
                "spec.list[1].name: Duplicate value: \"a\"",
                "spec.list[0].kind: Required value: must be said",
                "spec.list[1].size: Invalid value: 9: must be between 1 and 5, inclusive",
                "spec.list[1].kind: Unsupported value: \"x\": supported values: \"y\"",
                "spec.map[k]: Forbidden",
                "spec.map: Invalid value: {\"k\":\"v\"}: field is immutable",
            ]
        );
    }
}
