//! The hub's side of a placed object: the annotation that stops its controllers, its status, and its earlier pods.

use super::policies::Policy;
use super::status::{self, PLACED, Share};
use super::summary::Summary;
use super::{Blocked, Cluster, Operation, Plan, batch, copies, history, stateful};
use crate::api::{HUB, POLICY, REMOVE_WITH_POLICY, Replicas};
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, Object, Objects, decode, of_kind};
use crate::views::Claim;
use kubus_proto::PLACEMENT;
use kubus_proto::json::{entries, number, text};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// The hub's ReplicaSets and ControllerRevisions, by their workload's UID.
pub fn owned(hub: &Objects) -> BTreeMap<&str, Vec<&Object>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for (_, object) in of_kind(hub, Kind::ReplicaSet).chain(of_kind(hub, Kind::ControllerRevision)) {
        object.owner().into_iter().for_each(|uid| all.entry(uid).or_default().push(object));
    }
    all
}

/// Returns why the hub refuses that.
pub fn mark(plan: &mut Plan<'_>, source: &Object, policy: Option<&str>) -> Option<String> {
    if source.placement() == policy {
        return None;
    }
    let patch = json!({"metadata": {"uid": source.meta.uid, "annotations": {PLACEMENT: policy}}});
    plan.request(HUB, &source.key(), Operation::Patch(patch)).problem()
}

pub fn write_status(plan: &mut Plan<'_>, object: &Object, status: &Value) {
    let old = &object.json["status"];
    let is_same = |(field, value): (&String, &Value)| match field.as_str() {
        "conditions" => status::has_conditions(object, &decode::<Vec<_>>(value)),
        _ => number(&old[field]) == number(value) && text(&old[field]) == text(value),
    };
    if !entries(status).all(is_same) {
        patch_status(plan, object, status);
    }
}

fn write_summary(plan: &mut Plan<'_>, source: &Object, summary: &Summary) {
    if !summary.is_status_of(source) {
        patch_status(plan, source, &summary.to_patch());
    }
}

fn patch_status(plan: &mut Plan<'_>, object: &Object, status: &Value) {
    let patch = json!({"metadata": {"uid": object.meta.uid}, "status": status});
    plan.write(HUB, &object.key(), Operation::PatchStatus(patch));
}

/// Whether the hub ran the workload before it was placed.
pub fn has_earlier_pods(owned: &[&Object]) -> bool {
    owned.iter().any(|object| object.placement().is_none())
}

pub fn delete_earlier_pods(plan: &mut Plan<'_>, source: &Object, owned: &[&Object]) {
    for object in owned.iter().filter(|object| object.placement().is_none() && !object.is_deleting()) {
        if object.kind == Kind::ReplicaSet {
            plan.delete(HUB, object, Propagation::Background);
        } else {
            let delete = Operation::DeleteWithPods { uid: object.meta.uid.clone(), workload: source.meta.uid.clone() };
            plan.write(HUB, &object.key(), delete);
        }
    }
}

pub fn placed(plan: &mut Plan<'_>, source: &Object, shares: &[Share<'_>], is_divided: bool, owned: &[&Object]) {
    if shares.iter().any(|share| share.is_undecided) {
        return;
    }
    let summary = status::summarize(source, shares, is_divided, plan.view.now);
    write_summary(plan, source, &summary);
    if source.kind.has_rollouts() {
        let ready = summary.ready_replicas.filter(|_| status::is_complete(source, shares, is_divided));
        // A template that is edited during a pause is no revision yet.
        let has_started =
            !source.workload.spec.paused || shares.iter().any(|share| share.copy.is_some_and(Object::has_replica_set));
        if let Some(current) = history::before_pause(source, owned).as_ref().or(has_started.then_some(source)) {
            history::record(plan, current, owned, ready.unwrap_or(0));
        }
    }
}

/// Leaves a workload's copies as they are, and reports their state with the reason.
pub fn hold<'a>(plan: &mut Plan<'a>, policy: Option<&Policy<'a>>, key: &Key, source: &Object, why: &str) {
    let view = plan.view;
    let mut shares = Vec::new();
    for cluster in &view.clusters {
        let copy = plan.copy_in(cluster, key);
        if copy.is_some() || plan.may_hold(cluster, key, source) {
            shares.push(Share { problem: Some(why.to_owned()), ..Share::new(cluster, copy) });
        }
    }
    if let Some(policy) = policy {
        plan.report(policy).problems.insert(format!("{key}: {why}"));
    }
    if !source.is_finished_job() {
        let is_divided = policy.is_some_and(|policy| policy.spec.replicas != Replicas::Duplicate);
        write_summary(plan, source, &status::summarize(source, &shares, is_divided, view.now));
    }
}

