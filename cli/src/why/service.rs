//! Diagnoses Services: whether they have ready endpoints, and if not, why.

use super::Answer;
use crate::describe::{list, map, text};
use serde_json::Value;

/// Explains a Service by its EndpointSlices and the diagnoses of the pods that it selects.
pub(super) fn explain(service: &Value, slices: &[Value], pods: &[(String, Answer)]) -> Answer {
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        return Answer::well(format!("is a DNS alias for {}", text(&spec["externalName"])));
    }
    let endpoints = slices.iter().flat_map(|slice| list(&slice["endpoints"]));
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).count();
    if ready > 0 {
        return Answer::well(format!("has {ready} ready endpoint(s)"));
    }
    let selector = map(&spec["selector"]);
    if selector.is_empty() {
        let name = text(&service["metadata"]["name"]);
        return Answer::new("has no ready endpoints: it has no selector and no manually created endpoints")
            .then(format!("kubus set selector service {name} app=…"));
    }
    let labels: Vec<String> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let labels = labels.join(",");
    if pods.is_empty() {
        return Answer::new(format!("has no ready endpoints: no pod has the labels {labels}"))
            .then("kubus get pods --show-labels");
    }
    let ill: Vec<&(String, Answer)> = pods.iter().filter(|(_, answer)| !answer.is_well).collect();
    match ill.first() {
        Some((name, answer)) => {
            let shown = [format!("pod/{name} {}", answer.because)];
            let evidence = answer.evidence.iter().map(|line| format!("  {line}"));
            let found = Answer::new(format!("has no ready endpoints: 0 of {} pods are ready", pods.len()));
            Answer { next: answer.next.clone(), ..found.shown_by(shown.into_iter().chain(evidence)) }
        }
        None => {
            let ports: Vec<String> = list(&spec["ports"]).iter().map(|port| text(&port["targetPort"])).collect();
            Answer::new(format!(
                "has no ready endpoints: its pods are ready, but have no port named {}",
                ports.join(", ")
            ))
        }
    }
}
