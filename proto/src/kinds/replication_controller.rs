//! ReplicationController: the older form of ReplicaSet, with an equality selector.

use super::replica_set::replica_cells;
use super::{ALL_VERBS, KindRow, SCALE, no_scope, status};
use crate::json::number;
use crate::table::{AGE, NAME, integer, wide};
use serde_json::json;

/// Row of ReplicationController.
pub static ROW: KindRow = KindRow {
    group: "",
    version: "v1",
    older_versions: &[],
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    singular: "replicationcontroller",
    short_names: &["rc"],
    namespaced: true,
    categories: &["all"],
    verbs: ALL_VERBS,
    subresources: &[SCALE, status("ReplicationController")],
    columns: &[
        NAME,
        integer("Desired"),
        integer("Current"),
        integer("Ready"),
        AGE,
        wide("Containers"),
        wide("Images"),
        wide("Selector"),
    ],
    cells: |o, now| replica_cells(o, &json!({"matchLabels": o["spec"]["selector"]}), now),
    fields: |o| vec![("status.replicas", number(&o["status"]["replicas"]).to_string())],
    scope: no_scope,
    pod_template: Some("/spec/template"),
};
