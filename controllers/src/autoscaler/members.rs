//! Resource metrics of a target that runs in a federation's members. The federation controller measures them, and
//! writes them to the autoscaler's status.

use super::evaluation::{Evaluation, milli};
use super::proposal::{Proposal, Tolerance, fraction};
use jiff::SignedDuration;
use k8s_openapi::api::autoscaling::v2::{MetricSpec, MetricStatus};
use kubus_proto::marker::{MEMBER_METRICS, MEMBER_REPLICAS};

const SAMPLE_LIFETIME: SignedDuration = SignedDuration::from_mins(1);

/// `None` if the target is not placed, or the metric is not of its pods' resources.
pub fn evaluate(evaluation: &Evaluation<'_>, metric: &MetricSpec) -> Option<Result<(Proposal, MetricStatus), String>> {
    let status = evaluation.autoscaler.status.as_ref()?;
    let find = |name: &str| status.conditions.iter().flatten().find(|condition| condition.type_ == name);
    let condition = find(MEMBER_METRICS)?;
    let measured = find(MEMBER_REPLICAS).and_then(|count| count.message.as_deref()?.parse::<i32>().ok());
    let (name, container, target) = match (&metric.resource, &metric.container_resource) {
        (Some(source), _) => (&source.name, None, &source.target),
        (None, source) => source.as_ref().map(|source| (&source.name, Some(&source.container), &source.target))?,
    };
    let message = condition.message.as_deref().unwrap_or_default();
    let time = condition.last_transition_time.as_ref();
    let is_recent = time.is_some_and(|time| evaluation.now.duration_since(time.0) <= SAMPLE_LIFETIME);
    let propose = |status: &MetricStatus| {
        let current = match (&status.resource, &status.container_resource) {
            (Some(found), _) if found.name == *name && container.is_none() => &found.current,
            (_, Some(found)) if found.name == *name && container == Some(&found.container) => &found.current,
            _ => return None,
        };
        let average = milli(Some(current.average_value.as_ref()?));
        let ratio = match target.average_utilization {
            Some(percent) => fraction(current.average_utilization?.into(), percent.into()),
            None => fraction(average, milli(target.average_value.as_ref())),
        };
        let measured = measured.filter(|_| is_recent)?;
        let replicas = replicas(ratio, measured, evaluation.current, evaluation.tolerance());
        Some((Proposal { replicas, average, percent: current.average_utilization }, status.clone()))
    };
    let found = status.current_metrics.iter().flatten().find_map(propose);
    Some(found.ok_or_else(|| {
        format!("the federation has no recent usage of {name}, or a container has no request: {message}")
    }))
}

/// Replicas without a sample count as idle when scaling up, and as being at the target when scaling down. So a sample
/// that is used twice does not scale twice.
fn replicas(ratio: f64, measured: i32, current: i32, tolerance: Tolerance) -> i32 {
    let needed = (ratio * f64::from(measured)).ceil() as i32;
    match ratio {
        _ if tolerance.covers(ratio) => current,
        1.0.. => needed.max(current),
        _ => needed.saturating_add((current - measured).max(0)).min(current),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_without_a_sample_dampen_scaling() {
        for (ratio, measured, current, expected) in
            [(2.0, 2, 2, 4), (2.0, 2, 4, 4), (1.05, 4, 4, 4), (0.5, 4, 4, 2), (0.5, 4, 2, 2), (0.5, 2, 4, 3)]
        {
            let tolerance = Tolerance { up: 0.1, down: 0.1 };
            assert_eq!(replicas(ratio, measured, current, tolerance), expected, "{ratio} {measured} {current}");
        }
    }
}
