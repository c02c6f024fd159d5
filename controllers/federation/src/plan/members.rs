//! The status of each MemberCluster.

use super::{Cluster, Operation, Plan, policies, stateful};
use crate::api::{Change, HUB, Member, MemberStatus, POLICY, RELEASED, SOURCE};
use crate::kinds::{Kind, Resource};
use crate::mirror::Unlisted;
use crate::objects::{Key, of_kind};
use serde_json::json;
use std::collections::BTreeSet;

/// How many held objects a member's status lists.
const DIFFERENCES_LIMIT: usize = 1_000;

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
        if !cluster.spec.confined && !cluster.spec.trusts_hub() {
            problems.insert(format!(
                "the hub's token can read all its Secrets; once all control planes of the hub are upgraded, run: \
                kubus federation join {}",
                cluster.name
            ));
        }
        let comparison = plan.comparisons.remove(cluster.name).unwrap_or_default();
        let is_compared = cluster.is_ready() && !comparison.is_partial;
        let is_complete = is_compared && comparison.differences.values().all(|held| held.change != Change::Create);
        let mut differences: Vec<_> = comparison.differences.into_values().collect();
        if !is_compared {
            differences = old.differences.iter().filter(|_| cluster.is_ready()).cloned().collect();
        }
        if !differences.is_empty() {
            problems.insert(format!(
                "{} object(s) are held, because they differ from the restored hub; keep them with \
                kubus federation adopt, or discard them with kubus federation overwrite",
                differences.len()
            ));
        }
        differences.truncate(DIFFERENCES_LIMIT);
        let copies = cluster.mirror.objects.values().filter(|copy| copy.kind.is_workload());
        let remaining = || copies.filter(|copy| plan.is_managed(cluster, copy)).count();
        let status = MemberStatus {
            state: cluster.state,
            message: cluster.fault.to_owned(),
            problems: policies::limited(problems),
            remaining_workloads: (cluster.spec.drained && cluster.is_ready()).then(remaining),
            kinds: kinds(plan, cluster, &old.kinds),
            released: if cluster.is_ready() { released(plan, cluster) } else { old.released.clone() },
            differences,
            epoch: if is_compared { plan.epoch } else { old.epoch },
            complete_epoch: if is_complete { plan.epoch } else { old.complete_epoch },
        };
        if status != old {
            plan.write(HUB, &key, Operation::PatchStatus(json!({"status": status})));
        }
        plan.needs(cluster.name).kinds.insert(Kind::HorizontalPodAutoscaler);
    }
}

fn released(plan: &Plan<'_>, cluster: &Cluster<'_>) -> Vec<String> {
    let copies = cluster.mirror.objects.iter().filter(|(_, copy)| {
        copy.annotation(POLICY).is_none() && copy.annotation(SOURCE).is_some() && copy.is_of_hub(plan.view.id)
    });
    // Workloads first.
    policies::limited(copies.rev().map(|(key, copy)| {
        let follows =
            copy.annotation(RELEASED).is_some() && !plan.is_held(cluster.name, copy) && !stateful::keeps_data(copy);
        format!(
            "{} has no policy, and stays until it is deleted {}",
            key.id(),
            if follows { "on the hub" } else { "there" }
        )
    }))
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
