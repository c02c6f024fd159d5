//! Rules for workloads whose data or identity cannot follow them to another cluster.

use super::copies::Copy;
use super::policies::Policy;
use super::{Cluster, Plan, status};
use crate::api::{HUB, Replicas, Stateful};
use crate::kinds::Kind;
use crate::objects::{Key, Object, with_prefix};
use serde_json::json;

pub const ALLOW_MOVE: &str = "to start it without its data, add Move to the policy's allowStateful";

pub fn is_stateful(source: &Object) -> bool {
    source.kind == Kind::StatefulSet || source.body().claims().next().is_some()
}

pub fn may_move(policy: Option<&Policy<'_>>, source: &Object) -> bool {
    !is_stateful(source) || policy.is_some_and(|policy| policy.spec.allow_stateful.contains(&Stateful::Move))
}

/// Whether the hub would remember a new copy's cluster, should that fail at once. Its status names the cluster first.
/// `is_chosen` means that the workload runs in only some of its policy's clusters.
pub fn is_recorded(plan: &Plan<'_>, source: &Object, cluster: &Cluster<'_>, is_chosen: bool) -> bool {
    let needs_record = (is_chosen || is_stateful(source)) && source.kind != Kind::CronJob;
    !needs_record || (status::was_in(source, cluster.name) && !plan.view.queue.is_in_flight(HUB, &source.key()))
}

/// Whether deleting a copy would also delete its data.
pub fn deletes_claims(copy: &Object) -> bool {
    copy.workload.spec.persistent_volume_claim_retention_policy.when_deleted == "Delete"
        && !copy.workload.spec.volume_claim_templates.is_empty()
}

/// Whether scaling a workload down would delete data.
pub fn scaling_deletes_claims(workload: &Object) -> bool {
    workload.workload.spec.persistent_volume_claim_retention_policy.when_scaled == "Delete"
        && !workload.workload.spec.volume_claim_templates.is_empty()
}

/// Whether a policy, and no change of the source's replicas, takes pods from a copy that is to have `wanted`.
pub fn is_shrunk_by_policy(source: &Object, old: &Object, wanted: i64) -> bool {
    let current = old.workload.replicas();
    if wanted < current {
        return old.stamp.replicas.is_none_or(|earlier| source.workload.replicas() >= earlier);
    }
    // The member decides about a claim for as long as its pod exists.
    let has_surplus = !old.is_observed() || old.workload.status.replicas > current;
    wanted == current
        && has_surplus
        && old.workload.spec.persistent_volume_claim_retention_policy.when_scaled == "Retain"
}

/// The copy with `whenScaled: Retain`. A weight, a failover or an override scales it down, and must not delete claims.
pub fn retaining_claims<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, key: &Key, copy: Copy) -> Copy {
    if copy.body.json["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"] != "Delete" {
        return copy;
    }
    let note =
        format!("{key} is scaled by this policy, so with whenScaled: Retain; delete unused claims in the members");
    plan.report(policy).notes.insert(note);
    copy.patched(&json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain"}}}))
}

/// Whether it is a CronJob whose claims have no volumes in the cluster yet, so that it has no state there.
pub fn is_unused(cluster: &Cluster<'_>, source: &Object) -> bool {
    let is_unbound = |claim| cluster.get(claim).is_some_and(|claim| !claim.has_volume());
    source.kind == Kind::CronJob && source.body().claims().all(is_unbound)
}

/// Whether a copy without a policy outlasts its source.
pub fn keeps_data(copy: &Object) -> bool {
    copy.kind.holds_data() || deletes_claims(copy)
}

/// Why a workload must stay where it is, and keep its division.
pub fn obstacle<'a>(
    plan: &Plan<'a>,
    policy: &Policy<'a>,
    key: &Key,
    source: &Object,
    leaving: &[&Cluster<'a>],
) -> Option<String> {
    if !is_stateful(source) {
        return None;
    }
    // A refused workload's status also names the clusters that never got a copy.
    let is_refused = source.condition(status::PLACED).is_some_and(|placed| placed.reason == status::REFUSED);
    let holds = |cluster: &Cluster<'a>| (cluster.is_ready() || !is_refused) && plan.may_hold(cluster, key, source);
    let has_copy = || plan.view.clusters.iter().any(holds);
    let is_divided =
        key.kind.has_replicas() && policy.spec.replicas != Replicas::Duplicate && policy.clusters.len() > 1;
    // Release 0.3.0 divided without asking, and such a placement must still scale.
    let was_divided = policy.spec.author.is_none() && has_copy();
    if is_divided && !policy.spec.allow_stateful.contains(&Stateful::Divide) && !was_divided {
        let effect = "each cluster would get its own volumes and its own pod names";
        return Some(format!(
            "it is not divided, because {effect}; to accept that, add Divide to the policy's allowStateful"
        ));
    }
    if may_move(Some(policy), source) {
        return None;
    }
    if let Some(cluster) = leaving.iter().find(|cluster| !is_unused(cluster, source)) {
        return Some(format!("it stays in {}, which has its state; {ALLOW_MOVE}", cluster.name));
    }
    if has_copy() {
        return None;
    }
    // A CronJob's status cannot record where it is.
    let is_unknown = |cluster: &&Cluster<'a>| key.kind == Kind::CronJob && !cluster.is_ready();
    if let Some(cluster) =
        plan.view.clusters.iter().filter(is_unknown).find(|other| !policy.selects_cluster(other.name))
    {
        return Some(format!("{} may have its state, and is not Ready; {ALLOW_MOVE}", cluster.name));
    }
    let keeps_claims = key.kind != Kind::StatefulSet && policy.clusters.iter().all(|cluster| cluster.name == HUB);
    (!keeps_claims && has_state_on_hub(plan, key, source)).then(|| format!("the hub has its state; {ALLOW_MOVE}"))
}

fn has_state_on_hub(plan: &Plan<'_>, key: &Key, source: &Object) -> bool {
    let hub = plan.view.hub;
    let named = source.body().claims().filter_map(|claim| hub.get(claim));
    let generated = source.workload.spec.volume_claim_templates.iter().flat_map(|template| {
        let prefix = format!("{}-{}-", template.metadata.name, key.name);
        let near = with_prefix(&hub.objects, Key::new(Kind::PersistentVolumeClaim, &key.namespace, &prefix));
        near.filter(move |(claim, _)| claim.name[prefix.len()..].parse::<u32>().is_ok()).map(|(_, claim)| claim)
    });
    let has_pods = key.kind == Kind::StatefulSet && source.placement().is_none() && source.workload.status.replicas > 0;
    has_pods || named.chain(generated).any(Object::has_volume)
}
