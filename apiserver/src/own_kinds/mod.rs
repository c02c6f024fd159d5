//! Kubus' own kinds, in the group `kubus.io`. They are CRDs that the leader writes straight to the store, and that no
//! request can change.

pub(crate) mod bookkeeping;
mod definitions;
pub(crate) mod install;
pub(crate) mod operations;
pub(crate) mod settings;

pub(crate) use definitions::is_own_definition;

use kubus_api::{API_VERSION, GROUP};
use kubus_proto::KindRow;
use kubus_proto::json::text;
use serde_json::Value;

/// What a kind is for, which decides who writes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A user's request for work that runs once.
    Operation,
    /// The cluster's configuration.
    Settings,
    /// What a component has found or must remember.
    Record,
}

impl Purpose {
    /// `None` if the kind is not one of Kubus' own.
    pub(crate) fn from_row(row: &KindRow) -> Option<Self> {
        if row.group != GROUP {
            return None;
        }
        definitions::FILES.iter().find(|file| file.plural == row.plural).map(|file| file.purpose)
    }
}

/// Whether an undo must leave the object alone. It would run an operation again, or bring back an outdated record.
pub(crate) fn is_beyond_undo(object: &Value) -> bool {
    let metadata = &object["metadata"];
    let is_record = object["kind"] == "ConfigMap"
        && bookkeeping::is_record_of_cluster(text(&metadata["namespace"]), text(&metadata["name"]));
    is_record || object["apiVersion"] == API_VERSION && object["kind"] != "ClusterSettings"
}
