//! The ControllerRevision strategy.
//! <https://kubernetes.io/docs/reference/kubernetes-api/workload-resources/controller-revision-v1/>

use super::path::FieldPath;
use super::workload::{immutable, not_negative};
use super::{PLAIN, Strategy, schema_of};
use k8s_openapi::api::apps::v1::ControllerRevision;
use kubus_proto::defaulting::put;
use kubus_schema::causes::required;

/// Strategy of ControllerRevision.
pub static STRATEGY: Strategy = Strategy {
    row: &kubus_proto::kinds::controller_revision::ROW,
    schema: schema_of!(ControllerRevision),
    defaults: |revision| {
        if let Some(fields) = revision.as_object_mut() {
            put(fields, "revision", 0);
        }
    },
    rules: |revision, causes| {
        if revision["data"].is_null() {
            causes.push(required("data", "data is mandatory"));
        }
        not_negative(&FieldPath::root("revision"), revision["revision"].as_i64(), causes);
    },
    update_rules: |new, old, causes| immutable(&new["data"], &old["data"], &FieldPath::root("data"), causes),
    ..PLAIN
};
