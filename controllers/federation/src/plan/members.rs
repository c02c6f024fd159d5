//! The status of each MemberCluster.

use super::{Cluster, Operation, Plan, policies};
use crate::api::{HUB, Member, MemberStatus};
use crate::kinds::{Kind, Resource};
use crate::mirror::Unlisted;
use crate::objects::{Key, of_kind};
use serde_json::json;
use std::collections::BTreeSet;

pub fn write_statuses(plan: &mut Plan<'_>) {
    let view = plan.view;
    for cluster in &view.clusters {
        let key = Key::new(Kind::MemberCluster, "", cluster.name);
        let mut problems = plan.member_problems.remove(cluster.name).unwrap_or_default();
        let Some(old) = view.hub.get(&key).map(|member| member.view::<Member>().status) else { continue };
        if cluster.spec.shared_namespaces.is_none() && plan.is_shared(cluster, "default") {
            problems.insert(format!(
                "an earlier release shared its namespace default unasked; decide with: \
                kubus federation join {} --share-namespaces=default, or --share-namespaces=''",
                cluster.name
            ));
        }
        let copies = cluster.mirror.objects.values().filter(|copy| copy.kind.is_workload());
        let remaining = || copies.filter(|copy| plan.is_managed(cluster, copy)).count();
        let status = MemberStatus {
            state: cluster.state,
            message: cluster.fault.to_owned(),
            problems: policies::limited(problems),
            remaining_workloads: (cluster.spec.drained && cluster.is_ready()).then(remaining),
            kinds: kinds(plan, cluster, &old.kinds),
        };
        if status != old {
            plan.write(HUB, &key, Operation::PatchStatus(json!({"status": status})));
        }
        plan.needs(cluster.name).kinds.insert(Kind::HorizontalPodAutoscaler);
    }
}

/// The kinds that policies need in the member, and those of which it may still have copies. It has them mirrored.
fn kinds<'a>(plan: &mut Plan<'a>, cluster: &Cluster<'a>, recorded: &[Resource]) -> Vec<Resource> {
    let id = plan.view.id;
    let may_have_copies = |kind: &Kind| match cluster.mirror.knows(*kind) {
        _ if !cluster.is_ready() => true,
        true => of_kind(&cluster.mirror.objects, *kind).any(|(_, object)| object.is_of_hub(id)),
        false => cluster.mirror.unlisted.get(kind) != Some(&Unlisted::NotServed),
    };
    let kinds: &mut BTreeSet<Kind> = &mut plan.needs(cluster.name).kinds;
    kinds.extend(recorded.iter().filter_map(Kind::from_resource).filter(may_have_copies));
    kinds.iter().map(|kind| kind.to_resource()).collect()
}
