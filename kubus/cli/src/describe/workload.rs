//! Descriptions of StatefulSet and DaemonSet.

use super::pod_template;
use super::replicas::phases_text;
use super::writer::{Description, list, map, number, or_none, selector_text, text};
use serde_json::Value;

/// Adds a StatefulSet; `pods` are all that it controls.
pub(super) fn describe_stateful_set(set: &Value, pods: &[Value], out: &mut Description) {
    let (metadata, spec) = (&set["metadata"], &set["spec"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field(0, "CreationTimestamp", &out.time(&metadata["creationTimestamp"]));
    out.field(0, "Selector", &selector_text(set).unwrap_or_default());
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
    out.field(0, "Service Name", &text(&spec["serviceName"]));
    out.field(0, "Pod Management Policy", &text(&spec["podManagementPolicy"]));
    let (desired, total) = (number(&spec["replicas"]), number(&set["status"]["replicas"]));
    out.field(0, "Replicas", &format!("{desired} desired | {total} total"));
    let strategy = &spec["updateStrategy"];
    out.field(0, "Update Strategy", &text(&strategy["type"]));
    out.field_if(1, "Partition", &strategy["rollingUpdate"]["partition"]);
    out.field_if(1, "MaxUnavailable", &strategy["rollingUpdate"]["maxUnavailable"]);
    let retention = &spec["persistentVolumeClaimRetentionPolicy"];
    if retention.is_object() {
        out.line(0, "Persistent Volume Claim Retention Policy:");
        out.field(1, "WhenDeleted", &text(&retention["whenDeleted"]));
        out.field(1, "WhenScaled", &text(&retention["whenScaled"]));
    }
    out.field(0, "Pods Status", &phases_text(pods));
    pod_template::describe(&spec["template"], out);
    let claims = list(&spec["volumeClaimTemplates"]);
    if claims.is_empty() {
        out.field(0, "Volume Claims", "<none>");
        return;
    }
    out.line(0, "Volume Claims:");
    for claim in claims {
        out.field(1, "Name", &text(&claim["metadata"]["name"]));
        out.field(1, "StorageClass", &text(&claim["spec"]["storageClassName"]));
        out.labels("  Labels", &claim["metadata"]["labels"]);
        out.annotations("  Annotations", &claim["metadata"]["annotations"]);
        out.field(1, "Capacity", &or_default(text(&claim["spec"]["resources"]["requests"]["storage"])));
        let modes: Vec<String> = list(&claim["spec"]["accessModes"]).iter().map(text).collect();
        out.field(1, "Access Modes", &format!("[{}]", modes.join(" ")));
    }
}

fn or_default(capacity: String) -> String {
    if capacity.is_empty() { "<default>".to_owned() } else { capacity }
}

/// Adds a DaemonSet; `pods` are all that it controls.
pub(super) fn describe_daemon_set(set: &Value, pods: &[Value], out: &mut Description) {
    let (metadata, spec) = (&set["metadata"], &set["spec"]);
    out.field(0, "Name", &text(&metadata["name"]));
    out.field(0, "Namespace", &text(&metadata["namespace"]));
    out.field(0, "Selector", &selector_text(set).unwrap_or_default());
    let nodes = map(&spec["template"]["spec"]["nodeSelector"]);
    let nodes: Vec<String> = nodes.iter().map(|(key, value)| format!("{key}={value}")).collect();
    out.field(0, "Node-Selector", &or_none(nodes.join(",")));
    out.labels("Labels", &metadata["labels"]);
    out.annotations("Annotations", &metadata["annotations"]);
    for (name, key) in [
        ("Desired Number of Nodes Scheduled", "desiredNumberScheduled"),
        ("Current Number of Nodes Scheduled", "currentNumberScheduled"),
        ("Number of Nodes Scheduled with Up-to-date Pods", "updatedNumberScheduled"),
        ("Number of Nodes Scheduled with Available Pods", "numberAvailable"),
        ("Number of Nodes Misscheduled", "numberMisscheduled"),
    ] {
        out.line(0, &format!("{name}: {}", number(&set["status"][key])));
    }
    out.field(0, "Pods Status", &phases_text(pods));
    pod_template::describe(&spec["template"], out);
}
