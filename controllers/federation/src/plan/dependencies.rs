//! Places the objects that are not workloads, and what an object depends on.

use super::copies::{self, Copy};
use super::policies::{CHANGE, Policy, READ};
use super::{Blocked, Cluster, Plan, Progress, autoscaling, budgets, prerequisites, restore};
use crate::api::HUB;
use crate::body::{Body, Drift};
use crate::kinds::Kind;
use crate::mirror::Unlisted;
use crate::objects::{Key, Object, Objects, decode, of_kind};
use crate::views::{Binding, Identity, Reference};
use kubus_proto::json::items;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The RoleBindings and ClusterRoleBindings of each service account.
pub type Bindings<'a> = BTreeMap<Key, Vec<&'a Key>>;

pub fn bindings(objects: &Objects) -> Bindings<'_> {
    let mut all = Bindings::new();
    for (key, binding) in of_kind(objects, Kind::RoleBinding).chain(of_kind(objects, Kind::ClusterRoleBinding)) {
        if !copies::is_cluster_specific(key, binding) {
            let subjects = binding.view::<Binding>().subjects;
            let accounts = subjects.iter().filter_map(|subject| account(subject, key));
            accounts.for_each(|account| all.entry(account).or_default().push(key));
        }
    }
    all
}

fn account(subject: &Reference, binding: &Key) -> Option<Key> {
    let namespace = if subject.namespace.is_empty() { &binding.namespace } else { &subject.namespace };
    (subject.kind == "ServiceAccount").then(|| Key::new(Kind::ServiceAccount, namespace, &subject.name))
}

/// All that `first` depends on in a cluster, with `first` itself.
pub fn closure(objects: &Objects, first: impl Iterator<Item = Key>) -> BTreeSet<Key> {
    let bindings = bindings(objects);
    let mut found = BTreeSet::new();
    let mut rest: Vec<Key> = first.collect();
    while let Some(key) = rest.pop() {
        if found.insert(key.clone()) {
            rest.extend(objects.get(&key).into_iter().flat_map(|object| object.body().references.clone()));
            rest.extend(bindings.get(&key).into_iter().flatten().copied().cloned());
        }
    }
    found
}

/// Places an object that a policy selects.
pub fn place<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, key: &Key, source: &Object) {
    if let Kind::Other(_) = key.kind {
        definition(plan, policy, cluster, key.kind);
    }
    if let Some(body) = ensure(plan, policy, cluster, key, source, false).0 {
        // Each dependency reports its own problem.
        _ = follow(plan, policy, cluster, key, &body);
    }
}

/// Places a custom resource's CRD, unless the member has its own.
fn definition<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, kind: Kind) {
    let key = Key::new(Kind::CustomResourceDefinition, "", &format!("{}.{}", kind.plural(), kind.group()));
    let Some(source) = plan.view.hub.get(&key) else { return };
    let is_missing = cluster.mirror.unlisted.get(&kind) == Some(&Unlisted::NotServed);
    let is_copy = plan.mirror_kind(cluster, key.kind).is_ok() && plan.copy_in(cluster, &key).is_some();
    match plan.authorize(policy, &key, CHANGE) {
        Ok(()) if is_missing || is_copy => _ = ensure(plan, policy, cluster, &key, source, true),
        Err(blocked) if is_missing => _ = fail(plan, policy, cluster, &key, blocked),
        _ => {}
    }
}

/// Places what an object refers to. It is pending while any of those is, and otherwise has the first problem.
pub fn follow<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, key: &Key, body: &Body) -> Progress {
    if cluster.name == HUB {
        body.claims().for_each(|claim| plan.keep(cluster, claim.clone()));
        return Ok(());
    }
    let hub = plan.view.hub;
    let mut result = check_default_account(plan, policy, key, body);
    let mut seen = BTreeSet::new();
    let mut rest = body.references.clone();
    rest.extend(plan.bindings.get(key).into_iter().flatten().copied().cloned());
    while let Some(key) = rest.pop() {
        if !seen.insert(key.clone()) || (policy.spec.author.is_none() && !Kind::BASIC.contains(&key.kind)) {
            continue;
        }
        rest.extend(plan.bindings.get(&key).into_iter().flatten().copied().cloned());
        let Some(source) = hub.get(&key).filter(|source| !source.is_deleting()) else { continue };
        if copies::is_cluster_specific(&key, source) {
            continue;
        }
        let is_rbac = key.kind.group() == Kind::Role.group();
        let progress = match plan.authorize(policy, &key, if is_rbac { CHANGE } else { READ }) {
            Ok(()) => {
                let (body, progress) = ensure(plan, policy, cluster, &key, source, true);
                rest.extend(body.iter().flat_map(|body| body.references.clone()));
                progress
            }
            // Another policy has placed it.
            Err(Blocked::Problem(_)) if plan.wanted.contains_key(&(cluster.name, key.clone())) => Ok(()),
            Err(blocked) => Err(fail(plan, policy, cluster, &key, blocked)),
        };
        match progress.map_err(Blocked::problem) {
            Err(None) => result = Err(Blocked::Pending),
            Err(Some(why)) if result.is_ok() => result = Err(Blocked::Problem(format!("{key}: {why}"))),
            _ => {}
        }
    }
    result
}

/// Whether a ConfigMap or Secret of a workload could not be written. One that the member has itself does not count.
pub fn lacks_configuration(plan: &Plan<'_>, cluster: &Cluster<'_>, body: &Body) -> bool {
    let mut configuration = body.references.iter().filter(|key| matches!(key.kind, Kind::ConfigMap | Kind::Secret));
    configuration.any(|key| {
        matches!(plan.wanted.get(&(cluster.name, key.clone())), Some(Err(Blocked::Held | Blocked::Problem(_))))
    })
}

