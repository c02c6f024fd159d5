//! Applies the placement policies: which objects go where, in which order, and which copies are removed.

use super::divide::{self, Site};
use super::status::{self, Share};
use super::{Cluster, Operation, Plan, copies, has_same_hash, on_hub};
use crate::api::{HUB, POLICY, PolicySpec, REMOVE_WITH_POLICY, Replicas, Rollout};
use crate::health::State;
use crate::kinds::Kind;
use crate::objects::{Key, annotation, is_deleting, is_of_hub, of_kind};
use kubus_proto::internal::PLACEMENT;
use kubus_proto::internal::collect::CollectByInsert;
use kubus_proto::internal::json::number;
use kubus_proto::internal::sort::SharedSort;
use kubus_proto::pod_resources::PodResources;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// How many problems a policy's status lists.
const PROBLEMS_LIMIT: usize = 10;

pub struct Policy<'a> {
    pub key: &'a Key,
    pub spec: PolicySpec,
    /// In the order of a rollout.
    clusters: Vec<&'a Cluster<'a>>,
}

#[derive(Default)]
struct Report {
    objects: usize,
    problems: BTreeSet<String>,
    /// What the policy's copies refer to, with the name of the cluster that needs it.
    references: Vec<(String, Key)>,
}

pub fn plan(plan: &mut Plan<'_>) {
    let (view, mut unreadable) = (plan.view, BTreeSet::new());
    let mut policies = BTreeMap::<&str, Vec<(Policy<'_>, Report)>>::new();
    for (key, object) in of_kind(view.hub, Kind::PlacementPolicy) {
        // A later release's policy must not look deleted.
        let Ok(spec) = PolicySpec::deserialize(&object["spec"]).inspect_err(|_| _ = unreadable.insert(&key.namespace))
        else {
            continue;
        };
        let labels = |name| {
            view.hub
                .get(&Key::new(Kind::MemberCluster, "", name))
                .map_or(&Value::Null, |own| &own["metadata"]["labels"])
        };
        let mut clusters: Vec<_> =
            view.clusters.iter().filter(|own| spec.clusters.matches(own.name, labels(own.name))).collect();
        clusters.shared_sort_by_key(|cluster| spec.clusters.names.iter().position(|name| name == cluster.name));
        policies.entry(&key.namespace).or_default().push((Policy { key, spec, clusters }, Report::default()));
    }
    let leftovers = on_hub::leftovers(view.hub);
    for (key, source) in Kind::PLACEABLE.into_iter().flat_map(|kind| of_kind(view.hub, kind)) {
        if is_of_hub(source, view.id) || is_deleting(source) || unreadable.contains(&key.namespace) {
            continue;
        }
        let selects = |policy: &Policy<'_>| {
            policy.spec.resources.iter().any(|own| own.matches(key, source))
                && !copies::is_cluster_specific(key, source)
        };
        let candidates =
            policies.get_mut(key.namespace.as_str()).into_iter().flatten().filter(|(policy, _)| selects(policy));
        // A workload stays with its policy when another begins to select it.
        match candidates.min_by_key(|(policy, _)| annotation(source, PLACEMENT) != Some(&policy.key.name)) {
            Some((policy, report)) => {
                report.objects += 1;
                let shares = place(plan, policy, report, key, source);
                if key.kind.is_workload() {
                    let is_divided = key.kind.has_replicas() && policy.spec.replicas != Replicas::Duplicate;
                    let summary = status::summarize(key.kind, source, &shares, is_divided, view.now);
                    on_hub::placed(plan, key, source, &policy.key.name, summary, &leftovers);
                }
            }
            None => on_hub::unplaced(plan, key, source, &leftovers),
        }
    }
    for (policy, report) in policies.values_mut().flatten() {
        follow_references(plan, policy, report);
        write_status(plan, policy, report);
    }
    for cluster in view.clusters.iter().filter(|cluster| cluster.is_ready()) {
        clean_up(plan, cluster, &unreadable);
    }
}

/// The copy of an object that the hub manages in a cluster.
fn managed<'a>(plan: &Plan<'a>, cluster: &Cluster<'a>, source: &Key) -> Option<&'a Value> {
    let copy = cluster.get(&copies::key_in(cluster.name, source));
    copy.filter(|copy| is_of_hub(copy, plan.view.id) && annotation(copy, POLICY).is_some())
}

