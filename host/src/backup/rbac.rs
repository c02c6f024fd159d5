//! What a role or a binding grants, for the restores of a cluster and of a namespace. Pure.

use kubus_proto::json::{items, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Each rule or subject, as the JSON of a pair with its `roleRef`.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub struct Grants(pub(crate) BTreeSet<String>);

impl Grants {
    pub fn from_object(object: &Value) -> Self {
        let entries = items(&object["rules"]).chain(items(&object["subjects"]));
        Self(entries.map(|entry| json!([entry, object["roleRef"]]).to_string()).collect())
    }

    /// Whether it has a rule, a subject or a role that `other` lacks.
    pub fn exceeds(&self, other: &Self) -> bool {
        !self.0.is_subset(&other.0)
    }

    /// Whether a binding has a subject other than the ServiceAccounts of `namespace`. Those get new tokens, so a binding
    /// of only them lets no earlier holder back in.
    pub fn binds_outsider(&self, namespace: &str) -> bool {
        let is_own = |subject: &Value| {
            subject["kind"] == "ServiceAccount" && ["", namespace].contains(&text(&subject["namespace"]))
        };
        self.pairs().any(|(subject, role)| !role.is_null() && !is_own(&subject))
    }

    /// Each rule or subject with its `roleRef`, which is null in a role.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Value, Value)> {
        self.0.iter().filter_map(|grant| serde_json::from_str(grant).ok())
    }
}
