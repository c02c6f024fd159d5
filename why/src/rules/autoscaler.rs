//! Diagnoses HorizontalPodAutoscalers.

use super::follow;
use crate::finding::Finding;
use crate::json::*;
use crate::report::ObjectRef;
use crate::view::{Lookup, View};
use serde_json::Value;

/// How long the first metrics of new pods may take, in seconds.
const METRICS_TIMEOUT_S: i64 = 60;

pub fn diagnose(view: &View, autoscaler: &Value) -> Finding {
    let reference = &autoscaler["spec"]["scaleTargetRef"];
    let kind = (text(&reference["apiVersion"]), text(&reference["kind"]));
    let target = ObjectRef::new(kind, namespace(autoscaler), text(&reference["name"]));
    let summary = format!("cannot scale {target}");
    if let Some(failure) = condition(autoscaler, "AbleToScale", "False") {
        return match view.get(kind, &target.namespace, &target.name) {
            Lookup::Missing(target) => Finding::missing(summary, target).evidence([message(failure)]),
            _ => Finding::unhealthy(text(&failure["reason"]), format!("{summary}: {}", message(failure))),
        };
    }
    if let Some(failure) = condition(autoscaler, "ScalingActive", "False") {
        let (reason, message) = (text(&failure["reason"]), message(failure));
        if let Some(resource) = word_after(message, "missing request for ") {
            let next = format!("{} --requests={resource}=AMOUNT", target.command("set resources"));
            let predicate = format!("has a container without a {resource} request, so its utilization is undefined");
            return Finding::unhealthy("MissingRequest", summary)
                .caused_by(target, &predicate)
                .evidence([message])
                .next(next);
        }
        if reason == "ScalingDisabled" {
            let next = format!("{} --replicas=1", target.command("scale"));
            return Finding::unhealthy("ScaledToZero", summary).caused_by(target, "is scaled to zero").next(next);
        }
        let timeout = if reason == "FailedGetResourceMetric" { METRICS_TIMEOUT_S } else { 0 };
        let own = Finding::new(
            view.overdue(&failure["lastTransitionTime"], timeout),
            reason,
            format!("{summary}: {message}"),
        );
        return follow(view, view.get(kind, &target.namespace, &target.name), &summary)
            .filter(Finding::is_unhealthy)
            .unwrap_or(own);
    }
    if condition(autoscaler, "AbleToScale", "True").is_none() {
        return Finding::new(
            view.overdue(created(autoscaler), METRICS_TIMEOUT_S),
            "NotObserved",
            "has not been evaluated yet",
        );
    }
    Finding::healthy(format!("keeps {target} at {} replicas", number(&autoscaler["status"]["desiredReplicas"])))
        .evidence(condition(autoscaler, "ScalingLimited", "True").map(message))
}
