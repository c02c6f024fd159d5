//! ReleaseGuard: watches the commit that created it, and takes that commit back if it makes things worse.

use super::{Author, Condition, Kind, NamespaceResourceScope, Object, Phase};
use jiff::Timestamp;
use kubus_proto::KindRow;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// On a workload: guards each change of its pod template. The value is the time to watch.
pub const UNDO_ON_FAILURE: &str = "kubus.io/undo-on-failure";
/// Beside it: the percentage of requests that may fail.
pub const MAX_ERROR_RATE: &str = "kubus.io/max-error-rate";
/// The guards' resource in the store and in history.
pub const RESOURCE_KEY: &str = "kubus.io/releaseguards";

pub type ReleaseGuard = Object<ReleaseGuardSpec>;

impl Kind for ReleaseGuardSpec {
    const KIND: &'static str = "ReleaseGuard";
    const PLURAL: &'static str = "releaseguards";
    type Scope = NamespaceResourceScope;
    type Status = ReleaseGuardStatus;
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseGuardSpec {
    pub objects: Vec<Member>,
    pub watch_seconds: u32,
    pub timeout_seconds: u32,
    pub max_error_percent: f64,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub template_hash: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub taken_back_by: String,
    pub cancel: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub author: Option<Author>,
}

impl Default for ReleaseGuardSpec {
    fn default() -> Self {
        Self {
            objects: Vec::new(),
            watch_seconds: 60,
            timeout_seconds: 600,
            max_error_percent: 5.0,
            template_hash: String::new(),
            taken_back_by: String::new(),
            cancel: false,
            author: None,
        }
    }
}

impl ReleaseGuardSpec {
    pub fn watches_routes(&self) -> bool {
        self.watch_seconds > 0 && self.max_error_percent < 100.0
    }
}

/// Rounds up, because 0 turns a watch or a timeout off.
pub fn whole_seconds(duration: Duration) -> u32 {
    duration.as_millis().div_ceil(1_000).try_into().unwrap_or(u32::MAX)
}

/// The value of `--max-error-rate` and of its annotation.
pub fn percentage(text: &str) -> Result<f64, &'static str> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number.filter(|percent| (0.0..=100.0).contains(percent)).ok_or("must be a percentage from 0 to 100")
}

/// An object of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Member {
    pub api_version: String,
    pub kind: String,
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub pruned: bool,
}

impl Member {
    pub fn new(row: &KindRow, namespace: &str, name: &str) -> Self {
        Self {
            api_version: row.api_version(),
            kind: row.kind.to_owned(),
            resource: row.plural.to_owned(),
            namespace: if row.namespaced { namespace.to_owned() } else { String::new() },
            name: name.to_owned(),
            pruned: false,
        }
    }

    pub fn group(&self) -> &str {
        self.api_version.split_once('/').map_or("", |(group, _)| group)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The state before the release is not recorded yet.
    #[default]
    Starting,
    Waiting,
    Watching,
    /// Stored before the undo is sent.
    Undoing,
    Recovering,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Healthy,
    /// It was taken back, and the earlier release is healthy.
    Undone,
    UndoneUnhealthy,
    /// It is not healthy, and still in place.
    Kept,
    Superseded,
    /// The guard could not judge it.
    Unknown,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ReleaseGuardStatus {
    pub phase: Phase,
    pub step: Step,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<Outcome>,
    pub message: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
    pub commit: String,
    pub revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completion_time: Option<Timestamp>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub failure: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failed_objects: Vec<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub awaited_objects: Vec<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reverted_objects: Vec<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub objects_before: Vec<ObjectResult>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub routes_before: Vec<RouteResult>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl ReleaseGuardStatus {
    /// Whether the undo has been committed, or may have been.
    pub fn has_undone(&self) -> bool {
        self.step == Step::Recovering || self.step == Step::Undoing && self.outcome != Some(Outcome::Kept)
    }
}

/// How badly one object fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ObjectResult {
    pub index: usize,
    pub failing_percent: usize,
    pub unready_percent: usize,
}

/// The requests of one route to one Service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteResult {
    pub namespace: String,
    pub route: String,
    pub service: String,
    pub requests: u64,
    pub failed: u64,
}
