//! Decides which policy places each of the hub's objects.

use super::policies::{CHANGE, Policy};
use super::{Blocked, Plan, batch, cleanup, copies, dependencies, on_hub, workloads};
use crate::api::HUB;
use crate::kinds::Kind;
use crate::objects::{Key, Object, of_kind};
use std::collections::BTreeSet;

pub fn plan(plan: &mut Plan<'_>) {
    let view = plan.view;
    let policies = plan.policies;
    let mut kinds = BTreeSet::new();
    kinds.extend(Kind::placeable());
    for policy in policies.all() {
        for kind in policy.kinds().filter(|kind| matches!(kind, Kind::Other(_))) {
            plan.needs(HUB).kinds.insert(kind);
            kinds.insert(kind);
            if view.hub.unlisted.contains_key(&kind) {
                plan.report(policy).problems.insert(format!("the hub does not serve {} yet", kind.plural()));
            } else {
                plan.report(policy).is_pending |= !view.hub.knows(kind);
            }
        }
    }
    let owned = on_hub::owned(&view.hub.objects);
    let mut deleting = Vec::new();
    for (key, source) in kinds.into_iter().flat_map(|kind| of_kind(&view.hub.objects, kind)) {
        if source.is_of_hub(view.id) || policies.is_unreadable(&key.namespace) {
            continue;
        }
        let mut candidates = policies.reaching(&key.namespace);
        candidates.retain(|policy| policy.selects(key, &source.meta.labels));
        let owned = owned.get(source.meta.uid.as_str()).map_or(&[][..], Vec::as_slice);
        match (source.is_deleting(), key.kind.is_workload()) {
            (true, true) => deleting.push((key, source, owned)),
            (true, false) => {}
            (false, true) => workload(plan, candidates, key, source, owned),
            (false, false) => candidates.into_iter().for_each(|policy| other(plan, policy, key, source)),
        }
    }
    // Last, when it is known which of their dependencies other workloads need.
    for (key, source, owned) in deleting {
        cleanup::pass_on_deletion(plan, key, source, owned);
    }
}

/// An object that is no workload goes to the clusters of every policy that selects it.
fn other<'a>(plan: &mut Plan<'a>, policy: &'a Policy<'a>, key: &'a Key, source: &Object) {
    if copies::is_cluster_specific(key, source) {
        if policy
            .spec
            .resources
            .iter()
            .any(|item| item.kind == key.kind.name() && item.name.as_ref() == Some(&key.name))
        {
            plan.report(policy).notes.insert(format!("{key} is not placed, because each cluster has its own"));
        }
        return;
    }
    let members = policy.clusters.iter().filter(|cluster| cluster.name != HUB);
    if let Err(blocked) = plan.authorize(policy, key, CHANGE) {
        let is_its_policy = |copy: &Object| plan.policies.of_copy(copy).is_some_and(|other| other.key == policy.key);
        // A policy that has never been allowed to place the object must not hold up other policies.
        if blocked == Blocked::Pending
            || plan.view.clusters.iter().filter_map(|cluster| cluster.get(key)).any(is_its_policy)
        {
            plan.frozen.insert(key.clone());
            plan.unapplied.extend(members.map(|cluster| (cluster.name, key.clone())));
        }
        plan.report(policy).problems.extend(blocked.problem().map(|why| format!("{key}: {why}")));
        return;
    }
    plan.report(policy).objects += 1;
    plan.destinations.entry(key).or_default().extend(&policy.clusters);
    for cluster in members.filter(|cluster| cluster.is_ready()) {
        dependencies::place(plan, policy, cluster, key, source);
    }
}

/// A workload has one policy, and stays with it when another begins to select it.
fn workload<'a>(
    plan: &mut Plan<'a>,
    mut candidates: Vec<&'a Policy<'a>>,
    key: &Key,
    source: &Object,
    owned: &[&'a Object],
) {
    // Only admission marks a Job. Later, the hub's Job controller may have started it.
    if key.kind == Kind::Job && source.placement().is_none() {
        for policy in candidates.into_iter().filter(|_| source.owner().is_none() && !source.is_finished_job()) {
            plan.report(policy).notes.insert(format!("{key} runs on the hub, because it is older than its placement"));
        }
        return;
    }
    // It never falls back to the hub, where it would run without its CronJob's data.
    if let Some(cron_job) = batch::cron_job_of(plan.view.hub, source) {
        let policy = cron_job.placement().and_then(|name| plan.policies.get(&key.namespace, name));
        let no_policy = Blocked::Problem("no policy places its CronJob".to_owned());
        match policy.ok_or(no_policy).and_then(|policy| plan.authorize(policy, key, CHANGE).map(|()| policy)) {
            Ok(policy) => workloads::place(plan, policy, key, source, owned),
            Err(blocked) => {
                plan.frozen.insert(key.clone());
                blocked.problem().into_iter().for_each(|why| on_hub::hold(plan, policy, key, source, &why));
            }
        }
        return;
    }
    candidates.sort_by_key(|policy| source.placement() != Some(&policy.key.name));
    let current = source.placement().and_then(|name| plan.policies.get(&key.namespace, name));
    // Its policy is checked even if that no longer selects it, because giving it up changes it too.
    if let Some(policy) = current
        && let Err(blocked) = plan.authorize(policy, key, CHANGE)
        && plan.view.clusters.iter().any(|cluster| plan.may_hold(cluster, key, source))
    {
        plan.frozen.insert(key.clone());
        return blocked.problem().into_iter().for_each(|why| on_hub::hold(plan, Some(policy), key, source, &why));
    }
    for (index, policy) in candidates.iter().enumerate() {
        match plan.authorize(policy, key, CHANGE) {
            Err(Blocked::Pending) => {
                plan.frozen.insert(key.clone());
                return;
            }
            Err(blocked) => plan.report(policy).problems.extend(blocked.problem().map(|why| format!("{key}: {why}"))),
            Ok(()) => {
                for other in &candidates[index + 1..] {
                    plan.report(other).notes.insert(format!("{key} is placed by the policy {}", policy.key.name));
                }
                plan.report(policy).objects += 1;
                return workloads::place(plan, policy, key, source, owned);
            }
        }
    }
    on_hub::unplaced(plan, current, key, source, owned);
}
