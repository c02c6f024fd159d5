//! Diagnoses HorizontalPodAutoscalers.

use super::follow;
use crate::finding::Finding;
use crate::report::ObjectRef;
use crate::text::word_after;
use crate::typed::{Autoscaler, OrEmpty};
use crate::view::{Lookup, View};

/// How long the first metrics of new pods may take, in seconds.
const METRICS_TIMEOUT_S: i64 = 60;

pub fn diagnose(view: &View, autoscaler: Autoscaler) -> Finding {
    let reference = &autoscaler.spec.scale_target_ref;
    let kind = (reference.api_version.or_empty(), reference.kind.as_str());
    let target = ObjectRef::new(kind, autoscaler.namespace(), &reference.name);
    let summary = format!("cannot scale {target}");
    if let Some(failure) = autoscaler.condition("AbleToScale", "False") {
        return match view.get(kind, &target.namespace, &target.name) {
            Lookup::Missing(target) => Finding::missing(summary, target).evidence([failure.message]),
            _ => Finding::unhealthy(failure.reason, format!("{summary}: {}", failure.message)),
        };
    }
    if let Some(failure) = autoscaler.condition("ScalingActive", "False") {
        let (reason, message) = (failure.reason, failure.message);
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
        let own = Finding::new(view.overdue(failure.since, timeout), reason, format!("{summary}: {message}"));
        return follow(view, view.get(kind, &target.namespace, &target.name), &summary)
            .filter(Finding::is_unhealthy)
            .unwrap_or(own);
    }
    if !autoscaler.has_condition("AbleToScale") {
        return Finding::new(
            view.overdue(autoscaler.created(), METRICS_TIMEOUT_S),
            "NotObserved",
            "has not been evaluated yet",
        );
    }
    Finding::healthy(format!("keeps {target} at {} replicas", autoscaler.status.desired_replicas))
        .evidence(autoscaler.condition("ScalingLimited", "True").map(|found| found.message))
}
