//! HorizontalPodAutoscalers on the hub. One that a policy places is idle there. One that stays on the hub, and scales a
//! placed workload, gets the members' usage in its status, from which the hub's autoscaler controller decides.

use super::copies::Copy;
use super::{Cluster, Operation, Plan, on_hub, replicas, status};
use crate::api::{HUB, Replicas};
use crate::kinds::Kind;
use crate::mirror::PodUsage;
use crate::objects::{Key, Object, decode, of_kind};
use crate::views::{Autoscaler, AutoscalerSpec, Condition, ResourceMetric};
use jiff::{SignedDuration, Timestamp};
use kubus_manifest::json::remove_nulls;
use kubus_proto::json::items;
use kubus_proto::marker::{MEMBER_METRICS, MEMBER_REPLICAS};
use kubus_proto::quantity::Quantity;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};

const PUBLISH_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

pub fn plan(plan: &mut Plan<'_>) {
    let view = plan.view;
    for (key, autoscaler) in of_kind(&view.hub.objects, Kind::HorizontalPodAutoscaler) {
        if plan.frozen.contains(key) || plan.policies.is_unreadable(&key.namespace) {
            continue;
        }
        let policies = plan.policies.reaching(&key.namespace);
        let is_placed = plan.destinations.contains_key(key);
        let policy = policies.into_iter().find(|policy| is_placed && policy.selects(key, &autoscaler.meta.labels));
        on_hub::mark(plan, autoscaler, policy.map(|policy| policy.key.name.as_str()));
        let target = target(plan, &key.namespace, &autoscaler.view::<Autoscaler>().spec);
        match target.filter(|target| !is_placed && target.placement().is_some()) {
            Some(target) => measure(plan, autoscaler, target),
            None if autoscaler.condition(MEMBER_METRICS).is_some() => publish(plan, autoscaler, &[], Vec::new()),
            None => {}
        }
    }
}

fn target<'a>(plan: &Plan<'a>, namespace: &str, spec: &AutoscalerSpec) -> Option<&'a Object> {
    let reference = &spec.scale_target_ref;
    let kind = [Kind::Deployment, Kind::StatefulSet].into_iter().find(|kind| kind.name() == reference.kind)?;
    plan.view.hub.get(&Key::new(kind, namespace, &reference.name))
}

/// The merge patch with which a placed autoscaler starts a failed member's replicas. It would undo any other scaling.
pub fn failover_minimum<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, autoscaler: &Copy) -> Option<Value> {
    let namespace = &autoscaler.key.namespace;
    let spec = decode::<Autoscaler>(&autoscaler.body.json).spec;
    let target = target(plan, namespace, &spec)?;
    let policy = plan.policies.get(namespace, target.placement()?)?;
    if policy.spec.replicas == Replicas::Duplicate || !policy.has_failed_cluster() {
        return None;
    }
    let index = policy.clusters.iter().position(|other| other.name == cluster.name)?;
    let minimum = replicas::divide(plan, policy, &target.key(), target)?[index].wanted.min(spec.max_replicas);
    (minimum > spec.min_replicas).then(|| json!({"spec": {"minReplicas": minimum}}))
}

