//! Divides a PodDisruptionBudget of divided workloads. Each copy gets a `minAvailable`, and together they keep what the
//! whole budget asks for, also while the hub is down.

use super::policies::Policy;
use super::{Cluster, Plan, replicas};
use crate::api::{BUDGET, HUB, Replicas};
use crate::kinds::Kind;
use crate::objects::{Key, Object, decode, in_namespace, of_kind};
use kubus_proto::json::number;
use kubus_proto::selector::Selector;
use serde_json::{Value, json};

/// How long one of several members with cordoned nodes has the first claim to evictions.
const TURN_SECONDS: u64 = 30;

struct Part<'a> {
    cluster: &'a Cluster<'a>,
    replicas: i64,
    /// Its available pods, until they are turned into its `minAvailable`.
    minimum: i64,
}

/// The workloads whose pods the budget selects, if all of them are divided.
fn divided_workloads<'a>(plan: &Plan<'a>, budget: &Object) -> Option<Vec<&'a Object>> {
    let selector = Selector::from_label_selector(&decode(budget.json["spec"].get("selector")?)).ok()?;
    let namespace = &budget.meta.namespace;
    let hub = &plan.view.hub.objects;
    let all = [Kind::Deployment, Kind::StatefulSet].into_iter().flat_map(|kind| in_namespace(hub, kind, namespace));
    let placed = all.map(|(_, source)| source).filter(|source| source.placement().is_some());
    let selected: Vec<_> =
        placed.filter(|source| selector.matches(&source.workload.spec.template.metadata.labels)).collect();
    let is_divided = |source: &&Object| {
        let policy = source.placement().and_then(|name| plan.policies.get(namespace, name));
        policy.is_some_and(|policy| policy.spec.replicas != Replicas::Duplicate && policy.clusters.len() > 1)
    };
    (!selected.is_empty() && selected.iter().all(is_divided)).then_some(selected)
}

/// How many of `total` pods must stay. A percentage is rounded up.
fn required(spec: &Value, total: i64) -> Option<i64> {
    let pods = |value: &Value| {
        value.as_i64().or_else(|| Some((value.as_str()?.strip_suffix('%')?.parse::<i64>().ok()? * total + 99) / 100))
    };
    pods(&spec["minAvailable"]).or_else(|| Some((total - pods(&spec["maxUnavailable"])?).max(0)))
}

/// The merge patch that makes a budget one member's part; `None` if it is copied as it is.
pub fn part<'a>(
    plan: &mut Plan<'a>,
    policy: &Policy<'a>,
    member: &Cluster<'a>,
    key: &Key,
    budget: &Object,
) -> Option<Value> {
    let view = plan.view;
    let workloads = divided_workloads(plan, budget)?;
    let spec = &budget.json["spec"];
    let total = workloads.iter().map(|source| replicas::whole(plan, source)).sum();
    let mut missing = required(spec, total)?;
    let mut parts = Vec::new();
    for cluster in view.clusters.iter().filter(|cluster| cluster.is_ready()) {
        let copies =
            || workloads.iter().filter_map(|source| plan.copy_in(cluster, &source.key())).map(|copy| &copy.workload);
        let replicas: i64 = copies().map(|copy| copy.replicas()).sum();
        let available: i64 = copies().map(|copy| copy.status.available_replicas.min(copy.replicas())).sum();
        missing -= available;
        let is_overridden = !policy.patches(cluster.name, key, &budget.meta.labels).is_empty();
        if cluster.name != HUB && policy.selects_cluster(cluster.name) && !is_overridden {
            parts.push(Part { cluster, replicas, minimum: available });
        } else if replicas > 0 {
            missing += cluster.get(key).map_or(0, |own| number(&own.json["status"]["disruptionsAllowed"]));
            plan.report(policy).notes.insert(format!("{key} is not divided for the pods in {}", cluster.name));
        }
    }
    let (mut parts, others): (Vec<_>, Vec<_>) = parts.into_iter().partition(is_draining);
    let draining = parts.len();
    if draining > 1 {
        plan.is_timed = true;
        parts.rotate_left((view.now.as_second().unsigned_abs() / TURN_SECONDS) as usize % draining);
    }
    parts.extend(others);
    distribute(&mut parts, missing);

    let written = |part: &Part<'a>| part.cluster.get(key)?.json["spec"]["minAvailable"].as_i64();
    let is_enforced = |part: &Part<'a>| {
        let is_observed = |copy: &Object| number(&copy.json["status"]["observedGeneration"]) >= copy.meta.generation;
        written(part) >= Some(part.minimum)
            && part.cluster.get(key).is_some_and(is_observed)
            && !view.queue.is_in_flight(part.cluster.name, key)
    };
    let own = parts.iter().find(|part| part.cluster.name == member.name)?;
    // An eviction is taken from one member before another gets it.
    let may_lower = parts.iter().all(|part| part.cluster.name == member.name || part.minimum == 0 || is_enforced(part));
    let minimum = if may_lower { own.minimum } else { own.minimum.max(written(own).unwrap_or(own.replicas)) };
    let whole = json!({"minAvailable": spec["minAvailable"], "maxUnavailable": spec["maxUnavailable"]});
    Some(
        json!({"metadata": {"annotations": {BUDGET: whole.to_string()}}, "spec": {"minAvailable": minimum, "maxUnavailable": null}}),
    )
}

fn is_draining(part: &Part<'_>) -> bool {
    let mut nodes = of_kind(&part.cluster.mirror.objects, Kind::Node);
    part.replicas > 0 && nodes.any(|(_, node)| node.json["spec"]["unschedulable"] == true)
}

/// Changes the sum of the minimums by `missing`. Spare pods are dealt out in order, and missing ones are expected where
/// pods are starting.
fn distribute(parts: &mut [Part<'_>], mut missing: i64) {
    while missing < 0 && parts.iter().any(|part| part.minimum > 0) {
        for part in parts.iter_mut().filter(|part| part.minimum > 0).take(missing.unsigned_abs() as usize) {
            part.minimum -= 1;
            missing += 1;
        }
    }
    for part in parts.iter_mut().rev() {
        let more = missing.clamp(0, part.replicas - part.minimum);
        part.minimum += more;
        missing -= more;
    }
    // Any of them may get the pods that none has yet.
    parts.iter_mut().for_each(|part| part.minimum += missing.max(0));
}
