//! The revocations that a restore has yet to repeat, as a host saves them. `backup/grants.rs` finds and executes them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Remedy {
    Delete,
    /// Give a ServiceAccount a new uid, which ends its tokens.
    Renew,
    /// Give it these rules or subjects.
    Narrow(BTreeSet<String>),
}

/// A revocation that a restored cluster has to repeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub resource: String,
    pub namespace: String,
    pub name: String,
    pub remedy: Remedy,
}