/// The replicas for each of `clusters`, of which the policy's own come first; `None` while that cannot be decided.
fn divide<'a>(
    plan: &Plan<'a>,
    policy: &Policy<'a>,
    clusters: &[&Cluster<'a>],
    key: &Key,
    source: &Value,
) -> Option<Vec<u64>> {
    let desired = number(&source["spec"]["replicas"]).unsigned_abs();
    let site = |(index, cluster): (usize, &&Cluster<'a>)| {
        let copy = managed(plan, cluster, key).unwrap_or(&Value::Null);
        let is_eligible = index < policy.clusters.len() && cluster.state != State::Failed;
        Site {
            weight: if is_eligible { policy.spec.weights.get(cluster.name).copied().unwrap_or(1) } else { 0 },
            current: number(&copy["spec"]["replicas"]).unsigned_abs(),
            available: number(&copy["status"]["availableReplicas"]).unsigned_abs(),
        }
    };
    let mut sites: Vec<Site> = clusters.iter().enumerate().map(site).collect();
    if policy.spec.replicas == Replicas::ByCapacity {
        // Free capacity changes all the time, so a division stands for as long as it adds up.
        let stands = sites.iter().filter(|site| site.weight > 0).map(|site| site.current).sum::<u64>() == desired;
        let requests = PodResources::from_json(&source["spec"]["template"]["spec"]).requests();
        let mut eligible: Vec<_> = sites.iter_mut().zip(clusters).filter(|(site, _)| site.weight > 0).collect();
        for (site, cluster) in &mut eligible {
            let free = cluster.free.filter(|_| cluster.is_ready());
            site.weight = if stands { site.current } else { site.available + divide::room(free?, &requests) };
        }
        // Pending pods show users and autoscalers what is missing.
        if eligible.iter().all(|(site, _)| site.weight == 0) {
            eligible.iter_mut().for_each(|(site, _)| site.weight = 1);
        }
    }
    let offset = key.name.bytes().map(usize::from).sum();
    Some(divide::step(desired, &sites, &divide::targets(desired, &sites, offset)))
}

fn place<'a>(
    plan: &mut Plan<'a>,
    policy: &Policy<'a>,
    report: &mut Report,
    key: &Key,
    source: &Value,
) -> Vec<Share<'a>> {
    let is_divided = key.kind.has_replicas() && policy.spec.replicas != Replicas::Duplicate;
    let is_selected = |cluster: &Cluster<'_>| policy.clusters.iter().any(|own| own.name == cluster.name);
    // A cluster that is no longer selected keeps its replicas until the others have theirs.
    let draining =
        plan.view.clusters.iter().filter(|own| is_divided && !is_selected(own) && managed(plan, own, key).is_some());
    let clusters = policy.clusters.iter().copied().chain(draining);
    let clusters: Vec<_> = clusters.filter(|cluster| cluster.name != HUB || key.kind.is_workload()).collect();
    let counts = is_divided.then(|| divide(plan, policy, &clusters, key, source));
    let (mut shares, mut has_turn) = (Vec::new(), true);
    for (index, cluster) in clusters.into_iter().enumerate() {
        let (own_key, old) = (copies::key_in(cluster.name, key), managed(plan, cluster, key));
        let mut copy = copies::copy(key, source, policy, cluster.name, plan.view.id);
        let replicas = match &counts {
            Some(Some(counts)) => counts[index].into(),
            Some(None) => number(&old.unwrap_or(&Value::Null)["spec"]["replicas"]).into(),
            None => copy.as_ref().unwrap_or(source)["spec"]["replicas"].clone(),
        };
        if !is_selected(cluster) && replicas == 0 {
            continue;
        }
        plan.wanted.insert((cluster.name, own_key.clone()));
        copy.iter_mut().filter(|_| is_divided).for_each(|copy| copy["spec"]["replicas"] = replicas.clone());
        let is_current = old.zip(copy.as_ref().ok()).is_some_and(|(old, new)| has_same_hash(old, new));
        let mut share = Share { cluster, copy: old, replicas: number(&replicas), is_current, problem: None };
        if cluster.is_ready() {
            let write = || {
                let copy = copy?;
                if !plan.namespace(cluster, &key.namespace)? {
                    return Ok(());
                }
                let references =
                    copies::references(key, &copy, plan.view.hub).into_iter().filter(|_| cluster.name != HUB);
                report.references.extend(references.map(|own| (cluster.name.to_owned(), own)));
                if has_turn && is_selected(cluster) {
                    return plan.put(cluster, &own_key, copy);
                }
                old.into_iter().for_each(|old| plan.scale(cluster.name, &own_key, old, &replicas));
                Ok(())
            };
            share.problem = write().err();
            report.problems.extend(share.problem.iter().map(|problem| format!("{key} in {}: {problem}", cluster.name)));
        }
        let is_gate = policy.spec.rollout == Rollout::Sequential
            && status::is_reported(key.kind)
            && cluster.state != State::Failed;
        has_turn &= !is_gate || share.is_complete(key.kind);
        shares.push(share);
    }
    shares
}

