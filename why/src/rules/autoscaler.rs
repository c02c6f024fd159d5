//! Diagnoses HorizontalPodAutoscalers.

use super::follow;
use crate::finding::Finding;
use crate::phrase::{Name, phrase};
use crate::report::ObjectRef;
use crate::text::word_after;
use crate::typed::{Autoscaler, OrEmpty, time};
use crate::view::{Lookup, View};

/// How long the first metrics of new pods may take, in seconds.
const METRICS_TIMEOUT_S: i64 = 60;
/// How long a peak may need more than the most replicas, in seconds.
const PEAK_TIMEOUT_S: i64 = 900;

/// The warning about an autoscaler whose load has outgrown its maximum.
pub fn at_maximum(view: &View, autoscaler: Autoscaler) -> Option<Finding> {
    let limited = autoscaler.condition("ScalingLimited", "True").filter(|found| found.reason == "TooManyReplicas")?;
    // The condition keeps its time if only its reason changes.
    let since = limited.since.max(time(&autoscaler.status.last_scale_time))?;
    let maximum = autoscaler.spec.max_replicas;
    (autoscaler.spec.min_replicas.unwrap_or(1) < maximum && view.age(Some(since)) >= PEAK_TIMEOUT_S).then(|| {
        let summary = phrase!("has needed more than its maxReplicas of {} since {}", maximum, since);
        Finding::unhealthy("AtMaxReplicas", summary).next(autoscaler.reference().command("edit"))
    })
}

pub fn diagnose(view: &View, autoscaler: Autoscaler) -> Finding {
    let reference = &autoscaler.spec.scale_target_ref;
    let kind = (reference.api_version.or_empty(), reference.kind.as_str());
    let target = ObjectRef::new(kind, autoscaler.namespace(), &reference.name);
    let summary = phrase!("cannot scale {}", target);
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
            let predicate =
                phrase!("has a container without a {} request, so its utilization is undefined", Name(resource));
            return Finding::unhealthy("MissingRequest", summary)
                .caused_by(target, &predicate)
                .evidence([message])
                .next(next);
        }
        if reason == "ScalingDisabled" {
            let next = format!("{} --replicas=1", target.command("scale"));
            return Finding::unhealthy("ScaledToZero", summary)
                .caused_by(target, phrase!("is scaled to zero"))
                .next(next);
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
