//! Whether every host is upgraded, so that 0.4.0's ConfigMaps and annotations can be converted and deleted.
//! The leading API server decides, and records it on a CRD that only it can write.

use serde_json::Value;

/// The CRD that has the record.
pub const DEFINITION: &str = "clustersettings.kubus.io";
/// The path of that CRD, which every component may get and watch. While it is not found, the gate is closed.
pub const PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/clustersettings.kubus.io";
/// Its annotation, which is `true` once no host runs 0.4.0 or older.
pub const ANNOTATION: &str = "kubus.io/hosts-upgraded";

/// Reads the object at [`PATH`]. Once the gate is open, all kinds are served.
pub fn is_open(definition: &Value) -> bool {
    definition["metadata"]["annotations"][ANNOTATION] == "true"
}
