//! Diagnoses a workload that a federation runs in its members, by the condition that the hub gives it.

use crate::finding::Finding;
use crate::object::Object;
use kubus_proto::internal::json::{items, text};

/// Whether the hub reports the members' state on objects of this kind.
pub fn has_status(object: &Object) -> bool {
    matches!(object.kind(), "Deployment" | "StatefulSet" | "DaemonSet")
}

pub fn diagnose(object: &Object) -> Finding {
    let mut conditions = items(&object.json["status"]["conditions"]);
    let Some(placed) = conditions.find(|condition| condition["type"] == "Placed") else {
        let summary = "is selected by a placement policy that the hub has not acted on";
        return Finding::progressing("NotPlaced", summary).next("kubus federation status");
    };
    let (reason, members) = (text(&placed["reason"]), text(&placed["message"]).split("; "));
    let next = format!("{} --all-clusters", object.reference().command("why"));
    match reason {
        "Complete" => Finding::healthy("runs in the federation's members"),
        "Progressing" => Finding::progressing(reason, "is rolling out to the federation's members").next(next),
        _ => Finding::unhealthy(reason, "does not run as placed in the federation's members").next(next),
    }
    .evidence(members)
}
