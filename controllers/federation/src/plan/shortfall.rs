//! Notices replicas that do not start, so that they move or are reported.

use super::policies::Policy;
use super::status::Share;
use super::{Blocked, Cluster, Plan, stateful};
use crate::kinds::Kind;
use crate::objects::Object;
use crate::queue::Target;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// How long a copy may lack pods without getting any.
const STALL_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// For each copy that lacks pods, its highest sum of created and available ones, and since when it has had that.
pub type Shortfalls = BTreeMap<Target, (i64, Timestamp)>;

fn has_stalled(plan: &mut Plan<'_>, cluster: &Cluster<'_>, copy: &Object) -> bool {
    let status = &copy.workload.status;
    if status.available_replicas >= copy.workload.replicas() {
        return false;
    }
    let target = (cluster.name.to_owned(), copy.key());
    let progress = status.replicas + status.available_replicas;
    let earlier = plan.view.shortfalls.get(&target).copied().filter(|(best, _)| *best >= progress);
    let (best, since) = earlier.unwrap_or((progress, plan.view.now));
    plan.shortfalls.insert(target, (best, since));
    let has_stalled = plan.view.now.duration_since(since) >= STALL_TIMEOUT;
    plan.is_timed |= !has_stalled;
    has_stalled
}

/// How many of a copy's pods its cluster refuses to create, as a quota does.
pub fn refused(plan: &mut Plan<'_>, cluster: &Cluster<'_>, copy: &Object) -> i64 {
    let status = &copy.workload.status;
    // Neither a StatefulSet nor a paused Deployment has the condition, and a StatefulSet also waits for its earlier pods.
    let is_refused = match copy.kind {
        Kind::StatefulSet => status.available_replicas == status.replicas,
        _ => copy.has_condition("ReplicaFailure") || (copy.workload.spec.paused && copy.has_replica_set()),
    };
    let lacking = copy.workload.replicas() - status.replicas;
    if is_refused && lacking > 0 && has_stalled(plan, cluster, copy) { lacking } else { 0 }
}

/// Why pods are [`refused`].
pub fn cause(copy: &Object) -> &str {
    copy.condition("ReplicaFailure").map_or("check its quotas and events", |failure| &failure.message)
}

/// Reports the replicas that run nowhere. `is_divided` means that the shares are a finished division.
pub fn report<'a>(
    plan: &mut Plan<'a>,
    policy: &Policy<'a>,
    source: &Object,
    shares: &mut [Share<'a>],
    is_divided: bool,
) {
    let key = source.key();
    let is_failover = policy.has_failed_cluster();
    let live = || shares.iter().filter(|share| !share.cluster.has_failed());
    let desired = source.workload.replicas();
    let unassigned = desired - live().map(|share| share.assigned).sum::<i64>();
    let is_scaled_down = is_divided && is_failover && live().map(|share| share.replicas).sum::<i64>() < desired;
    let is_all_failed = is_failover && live().next().is_none();
    if unassigned > 0 && (is_divided || is_all_failed) && !shares.is_empty() {
        let why = match () {
            () if is_all_failed => "all of its clusters have failed".to_owned(),
            () if is_failover && !stateful::may_move(Some(policy), source) => {
                format!("a failed member has their state; {}", stateful::ALLOW_MOVE)
            }
            () => "no cluster has a weight above 0".to_owned(),
        };
        plan.report(policy).problems.insert(format!("{key}: {unassigned} of its replicas run nowhere, because {why}"));
        shares.iter_mut().for_each(|share| share.is_short = true);
    }
    for share in shares {
        let Some(copy) = share.copy else { continue };
        let lacking = share.replicas - copy.workload.status.available_replicas;
        let refused = refused(plan, share.cluster, copy) - share.parked;
        // A Deployment's progress deadline covers neither of these.
        let is_watched = is_failover || source.workload.spec.paused;
        let why = if refused > 0 && lacking > 0 {
            format!("{} cannot be created there: {}", refused.min(lacking), cause(copy))
        } else if is_scaled_down && share.replicas < share.assigned {
            format!("its autoscaler runs {} of the {} replicas that the failover needs", share.replicas, share.assigned)
        } else if lacking > 0 && is_watched && has_stalled(plan, share.cluster, copy) {
            match copy.workload.spec.paused && !copy.has_replica_set() {
                true => "it was paused before its first rollout, so it has no pods until it is resumed".to_owned(),
                false => format!("{lacking} do not become available"),
            }
        } else {
            continue;
        };
        plan.report(policy).add_copy_problem(&key, share.cluster.name, Blocked::Problem(why.clone()));
        share.remark = Some(why);
        share.is_short = true;
    }
}
