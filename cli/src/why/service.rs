//! Diagnoses Services: whether they have ready endpoints, and if not, why.

use super::Diagnosis;
use crate::describe::{list, map, text};
use serde_json::Value;

/// Explains a Service by its EndpointSlices and the diagnoses of the pods that it selects.
pub(super) fn explain(service: &Value, slices: &[Value], pods: &[(String, Diagnosis)]) -> Diagnosis {
    let spec = &service["spec"];
    if spec["type"] == "ExternalName" {
        return Diagnosis::healthy(format!("is a DNS alias for {}", text(&spec["externalName"])));
    }
    let endpoints = slices.iter().flat_map(|slice| list(&slice["endpoints"]));
    let ready = endpoints.filter(|endpoint| endpoint["conditions"]["ready"] != false).count();
    if ready > 0 {
        return Diagnosis::healthy(format!("has {ready} ready endpoint(s)"));
    }
    let selector = map(&spec["selector"]);
    if selector.is_empty() {
        let name = text(&service["metadata"]["name"]);
        return Diagnosis::new("has no ready endpoints: it has no selector and no manually created endpoints")
            .with_next(format!("kubus set selector service {name} app=…"));
    }
    let labels: Vec<String> = selector.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let labels = labels.join(",");
    if pods.is_empty() {
        return Diagnosis::new(format!("has no ready endpoints: no pod has the labels {labels}"))
            .with_next("kubus get pods --show-labels");
    }
    let unhealthy: Vec<&(String, Diagnosis)> = pods.iter().filter(|(_, diagnosis)| !diagnosis.is_well).collect();
    match unhealthy.first() {
        Some((name, diagnosis)) => {
            let shown = [format!("pod/{name} {}", diagnosis.because)];
            let evidence = diagnosis.evidence.iter().map(|line| format!("  {line}"));
            let found = Diagnosis::new(format!("has no ready endpoints: 0 of {} pods are ready", pods.len()));
            Diagnosis { next: diagnosis.next.clone(), ..found.with_evidence(shown.into_iter().chain(evidence)) }
        }
        None => {
            let ports: Vec<String> = list(&spec["ports"]).iter().map(|port| text(&port["targetPort"])).collect();
            Diagnosis::new(format!(
                "has no ready endpoints: its pods are ready, but have no port named {}",
                ports.join(", ")
            ))
        }
    }
}
