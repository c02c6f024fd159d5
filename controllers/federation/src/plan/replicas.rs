//! Gathers what the division of a workload's replicas depends on. `divide` has the arithmetic.

use super::divide::{self, Site};
use super::policies::Policy;
use super::{Cluster, Plan, shortfall, stateful};
use crate::api::Replicas;
use crate::kinds::Kind;
use crate::objects::{Key, Object, in_namespace};
use crate::views::Autoscaler;
use kubus_proto::pod_resources::PodResources;

/// One cluster's replicas.
#[derive(Clone, Copy, Debug, Default)]
pub struct Count {
    pub wanted: i64,
    /// More of them, which cannot start there and run elsewhere. They show when the cluster has room again.
    pub parked: i64,
}

/// Whether an autoscaler in the cluster scales this copy.
pub fn is_autoscaled(cluster: &Cluster<'_>, copy: &Object) -> bool {
    let autoscalers = in_namespace(&cluster.mirror.objects, Kind::HorizontalPodAutoscaler, &copy.meta.namespace);
    let mut targets = autoscalers.map(|(_, autoscaler)| autoscaler.view::<Autoscaler>().spec.scale_target_ref);
    // An autoscaler ignores a workload without replicas.
    copy.workload.replicas() > 0
        && targets.any(|target| target.kind == copy.kind.name() && target.name == copy.meta.name)
}

/// How many pods a divided workload should have in all. Autoscalers in the members may have changed that.
pub fn whole(plan: &Plan<'_>, source: &Object) -> i64 {
    let key = source.key();
    let copies = || plan.view.clusters.iter().filter_map(|cluster| Some((cluster, plan.copy_in(cluster, &key)?)));
    match copies().any(|(cluster, copy)| is_autoscaled(cluster, copy)) {
        true => copies().map(|(_, copy)| copy.workload.replicas()).sum(),
        // A restored hub may have an older count than its copies.
        false => copies().filter_map(|(_, copy)| copy.stamp.replicas).fold(source.workload.replicas(), i64::max),
    }
}

fn site<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, key: &Key, may_move: bool) -> Site {
    let is_eligible = !cluster.has_failed() || !may_move;
    let weight = if is_eligible { policy.weight(cluster.name) } else { 0 };
    let is_standby = is_eligible && may_move && weight == 0;
    let Some(copy) = plan.copy_in(cluster, key).filter(|copy| !copy.is_deleting()) else {
        return Site { weight, is_standby, ..Site::default() };
    };
    let current = copy.workload.replicas().unsigned_abs();
    let available = copy.workload.status.available_replicas.unsigned_abs().min(current);
    let mut unschedulable = 0;
    if may_move && available < current && policy.clusters.len() > 1 {
        plan.needs(cluster.name).unschedulable = true;
        let pods = cluster.mirror.measured.unschedulable.iter();
        let count =
            pods.filter(|(namespace, labels)| *namespace == key.namespace && copy.workload.selects(labels)).count();
        unschedulable =
            (count as u64 + shortfall::refused(plan, cluster, copy).unsigned_abs()).min(current - available);
    }
    let is_settled = copy.is_observed() && !plan.view.queue.is_in_flight(cluster.name, &copy.key());
    Site { weight, is_standby, current, available, unschedulable, is_settled }
}

/// The replicas for each of the policy's clusters; `None` while that cannot be decided.
pub fn divide<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, key: &Key, source: &Object) -> Option<Vec<Count>> {
    let desired = source.workload.replicas().unsigned_abs();
    let may_move = stateful::may_move(Some(policy), source);
    let mut sites: Vec<Site> =
        policy.clusters.iter().map(|cluster| site(plan, policy, cluster, key, may_move)).collect();
    let is_lost =
        |cluster: &Cluster<'_>| (cluster.has_failed() || cluster.spec.drained) && policy.weight(cluster.name) > 0;
    let had_primary =
        || policy.spec.weights.values().any(|weight| *weight > 0) || plan.view.clusters.iter().any(is_lost);
    if sites.iter().all(|site| site.weight == 0) && had_primary() {
        sites.iter_mut().for_each(|site| site.weight = u64::from(site.is_standby));
    }
    if policy.spec.replicas == Replicas::ByCapacity {
        policy.clusters.iter().for_each(|cluster| plan.needs(cluster.name).capacity = true);
        weigh_by_capacity(&mut sites, &policy.clusters, source)?;
    }
    let offset = key.name.bytes().map(usize::from).sum();
    let counts = divide::counts(desired, &sites, offset).into_iter();
    Some(counts.map(|(wanted, parked)| Count { wanted: wanted.cast_signed(), parked: parked.cast_signed() }).collect())
}

fn weigh_by_capacity(sites: &mut [Site], clusters: &[&Cluster<'_>], source: &Object) -> Option<()> {
    let mut eligible: Vec<_> = sites.iter_mut().zip(clusters).filter(|(site, _)| site.weight > 0).collect();
    // Free capacity changes all the time, so a division stands for as long as it adds up.
    let placed: u64 = eligible.iter().map(|(site, _)| site.current - site.unschedulable).sum();
    let stands = placed == source.workload.replicas().unsigned_abs();
    let requests = PodResources::from_json(&source.json["spec"]["template"]["spec"]).requests();
    for (site, cluster) in &mut eligible {
        let free = cluster.mirror.measured.free.as_deref().filter(|_| cluster.is_ready());
        site.weight = match stands || site.unschedulable > 0 {
            true => site.current - site.unschedulable,
            false => site.available + divide::room(free?, &requests),
        };
    }
    // A quota leaves room on the nodes. So a full site keeps exactly what it runs, and the division stands at once.
    let open: Vec<Site> =
        eligible.iter().map(|(site, _)| if site.unschedulable > 0 { Site::default() } else { **site }).collect();
    let kept: u64 = eligible.iter().filter(|(site, _)| site.unschedulable > 0).map(|(site, _)| site.weight).sum();
    let rest = source.workload.replicas().unsigned_abs().saturating_sub(kept);
    for ((site, _), share) in eligible.iter_mut().zip(divide::targets(rest, &open, 0)) {
        if std::mem::take(&mut site.unschedulable) == 0 && kept > 0 {
            site.weight = share;
        }
    }
    // Pending pods show users and autoscalers what is missing.
    if eligible.iter().all(|(site, _)| site.weight == 0) {
        eligible.iter_mut().for_each(|(site, _)| site.weight = 1);
    }
    Some(())
}
