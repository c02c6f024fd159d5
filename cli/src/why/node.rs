//! Diagnoses nodes.

use super::{Diagnosis, condition};
use crate::describe::{list, text};
use serde_json::Value;

/// Explains a node by its conditions and whether it is cordoned.
pub(super) fn explain(node: &Value) -> Diagnosis {
    let name = text(&node["metadata"]["name"]);
    let ready = condition(node, "Ready");
    let message = |condition: &Value| format!("{}: {}", text(&condition["reason"]), text(&condition["message"]));
    match ready.map(|ready| (ready, text(&ready["status"]))) {
        None => return Diagnosis::new("has never reported its status: its node agent has not started"),
        Some((ready, status)) if status == "Unknown" => {
            let since = text(&ready["lastTransitionTime"]);
            return Diagnosis::new(format!("has been unreachable since {since}")).with_evidence([message(ready)]);
        }
        Some((ready, status)) if status != "True" => {
            return Diagnosis::new("is not ready").with_evidence([message(ready)]);
        }
        Some(_) => {}
    }
    let pressure = list(&node["status"]["conditions"]).iter().filter(|c| c["type"] != "Ready" && c["status"] == "True");
    let pressure: Vec<String> = pressure.map(message).collect();
    if !pressure.is_empty() {
        return Diagnosis::new("is under resource pressure and accepts no new pods").with_evidence(pressure);
    }
    if node["spec"]["unschedulable"] == true {
        return Diagnosis::new("is cordoned and accepts no new pods").with_next(format!("kubus uncordon {name}"));
    }
    Diagnosis::healthy("is ready and schedulable")
}