/// Returns a workload that no policy places to the hub's own controllers. `policy` is the one that it had.
pub fn unplaced<'a>(plan: &mut Plan<'a>, policy: Option<&Policy<'a>>, key: &Key, source: &Object, owned: &[&Object]) {
    if source.is_finished_job() {
        return;
    }
    // A released copy keeps the schedule, which must not run twice.
    let may_keep_copy = |cluster: &Cluster<'a>| {
        let stays = |copy: &Object| copy.annotation(REMOVE_WITH_POLICY).is_none();
        cluster.state == State::Unreachable || plan.copy_in(cluster, key).is_some_and(stays)
    };
    let has_lost_policy = policy.is_none() && source.placement().is_some();
    if key.kind == Kind::CronJob && has_lost_policy && plan.view.clusters.iter().any(may_keep_copy) {
        return hold(plan, None, key, source, "a member runs its released copy");
    }
    // If a Ready member has it, it moves from there.
    if key.kind == Kind::CronJob
        && source.placement().is_some()
        && !plan.view.clusters.iter().any(|cluster| plan.may_hold(cluster, key, source))
        && let Some(why) = batch::failover_obstacle(plan, policy)
    {
        return hold(plan, policy, key, source, &why);
    }
    let is_elsewhere = |cluster| {
        let copy = plan.copy_in(cluster, key);
        copy.is_some_and(|copy| !copies::has_other_source(copy, source)) || plan.may_hold(cluster, key, source)
    };
    if source.placement().is_some() && plan.view.clusters.iter().any(is_elsewhere) {
        if key.kind == Kind::Job {
            return hold(plan, None, key, source, "no policy places it any more, so it finishes there");
        }
        if !stateful::may_move(policy, source) {
            let next = format!("to start it on the hub without its data, remove its annotation {PLACEMENT}");
            return hold(
                plan,
                policy,
                key,
                source,
                &format!("no policy places it, but a member has its state; {next}"),
            );
        }
    }
    // The hub's controllers must not count on pods that are being deleted.
    if owned.iter().any(|object| plan.view.queue.is_in_flight(HUB, &object.key())) {
        return;
    }
    if source.condition(PLACED).is_some() {
        write_status(plan, source, &status::empty(key.kind));
    }
    release(plan, source, owned);
}

/// Removes the mark. The history goes first, or a Deployment would take it for its own ReplicaSets.
pub fn release(plan: &mut Plan<'_>, source: &Object, owned: &[&Object]) {
    let mut has_history = false;
    for revision in owned.iter().filter(|object| object.placement().is_some()) {
        has_history |= plan.delete(HUB, revision, Propagation::Background) == Blocked::Pending;
    }
    if !has_history {
        mark(plan, source, None);
    }
}

/// Whether the hub's own controllers run a workload that the `copy` is to leave.
pub fn serves(source: &Object, copy: &Object) -> bool {
    let wanted = source
        .workload
        .spec
        .replicas
        .unwrap_or_else(|| source.workload.status.desired_number_scheduled.max(status::available(copy).min(1)));
    let has_pods = source.is_observed() && status::available(source) >= wanted;
    source.placement().is_none() && source.condition(PLACED).is_none() && (has_pods || source.kind == Kind::CronJob)
}

/// Shows a claim that only members use as Bound once its copies are, because Helm waits for that.
pub fn claims(plan: &mut Plan<'_>) {
    let view = plan.view;
    let is_unknown = view.clusters.iter().any(|cluster| !cluster.is_ready())
        || plan.reports.values().any(|report| report.is_pending);
    for (key, claim) in of_kind(&view.hub.objects, Kind::PersistentVolumeClaim) {
        let is_wanted_in = |cluster| plan.wanted.contains_key(&(cluster, key.clone()));
        let is_local = is_wanted_in(HUB) || claim.annotation(SELECTED_NODE).is_some() || claim.has_volume();
        let members = view.clusters.iter().filter(|cluster| !is_local && is_wanted_in(cluster.name));
        let copies: Vec<_> = members.map(|cluster| plan.copy_in(cluster, key)).collect();
        let is_bound = |copy: &Option<&Object>| copy.is_some_and(|copy| copy.view::<Claim>().status.phase == "Bound");
        let policy = copies.first().and_then(|copy| (*copy)?.annotation(POLICY));
        if policy.is_some() && copies.iter().all(is_bound) {
            mark(plan, claim, policy);
            write_status(plan, claim, &json!({"phase": "Bound"}));
        } else if is_local || !is_unknown {
            mark(plan, claim, None);
        }
    }
}
