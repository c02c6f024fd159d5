//! Diagnoses nodes.

use super::{Answer, condition};
use crate::describe::{list, text};
use serde_json::Value;

/// Explains a node by its conditions and whether it is cordoned.
pub(super) fn explain(node: &Value) -> Answer {
    let name = text(&node["metadata"]["name"]);
    let ready = condition(node, "Ready");
    let message = |condition: &Value| format!("{}: {}", text(&condition["reason"]), text(&condition["message"]));
    match ready.map(|ready| (ready, text(&ready["status"]))) {
        None => return Answer::new("has never reported its status: its node agent has not started"),
        Some((ready, status)) if status == "Unknown" => {
            let since = text(&ready["lastTransitionTime"]);
            return Answer::new(format!("has been unreachable since {since}")).shown_by([message(ready)]);
        }
        Some((ready, status)) if status != "True" => return Answer::new("is not ready").shown_by([message(ready)]),
        Some(_) => {}
    }
    let pressed = list(&node["status"]["conditions"]).iter().filter(|c| c["type"] != "Ready" && c["status"] == "True");
    let pressed: Vec<String> = pressed.map(message).collect();
    if !pressed.is_empty() {
        return Answer::new("is under resource pressure and accepts no new pods").shown_by(pressed);
    }
    if node["spec"]["unschedulable"] == true {
        return Answer::new("is cordoned and accepts no new pods").then(format!("kubus uncordon {name}"));
    }
    Answer::well("is ready and schedulable")
}
