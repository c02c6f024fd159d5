//! Deletes or releases the copies that are no longer wanted. Services and configuration go after the workloads.

use super::policies::{self, CHANGE, Policy};
use super::{
    Blocked, Cluster, Operation, Plan, Progress, batch, copies, dependencies, on_hub, stateful, status, workloads,
};
use crate::api::{HASH, HUB, POLICY, RELEASED, REMOVE_WITH_POLICY, Stateful, has_labels};
use crate::client::Propagation;
use crate::kinds::Kind;
use crate::objects::{Key, Object, in_namespace};
use crate::views::Service;
use serde_json::json;
use std::collections::BTreeSet;

pub fn plan(plan: &mut Plan<'_>) {
    let view = plan.view;
    for cluster in view.clusters.iter().filter(|cluster| cluster.is_ready()) {
        clean_up(plan, cluster);
        delete_abandoned(plan, cluster);
    }
}

/// Deletes a workload's copies with the user's deletion options. The hub's garbage collector waits for the mark to go.
pub fn pass_on_deletion<'a>(plan: &mut Plan<'a>, key: &Key, source: &Object, owned: &[&Object]) {
    let view = plan.view;
    let has_finalizer = |name| source.meta.finalizers.iter().any(|finalizer| finalizer == name);
    let propagation = match () {
        () if source.placement().is_none() => return,
        () if has_finalizer("orphan") => Propagation::Orphan,
        () if has_finalizer("foregroundDeletion") => Propagation::Foreground,
        () => return,
    };
    let policy = source.placement().and_then(|name| plan.policies.get(&key.namespace, name));
    let mut is_done = true;
    for cluster in &view.clusters {
        // Once the source is gone, the pods of a member that returns would be deleted.
        if !plan.may_hold(cluster, key, source) || (cluster.has_failed() && propagation == Propagation::Foreground) {
            continue;
        }
        is_done = false;
        plan.keep(cluster, copies::key_in(cluster.name, key));
        let blocked = match plan.copy_in(cluster, key) {
            None => Blocked::Problem("its deletion waits until that member is Ready or has left".to_owned()),
            Some(copy) if propagation == Propagation::Orphan && release_dependencies(plan, cluster, copy) => {
                Blocked::Pending
            }
            Some(copy) => plan.delete(cluster.name, copy, propagation),
        };
        report(plan, policy, cluster, key, Err(blocked));
    }
    if is_done {
        on_hub::release(plan, source, owned);
    }
}

/// Orphaned pods still use their configuration. Returns whether any is left to release.
fn release_dependencies<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, workload: &Object) -> bool {
    let keys = dependencies::closure(&cluster.mirror.objects, workload.body().references.iter().cloned());
    let unwanted = keys.iter().filter(|key| !plan.wanted.contains_key(&(cluster.name, (*key).clone())));
    let managed: Vec<_> =
        unwanted.filter_map(|key| cluster.get(key)).filter(|copy| plan.is_managed(cluster, copy)).collect();
    managed.iter().for_each(|copy| _ = plan.release(cluster.name, copy));
    !managed.is_empty()
}

fn report<'a>(plan: &mut Plan<'a>, policy: Option<&Policy<'a>>, cluster: &Cluster<'a>, key: &Key, progress: Progress) {
    let Err(blocked) = progress else { return };
    if let Some(policy) = policy {
        plan.report(policy).add_copy_problem(key, cluster.name, blocked);
    } else if let Some(why) = blocked.problem() {
        plan.member_problems.entry(cluster.name).or_default().insert(format!("{key} in {}: {why}", key.namespace));
    }
}

/// Whether an object of this kind that the hub's mirror lacks has been deleted.
pub fn knows_sources(plan: &mut Plan<'_>, kind: Kind) -> bool {
    if !matches!(kind, Kind::Other(_)) {
        return true;
    }
    match policies::resolve(&plan.view.hub.objects, Some(kind.group()), kind.name()) {
        // Deleting the CRD has deleted them.
        None => true,
        Some(served) if served == kind => {
            plan.needs(HUB).kinds.insert(kind);
            plan.view.hub.knows(kind)
        }
        // The copies are also mirrored in the CRD's new version.
        Some(_) => false,
    }
}

