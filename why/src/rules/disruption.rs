//! Diagnoses PodDisruptionBudgets.

use super::pods;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::View;
use serde_json::Value;

pub fn diagnose(view: &View, budget: &Value) -> Finding {
    let (own, status) = (ObjectRef::of(budget), &budget["status"]);
    let allowed = usize::try_from(number(&status["disruptionsAllowed"])).unwrap_or_default();
    if allowed > 0 {
        return Finding::healthy(format!("allows {}", counted(allowed, "eviction")));
    }
    if number(&status["observedGeneration"]) < number(&budget["metadata"]["generation"]) {
        return Finding::progressing("NotObserved", "has a change that the controller manager has not processed");
    }
    let (healthy, desired) = (number(&status["currentHealthy"]), number(&status["desiredHealthy"]));
    let summary =
        format!("allows no eviction, which blocks node drains: it needs {desired} ready pods and has {healthy}");
    let selected = pods::selected(view, &own.namespace, &budget["spec"]["selector"]);
    if selected.as_ref().is_some_and(Vec::is_empty) {
        return Finding::unhealthy("SelectorMatchesNoPods", "has no effect: its selector matches no pod")
            .next(own.command_in_namespace("get pods --show-labels"));
    }
    let mut selected = selected.unwrap_or_default();
    selected.retain(|pod| !pods::is_finished(pod));
    pods::problem(view, &selected, &summary).unwrap_or_else(|| {
        let failure = condition(budget, "DisruptionAllowed", "False").filter(|found| found["reason"] == "SyncFailed");
        Finding::unhealthy("BlocksEviction", summary).evidence(failure.map(message)).next(own.command("edit"))
    })
}