fn measure(plan: &mut Plan<'_>, autoscaler: &Object, target: &Object) {
    let view = plan.view;
    let key = target.key();
    let mut pods = Vec::new();
    let mut clusters = Vec::new();
    let mut fault = "no member has a ready pod with metrics".to_owned();
    for cluster in &view.clusters {
        let Some(copy) = plan.copy_in(cluster, &key) else { continue };
        plan.needs(cluster.name).usage.insert(key.namespace.clone());
        let before = pods.len();
        match cluster.mirror.measured.usage.get(&key.namespace) {
            Some(Ok(all)) => pods.extend(all.iter().filter(|pod| copy.workload.selects(&pod.labels))),
            Some(Err(error)) => fault = format!("cannot read the metrics of {}: {error}", cluster.name),
            None => {}
        }
        clusters.extend((pods.len() > before).then_some(cluster.name));
    }
    let old = autoscaler.condition(MEMBER_METRICS);
    if pods.is_empty() {
        if old.is_none_or(|old| old.message != fault) {
            let condition = status::condition(autoscaler, MEMBER_METRICS, false, "NoMetrics", &fault, view.now);
            publish(plan, autoscaler, &[condition], Vec::new());
        }
        return;
    }
    let sampled =
        old.filter(|old| old.status == "True").and_then(|old| old.last_transition_time.parse::<Timestamp>().ok());
    if sampled.is_some_and(|sampled| view.now.duration_since(sampled).abs() < PUBLISH_INTERVAL) {
        return;
    }
    let policy = target.placement().and_then(|name| plan.policies.get(&key.namespace, name));
    let is_divided = policy.is_some_and(|policy| policy.spec.replicas != Replicas::Duplicate);
    let replicas = if is_divided { pods.len() } else { pods.len().div_ceil(clusters.len()) };
    let message = format!("{replicas} replicas were measured, in {}", clusters.join(", "));
    let mut condition = status::condition(autoscaler, MEMBER_METRICS, true, "Measured", &message, view.now);
    condition.last_transition_time = timestamp(view.now);
    let count = status::condition(autoscaler, MEMBER_REPLICAS, true, "Measured", &replicas.to_string(), view.now);
    let metrics = autoscaler.view::<Autoscaler>().spec.metrics;
    let metrics = metrics.iter().map(|metric| match (&metric.resource, &metric.container_resource) {
        (Some(source), _) => json!({"type": "Resource", "resource": average(source, &pods)}),
        (_, Some(source)) => json!({"type": "ContainerResource", "containerResource": average(source, &pods)}),
        // Clients match statuses to metrics by position.
        _ => json!({"type": ""}),
    });
    publish(plan, autoscaler, &[condition, count], metrics.collect());
}

/// The status of a resource metric. It has a utilization only if every container has a request.
fn average(source: &ResourceMetric, pods: &[&PodUsage]) -> Value {
    let all = pods.iter().flat_map(|pod| &pod.containers);
    let containers = all.filter(|container| source.container.as_ref().is_none_or(|name| *name == container.name));
    let milli = |amount: &Quantity| i128::from(amount.milli_value());
    let usage: i128 = containers.clone().filter_map(|container| container.usage.get(&source.name)).map(milli).sum();
    let requests: Option<i128> =
        containers.clone().map(|container| container.requests.get(&source.name).map(milli)).sum();
    let is_known = containers.clone().any(|container| container.usage.contains_key(&source.name));
    let average = i64::try_from(usage / pods.len() as i128).ok().filter(|_| is_known);
    let percent =
        requests.filter(|_| is_known).and_then(|requests| i32::try_from((usage * 100).checked_div(requests)?).ok());
    let current = json!({"averageValue": average.map(|milli| Quantity::from_milli(milli).to_string()), "averageUtilization": percent});
    let mut status = json!({"name": source.name, "container": source.container, "current": current});
    remove_nulls(&mut status);
    status
}

fn publish(plan: &mut Plan<'_>, autoscaler: &Object, own: &[Condition], metrics: Vec<Value>) {
    let others = items(&autoscaler.json["status"]["conditions"])
        .filter(|other| other["type"] != MEMBER_METRICS && other["type"] != MEMBER_REPLICAS);
    let conditions: Vec<Value> = others.cloned().chain(own.iter().map(|condition| json!(condition))).collect();
    // The autoscaler controller writes the other conditions.
    let metadata = json!({"resourceVersion": autoscaler.meta.resource_version});
    let patch = json!({"metadata": metadata, "status": {"conditions": conditions, "currentMetrics": metrics}});
    plan.write(HUB, &autoscaler.key(), Operation::PatchStatus(patch));
}