fn clean_up<'a>(plan: &mut Plan<'a>, cluster: &'a Cluster<'a>) {
    let view = plan.view;
    let policies = plan.policies;
    let copies = || cluster.mirror.objects.iter().filter(|(_, copy)| copy.is_of_hub(view.id));
    let is_unwanted = |key: &Key, copy: &Object| {
        !plan.wanted.contains_key(&(cluster.name, key.clone()))
            && !copy.is_deleting()
            && plan.is_managed(cluster, copy)
            && !plan.is_held(cluster.name, copy)
            && !policies.is_unreadable(&key.namespace)
            && !plan.frozen.contains(&copies::source_of(cluster.name, key))
    };
    let mut unwanted: Vec<_> = copies().filter(|(key, copy)| is_unwanted(key, copy)).collect();
    if unwanted.is_empty() {
        return;
    }
    // Workloads first, then Services, and then what leads to Services.
    unwanted.reverse();
    let (services, others): (Vec<_>, Vec<_>) =
        unwanted.iter().copied().partition(|(key, _)| key.kind.is_workload() || key.kind == Kind::Service);
    let users = copies()
        .filter(|(key, _)| !key.kind.is_dependency() || plan.wanted.contains_key(&(cluster.name, (*key).clone())));
    let used = dependencies::closure(&cluster.mirror.objects, users.map(|(key, _)| key.clone()));
    // The namespaces with pods that are still to go, which may use what their workload's spec no longer names.
    let mut busy = BTreeSet::new();
    busy.extend(view.queue.busy_namespaces(cluster.name));
    for (key, copy) in copies().filter(|(key, copy)| key.kind.is_workload() && plan.is_managed(cluster, copy)) {
        let source = view.hub.get(&copies::source_of(cluster.name, key));
        let policy = source.and_then(|source| policies.get(&key.namespace, source.placement()?));
        // The mark outlasts the selection by at least one plan.
        let is_selected = policy.zip(source).is_some_and(|(policy, source)| {
            let source = batch::cron_job_of(view.hub, source).unwrap_or(source);
            policy.selects_cluster(cluster.name) && policy.selects(&source.key(), &source.meta.labels)
        });
        if !is_selected || copy.is_deleting() || status::has_old_pods(copy) {
            busy.insert(key.namespace.as_str());
        }
    }
    for (key, copy) in services.into_iter().chain(others) {
        if !knows_sources(plan, key.kind) {
            continue;
        }
        let policy = policies.of_copy(copy);
        let source_key = copies::source_of(cluster.name, key);
        let is_earlier_job = |source: &Object| key.kind == Kind::Job && copies::has_other_source(copy, source);
        let source = view.hub.get(&source_key).filter(|source| !source.is_deleting() && !is_earlier_job(source));
        let is_abandoned = policy.is_none() && copy.annotation(REMOVE_WITH_POLICY).is_none();
        let is_busy = busy.contains(policy.map_or(key.namespace.as_str(), |policy| &policy.key.namespace));
        let progress = match source {
            None if key.kind.holds_data() => Err(plan.release(cluster.name, copy)),
            None => Err(plan.delete(cluster.name, copy, Propagation::Background)),
            Some(_) if is_abandoned => Err(abandon(plan, cluster, copy)),
            Some(_) if key.kind.is_dependency() && (is_busy || used.contains(key)) => Ok(()),
            Some(_) if key.kind.holds_data() => keep_data(plan, policy, cluster, copy),
            Some(source) => {
                let authorized = policy
                    .filter(|_| !key.kind.is_dependency())
                    .map(|policy| plan.authorize(policy, &source_key, CHANGE));
                authorized.unwrap_or(Ok(())).and_then(|()| match key.kind.is_workload() {
                    true => return_to_hub(plan, cluster, source, copy),
                    false => withdraw(plan, policy, cluster, copy, is_busy),
                })
            }
        };
        if key.kind == Kind::Service && !matches!(progress, Ok(()) | Err(Blocked::Pending)) {
            busy.insert(key.namespace.as_str());
        }
        report(plan, policy, cluster, key, progress);
    }
}

/// Releases the copy of a deleted policy. It still goes with its source, so the order of the two deletions does not matter.
fn abandon<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, copy: &Object) -> Blocked {
    // Without a hash, it is the member's own object, which the hub had only begun to adopt.
    let policy = copy.annotation(HASH).and(copy.annotation(POLICY));
    let patch =
        json!({"metadata": {"uid": copy.meta.uid, "annotations": {POLICY: null, HASH: null, RELEASED: policy}}});
    plan.request(cluster.name, &copy.key(), Operation::Patch(patch))
}

