//! `ClusterSettings`: the settings that all control planes share.

use super::{ClusterResourceScope, Condition, Kind, Object};
use kubus_proto::credentials::LIFETIME_S;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The name of the only object.
pub const NAME: &str = "cluster";
/// The Secret in `kube-system` with the bucket's credentials.
pub const CREDENTIALS_SECRET: &str = "kubus-backup-credentials";
/// The CRD of this kind.
pub const DEFINITION: &str = "clustersettings.kubus.io";
/// An annotation of that CRD. Unless it is `true`, the hosts that run 0.5.0 use 0.4.0's ConfigMaps.
pub const HOSTS_UPGRADED: &str = "kubus.io/hosts-upgraded";
/// The condition that every control plane runs with these settings.
pub const APPLIED: &str = "Applied";

/// Credential lifetimes in seconds: long enough to renew in, and no longer than the CA's.
pub const LIFETIMES_S: RangeInclusive<u64> = 20..=10 * LIFETIME_S;
/// Sizes of history in bytes. A snapshot for a member of release 0.2.0 contains all of it, and must stay below 2 GiB.
pub const HISTORY_BYTES: RangeInclusive<u64> = 1 << 20..=1 << 30;
/// The smallest store quota, in bytes.
pub const SMALLEST_QUOTA_BYTES: u64 = 1 << 20;

/// Settings by their names. The hosts parse them like the fields of a configuration file.
pub type Values = BTreeMap<String, Value>;

pub type ClusterSettings = Object<ClusterSettingsSpec>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterSettingsSpec {
    pub values: Values,
}

impl Kind for ClusterSettingsSpec {
    const KIND: &'static str = "ClusterSettings";
    const PLURAL: &'static str = "clustersettings";
    type Scope = ClusterResourceScope;
    type Status = ClusterSettingsStatus;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterSettingsStatus {
    pub conditions: Vec<Condition>,
}

impl ClusterSettings {
    /// Identifies this spec in a host's `observedSettings`. Generations start again when the object is deleted.
    pub fn revision(&self) -> String {
        format!("{}/{}", self.uid(), self.metadata.generation.unwrap_or_default())
    }
}
