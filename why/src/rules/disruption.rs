//! Diagnoses PodDisruptionBudgets.

use super::pods;
use crate::finding::Finding;
use crate::text::counted;
use crate::typed::Budget;
use crate::view::View;

pub fn diagnose(view: &View, budget: Budget) -> Finding {
    let (own, status) = (budget.reference(), budget.status);
    let allowed = usize::try_from(status.disruptions_allowed.unwrap_or(0)).unwrap_or_default();
    if allowed > 0 {
        return Finding::healthy(format!("allows {}", counted(allowed, "eviction")));
    }
    if status.observed_generation.unwrap_or(0) < budget.generation() {
        return Finding::progressing("NotObserved", "has a change that the controller manager has not processed");
    }
    let (healthy, desired) = (status.current_healthy.unwrap_or(0), status.desired_healthy.unwrap_or(0));
    let summary =
        format!("allows no eviction, which blocks node drains: it needs {desired} ready pods and has {healthy}");
    let selected = pods::selected(view, &own.namespace, budget.spec.selector.as_ref());
    if selected.as_ref().is_some_and(Vec::is_empty) {
        return Finding::unhealthy("SelectorMatchesNoPods", "has no effect: its selector matches no pod")
            .next(own.command_in_namespace("get pods --show-labels"));
    }
    let mut selected = selected.unwrap_or_default();
    selected.retain(|pod| !pod.is_finished());
    pods::problem(view, &selected, &summary).unwrap_or_else(|| {
        let failure = budget.condition("DisruptionAllowed", "False").filter(|found| found.reason == "SyncFailed");
        Finding::unhealthy("BlocksEviction", summary)
            .evidence(failure.map(|found| found.message))
            .next(own.command("edit"))
    })
}