/// A pod without pull Secrets gets those of its account, and a member has its own account `default`.
fn check_default_account<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, key: &Key, body: &Body) -> Progress {
    let is_default = |key: &&Key| key.kind == Kind::ServiceAccount && key.name == "default";
    let account = body.references.iter().find(is_default).and_then(|account| plan.view.hub.get(account));
    let pod = key.kind.pod_spec().and_then(|path| body.json.pointer(&path));
    if account.is_some_and(|account| !account.view::<Identity>().image_pull_secrets.is_empty())
        && pod.is_some_and(|pod| decode::<Identity>(pod).image_pull_secrets.is_empty())
    {
        let problem = "each cluster has its own service account default, so the hub's pull Secrets do not follow; \
            name them in the pod template, or use another account";
        plan.report(policy).problems.insert(format!("{key}: {problem}"));
        return Err(Blocked::Problem(problem.to_owned()));
    }
    Ok(())
}

fn fail<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, key: &Key, blocked: Blocked) -> Blocked {
    plan.unapplied.insert((cluster.name, key.clone()));
    plan.report(policy).add_copy_problem(key, cluster.name, blocked.clone());
    blocked
}

/// Writes an object once in a plan, for the first policy that needs it. Also returns the copy's body, if it has one.
fn ensure<'a>(
    plan: &mut Plan<'a>,
    policy: &Policy<'a>,
    cluster: &Cluster<'a>,
    key: &Key,
    source: &Object,
    is_dependency: bool,
) -> (Option<Arc<Body>>, Progress) {
    let is_binding = matches!(key.kind, Kind::RoleBinding | Kind::ClusterRoleBinding);
    // A binding may have been revoked since the hub's backup. Another dependency does nothing by itself.
    let creation =
        if is_dependency && !is_binding { Ok(()) } else { restore::check_creation(plan, cluster, key, source) };
    let namespace = creation.and_then(|()| plan.namespace(cluster, &key.namespace));
    let mut copy = namespace.and_then(|()| copies::copy(plan, policy, cluster.name, key, source)).map(|copy| {
        let part = match key.kind {
            Kind::PodDisruptionBudget => budgets::part(plan, policy, cluster, key, source),
            Kind::HorizontalPodAutoscaler => autoscaling::failover_minimum(plan, cluster, &copy),
            _ => None,
        };
        part.iter().fold(copy, Copy::patched)
    });
    if is_dependency && is_binding {
        copy = copy.map(|copy| only_shared_accounts(plan, cluster, copy));
    }
    // An author needs only `get` for a dependency, and the member's own pods may use its object too.
    if let Some(origin) = copy.as_mut().ok().and_then(|copy| copy.origin.as_mut()) {
        origin.may_adopt &= !is_dependency;
    }
    let target = (cluster.name, key.clone());
    let old = cluster.get(key);
    let is_in_flight = plan.view.queue.is_in_flight(cluster.name, key);
    let progress = match (plan.wanted.get(&target).cloned(), &copy) {
        (None, Ok(copy)) => {
            prerequisites::check(plan, policy, cluster, key, &copy.body);
            let written = restore::check_update(plan, cluster, copy, true).and_then(|()| plan.put(cluster, copy));
            // The write that is under way may be an earlier plan's deletion.
            if is_in_flight { written.and(Err(Blocked::Pending)) } else { written }
        }
        (None, Err(blocked)) => Err(blocked.clone()),
        (Some(progress), _) => {
            let first = old.and_then(|old| plan.policies.of_copy(old)).filter(|first| first.key != policy.key);
            let patches = |policy: &Policy<'a>| policy.patches(cluster.name, key, &source.meta.labels).len();
            match first.filter(|_| progress.is_ok() && patches(policy) > 0) {
                Some(first) => {
                    let why =
                        format!("the policy {} places it there too, so this override is not applied", first.key.name);
                    plan.report(policy).add_copy_problem(key, cluster.name, Blocked::Problem(why));
                    progress
                }
                None => progress,
            }
        }
    };
    if let Some(Drift::Retained(path)) = copy.as_ref().ok().zip(old).and_then(|(copy, old)| copy.drift(old)) {
        plan.report(policy).notes.insert(format!("{key} in {}: a controller there has set {path}", cluster.name));
    }
    if let Some(address) = copy.as_ref().ok().and_then(|copy| copy.origin.as_ref()?.address.as_deref())
        && old.is_some_and(|old| old.json["spec"]["clusterIP"] != address)
    {
        plan.report(policy)
            .notes
            .insert(format!("{key} in {}: it has another cluster IP than {address}", cluster.name));
    }
    plan.wanted.insert(target, progress.clone());
    (copy.ok().map(|copy| copy.body), progress.map_err(|blocked| fail(plan, policy, cluster, key, blocked)))
}

/// A binding that only follows an account must not also empower the member's own users and accounts.
fn only_shared_accounts<'a>(plan: &Plan<'a>, cluster: &Cluster<'a>, copy: Copy) -> Copy {
    let is_shared = |account: Key| plan.is_shared(cluster, &account.namespace);
    let subjects = items(&copy.body.json["subjects"])
        .filter(|subject| account(&decode(subject), &copy.key).is_some_and(is_shared));
    let patch = json!({"subjects": subjects.collect::<Vec<_>>()});
    copy.patched(&patch)
}