fn delete_abandoned<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>) {
    let view = plan.view;
    for (key, copy) in cluster.mirror.objects.iter().filter(|(_, copy)| copy.annotation(RELEASED).is_some()) {
        // A Deployment passes its annotations on to its ReplicaSets, but not its labels.
        if copy.is_of_hub(view.id)
            && plan.is_shared(cluster, &key.namespace)
            && !plan.is_held(cluster.name, copy)
            && !stateful::keeps_data(copy)
            && knows_sources(plan, key.kind)
            && view.hub.get(&copies::source_of(cluster.name, key)).is_none()
        {
            let blocked = plan.delete(cluster.name, copy, Propagation::Background);
            report(plan, None, cluster, key, Err(blocked));
        }
    }
}

fn keep_data<'a>(plan: &mut Plan<'a>, policy: Option<&Policy<'a>>, cluster: &Cluster<'a>, copy: &Object) -> Progress {
    let Some(policy) = policy else { return Err(plan.release(cluster.name, copy)) };
    let note = format!("{} stays in {} with its data, until it is deleted there", copy.key(), cluster.name);
    plan.report(policy).notes.insert(note);
    Ok(())
}

/// Deletes the copy of a workload that no policy places, once the hub runs it.
fn return_to_hub<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, source: &Object, copy: &Object) -> Progress {
    match copy.kind {
        Kind::Job if copy.is_finished_job() && source.is_finished_job() => {
            Err(plan.delete(cluster.name, copy, Propagation::Background))
        }
        Kind::Job => Err(Blocked::Pending),
        _ if on_hub::serves(source, copy) && !plan.view.queue.is_in_flight(HUB, &source.key()) => {
            workloads::retire(plan, cluster, &source.key(), copy)
        }
        _ => Err(Blocked::Leaving("it stays until the hub runs it".to_owned())),
    }
}

/// Deletes a copy that is no workload, once it is wherever it belongs now.
fn withdraw<'a>(
    plan: &mut Plan<'a>,
    policy: Option<&Policy<'a>>,
    cluster: &Cluster<'a>,
    copy: &Object,
    is_busy: bool,
) -> Progress {
    let key = copy.key();
    let stays = |until: &str| Err(Blocked::Leaving(format!("it stays until {until}")));
    if is_busy {
        return stays("the old pods of its namespace have gone");
    }
    // An operator may keep data for it, and delete that with it.
    let may_move = policy.is_none_or(|policy| policy.spec.allow_stateful.contains(&Stateful::Move));
    if matches!(key.kind, Kind::Other(_)) && !copy.json["status"].is_null() && !may_move {
        return Err(Blocked::Leaving(format!(
            "it stays, because its controller may have state; {}",
            stateful::ALLOW_MOVE
        )));
    }
    if let Some(destinations) = plan.destinations.get(&key) {
        let live: Vec<&Cluster<'a>> = destinations.iter().copied().filter(|other| !other.has_failed()).collect();
        let is_applied = |other: &&Cluster<'a>| {
            let is_ready = |there: &Object| !copy.has_condition("Ready") || there.has_condition("Ready");
            let is_written = plan.wanted.get(&(other.name, key.clone())) == Some(&Ok(()));
            other.name == HUB || (is_written && other.get(&key).is_some_and(is_ready))
        };
        if live.is_empty() || !live.iter().all(is_applied) {
            return stays("its replacement is applied");
        }
        if has_backends(cluster, copy) && !live.iter().any(|other| has_backends(other, copy)) {
            return stays("its replacement has pods");
        }
    }
    Err(plan.delete(cluster.name, copy, Propagation::Background))
}

/// Whether the object is a Service that selects available pods in a cluster.
fn has_backends(cluster: &Cluster<'_>, service: &Object) -> bool {
    let selector = service.view::<Service>().spec.selector;
    let kinds = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet].into_iter();
    let mut workloads = kinds.flat_map(|kind| in_namespace(&cluster.mirror.objects, kind, &service.meta.namespace));
    let is_backend = |workload: &Object| {
        let is_elsewhere = cluster.name == HUB && workload.placement().is_some();
        !is_elsewhere
            && status::available(workload) > 0
            && has_labels(&selector, &workload.workload.spec.template.metadata.labels)
    };
    service.kind == Kind::Service && !selector.is_empty() && workloads.any(|(_, workload)| is_backend(workload))
}
