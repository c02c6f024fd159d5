//! Remembers since when a standby's node could not serve, so that pods which come and go cause no full copy.

use crate::volumes::annotation;
use jiff::{SignedDuration, Timestamp};
use kubus_api::ObjectMeta;
use kubus_failover::REPLACEMENT_DELAY;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;

/// The annotation of a VolumeStandby with its [`Shortfalls`], as JSON.
pub(super) const SHORTFALLS: &str = "kubus.io/standby-shortfalls";
/// How long a node that was too full is avoided. It has room again as soon as the standby has left it.
const FULL_NODE_MEMORY: SignedDuration = SignedDuration::from_hours(24);

/// Why a node is a bad standby.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Shortfall {
    pub reason: String,
    /// Whether the standby stays behind for lack of disk.
    pub is_full: bool,
    pub since: Timestamp,
}

impl Shortfall {
    /// Whether it is worth a full copy to another node.
    pub(super) fn has_lasted(&self, now: Timestamp) -> bool {
        self.since.checked_add(REPLACEMENT_DELAY).is_ok_and(|end| end <= now)
    }
}

/// By node: that of the standby, and those that were too full for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Shortfalls(BTreeMap<String, Shortfall>);

impl Shortfalls {
    pub(super) fn read(metadata: &ObjectMeta) -> Self {
        annotation(metadata, SHORTFALLS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub(super) fn to_annotation(&self) -> Option<String> {
        (!self.0.is_empty()).then(|| json!(self).to_string())
    }

    pub(super) fn get(&self, node: &str) -> Option<&Shortfall> {
        self.0.get(node)
    }

    /// Records what was `found` on the node of the standby. One that goes on keeps the time of its start.
    pub(super) fn update(&mut self, standby: &str, found: Option<Shortfall>, now: Timestamp) {
        let earlier = self.0.remove(standby);
        self.0.retain(|_, shortfall| shortfall.is_full && now.duration_since(shortfall.since) < FULL_NODE_MEMORY);
        if let Some(found) = found {
            let since = earlier.map_or(found.since, |earlier| earlier.since);
            self.0.insert(standby.to_owned(), Shortfall { since, ..found });
        }
    }
}
