//! What has changed in an open problem, and how much of that a receiver has accepted. Release 0.4.0 stored neither.

use crate::problems::problem::{Severity, Subject};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why the receivers get a problem again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UpdateKind {
    /// One more object fails.
    Spread,
    /// An object that was serving has become critical.
    Outage,
    /// An object's failure has another explanation.
    Cause,
}

/// A change in an open problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// Counts from 1.
    pub number: u32,
    /// What has happened.
    pub kind: UpdateKind,
    /// To which object.
    pub object: Subject,
    /// When it was confirmed.
    pub time: Timestamp,
}

impl fmt::Display for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let predicate = match self.kind {
            UpdateKind::Spread => "fails too",
            UpdateKind::Outage => "was serving, and is critical now",
            UpdateKind::Cause => "has a new diagnosis",
        };
        write!(f, "{} {predicate}", self.object.with_namespace())
    }
}

/// The last message about an open problem that a receiver has accepted. Alertmanager's repetitions do not count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    /// When it was accepted.
    pub time: Timestamp,
    /// The number of its last [`Update`], or 0.
    pub update: u32,
    /// What is firing in an Alertmanager, which reports an alert as resolved unless it is repeated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alerts: Vec<AlertLabels>,
}

/// The labels in which the alerts of one problem differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertLabels {
    /// The problem's severity at the time.
    pub severity: Severity,
    /// The number of the [`Update`] that caused the alert, or 0.
    pub update: u32,
}
