//! Description of a PersistentVolumeClaim.

use super::writer::{Description, list, or_none, text};
use serde_json::Value;

/// Short names of access modes.
const MODES: [(&str, &str); 4] =
    [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];

/// Adds the claim; `users` are the pods that mount it.
pub(super) fn describe(claim: &Value, users: &[Value], out: &mut Description) {
    let (metadata, spec, status) = (&claim["metadata"], &claim["spec"], &claim["status"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field(0, "StorageClass", &text(&spec["storageClassName"]));
    if metadata["deletionTimestamp"].is_string() {
        out.field(0, "Status", &format!("Terminating (lasts {})", out.age(&metadata["deletionTimestamp"])));
    } else {
        out.field(0, "Status", &text(&status["phase"]));
    }
    out.field(0, "Volume", &text(&spec["volumeName"]));
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
    let finalizers: Vec<String> = list(&metadata["finalizers"]).iter().map(text).collect();
    out.field(0, "Finalizers", &format!("[{}]", finalizers.join(" ")));
    // An unbound claim has neither capacity nor access modes.
    let (mut capacity, mut modes) = (String::new(), Vec::new());
    if spec["volumeName"].is_string() {
        capacity = text(&status["capacity"]["storage"]);
        if capacity.is_empty() {
            capacity = "0".to_owned();
        }
        let given = |mode: &str| list(&status["accessModes"]).iter().any(|known| known == mode);
        modes = MODES.iter().filter(|(mode, _)| given(mode)).map(|(_, short)| *short).collect();
    }
    out.field(0, "Capacity", &capacity);
    out.field(0, "Access Modes", &modes.join(","));
    out.field_if(0, "VolumeMode", &spec["volumeMode"]);
    let source = &spec["dataSource"];
    if source.is_object() {
        out.line(0, "DataSource:");
        out.field_if(1, "APIGroup", &source["apiGroup"]);
        out.line(1, &format!("Kind:\t{}", text(&source["kind"])));
        out.line(1, &format!("Name:\t{}", text(&source["name"])));
    }
    let names: Vec<String> = users.iter().map(|pod| text(&pod["metadata"]["name"])).collect();
    out.field(0, "Used By", &or_none(names.join("\n\t")));
}
