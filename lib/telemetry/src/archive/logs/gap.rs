//! What a search reports in place of lost lines.

use serde::{Deserialize, Serialize};

/// A time range whose lines are missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gap {
    pub from_ns: i64,
    pub until_ns: i64,
    pub reason: String,
    /// Followers up to this time are told of it, although they have passed its range.
    #[serde(default)]
    pub noticed_ns: i64,
}

impl Gap {
    pub fn new(from_ns: i64, until_ns: i64, reason: &str) -> Self {
        Self { from_ns, until_ns, reason: reason.to_owned(), noticed_ns: 0 }
    }
}
