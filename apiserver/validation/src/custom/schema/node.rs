//! A node of a schema that has not been validated yet, with its path in the CRD.

use kubus_proto::json::{entries, items, text};
use kubus_proto::status::Cause;
use kubus_schema::causes::{invalid, required, short_path};
use serde_json::Value;

pub(super) const EMBEDDED: &str = "x-kubernetes-embedded-resource";
pub(super) const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
pub(super) const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
pub(super) const LIST_TYPE: &str = "x-kubernetes-list-type";
pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
pub(super) const RULES: &str = "x-kubernetes-validations";

#[derive(Clone)]
pub(super) struct Node<'a> {
    pub path: String,
    /// In canonical form: a keyword whose empty value means nothing, such as `nullable: false`, is absent.
    pub schema: &'a Value,
    /// The number of fields and items between the root and the value that this node describes.
    pub depth: usize,
}

impl<'a> Node<'a> {
    pub fn root(path: &str, schema: &'a Value) -> Self {
        Self { path: path.to_owned(), schema, depth: 0 }
    }

    /// The path of a keyword.
    pub fn at(&self, keyword: &str) -> String {
        format!("{}.{keyword}", self.path)
    }

    pub fn has(&self, keyword: &str) -> bool {
        !self.schema[keyword].is_null()
    }

    pub fn flag(&self, keyword: &str) -> bool {
        self.schema[keyword] == true
    }

    pub fn text(&self, keyword: &str) -> &'a str {
        text(&self.schema[keyword])
    }

    /// The error if a keyword lacks the value that `condition` calls for.
    pub fn must_be(&self, keyword: &str, wanted: &str, condition: &str) -> Option<Cause> {
        let detail = format!("must be {wanted} if {condition}");
        match self.text(keyword) {
            "" => Some(required(self.at(keyword), &detail)),
            found => (found != wanted).then(|| invalid(self.at(keyword), found, detail)),
        }
    }

    /// The schema under `items` or `additionalProperties`.
    pub fn child(&self, keyword: &str) -> Option<Self> {
        let schema = &self.schema[keyword];
        schema.is_object().then(|| Self { path: self.at(keyword), schema, depth: self.depth + 1 })
    }

    pub fn property_path(&self, name: &str) -> String {
        short_path(format!("{}.properties[{name}]", self.path))
    }

    pub fn property(&self, name: &str) -> Option<Self> {
        let schema = self.schema["properties"].get(name)?;
        Some(Self { path: self.property_path(name), schema, depth: self.depth + 1 })
    }

    pub fn properties(&self) -> impl Iterator<Item = (&'a str, Self)> {
        entries(&self.schema["properties"]).filter_map(|(name, _)| Some((name.as_str(), self.property(name)?)))
    }

    /// The schemas in `allOf`, `anyOf`, `oneOf` and `not`.
    pub fn clauses(&self) -> Vec<Self> {
        let clause = |step: &str, schema| Self { path: self.at(step), schema, depth: self.depth };
        let mut clauses = Vec::new();
        for junctor in ["allOf", "anyOf", "oneOf"] {
            let listed = items(&self.schema[junctor]).enumerate();
            clauses.extend(listed.map(|(i, schema)| clause(&format!("{junctor}[{i}]"), schema)));
        }
        clauses.extend(self.has("not").then(|| clause("not", &self.schema["not"])));
        clauses
    }

    pub fn with_descendants(&self) -> Vec<Self> {
        let mut found = Vec::new();
        let mut pending = std::collections::VecDeque::from([self.clone()]);
        while let Some(node) = pending.pop_front() {
            pending.extend(node.properties().map(|(_, field)| field));
            pending.extend(node.child("items"));
            pending.extend(node.child("additionalProperties"));
            pending.extend(node.clauses());
            found.push(node);
        }
        found
    }
}