fn follow_references<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, report: &mut Report) {
    while let Some((name, key)) = report.references.pop() {
        let cluster = policy.clusters.iter().find(|cluster| cluster.name == name);
        let Some((cluster, source)) = cluster.zip(plan.view.hub.get(&key)) else { continue };
        if copies::is_cluster_specific(&key, source) || !plan.wanted.insert((cluster.name, key.clone())) {
            continue;
        }
        let written = copies::copy(&key, source, policy, &name, plan.view.id).and_then(|copy| {
            let references = copies::references(&key, &copy, plan.view.hub);
            report.references.extend(references.into_iter().map(|own| (name.clone(), own)));
            plan.put(cluster, &key, copy)
        });
        report.problems.extend(written.err().map(|problem| format!("{key} in {name}: {problem}")));
    }
}

fn write_status(plan: &mut Plan<'_>, policy: &Policy<'_>, report: &Report) {
    let (spec, clusters) = (&policy.spec, &plan.view.clusters);
    let named = spec
        .clusters
        .names
        .iter()
        .chain(spec.weights.keys())
        .chain(spec.overrides.iter().flat_map(|own| &own.clusters));
    let unknown = named.filter(|name| clusters.iter().all(|cluster| cluster.name != *name));
    let mut problems: BTreeSet<String> = unknown.map(|name| format!("there is no member {name}")).collect_by_insert();
    problems.extend(policy.clusters.is_empty().then(|| "it selects no cluster".to_owned()));
    let problems: Vec<_> = problems.iter().chain(&report.problems).take(PROBLEMS_LIMIT).collect();
    let object = &plan.view.hub[policy.key];
    let status = json!({"observedGeneration": object["metadata"]["generation"], "objects": report.objects, "problems": problems});
    if object["status"] != status {
        plan.write(HUB, policy.key, Operation::PatchStatus(json!({"status": status})));
    }
}

/// Deletes the copies that are no longer wanted, or releases those whose policy was deleted.
fn clean_up<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, unreadable: &BTreeSet<&String>) {
    let view = plan.view;
    let all = || {
        Kind::PLACEABLE
            .into_iter()
            .flat_map(|kind| of_kind(cluster.objects, kind))
            .filter(|(_, own)| is_of_hub(own, view.id))
    };
    let used = std::cell::LazyCell::new(|| {
        all()
            .flat_map(|(key, copy)| copies::references(key, copy, cluster.objects))
            .collect_by_insert::<BTreeSet<Key>>()
    });
    for (key, copy) in all().filter(|(key, _)| !unreadable.contains(&key.namespace)) {
        let Some(policy) = annotation(copy, POLICY).filter(|_| !plan.wanted.contains(&(cluster.name, key.clone())))
        else {
            continue;
        };
        let has_policy = view.hub.contains_key(&Key::new(Kind::PlacementPolicy, &key.namespace, policy));
        let has_source = view.hub.get(&copies::source_of(cluster.name, key)).is_some_and(|source| !is_deleting(source));
        if has_source && !has_policy && annotation(copy, REMOVE_WITH_POLICY).is_none() {
            let metadata =
                json!({"uid": copy["metadata"]["uid"], "annotations": {POLICY: null, crate::api::HASH: null}});
            plan.write(cluster.name, key, Operation::Patch(json!({"metadata": metadata})));
        } else if !has_source || !used.contains(key) {
            plan.delete(cluster.name, key, copy);
        }
    }
}
