//! Reports what a copy refers to, if that neither follows it nor exists in the member.

use super::policies::Policy;
use super::{Blocked, Cluster, Plan, copies};
use crate::body::Body;
use crate::kinds::Kind;
use crate::mirror::Presence;
use crate::objects::Key;

/// How many objects the hub polls in one member.
const LOOKUPS_LIMIT: usize = 200;

pub fn check<'a>(plan: &mut Plan<'a>, policy: &Policy<'a>, cluster: &Cluster<'a>, key: &Key, body: &Body) {
    for target in &body.required {
        // Every cluster has the other cluster-specific objects.
        let is_token = |source| target.kind == Kind::Secret && copies::is_cluster_specific(target, source);
        let follows =
            body.references.contains(target) && plan.view.hub.get(target).is_some_and(|source| !is_token(source));
        if follows || cluster.get(target).is_some() {
            continue;
        }
        let is_shared = plan.is_shared(cluster, &target.namespace);
        let lookups = &mut plan.needs(cluster.name).lookups;
        if is_shared && lookups.len() < LOOKUPS_LIMIT {
            lookups.insert(target.clone());
        }
        let is_polled = lookups.contains(target);
        let presence = if is_polled { cluster.mirror.measured.presence.get(target) } else { Some(&Presence::Unknown) };
        let note = |why: &str| format!("{key} in {}: {why}", cluster.name);
        let report = plan.report(policy);
        match presence {
            None | Some(Presence::Exists) => {}
            Some(Presence::Unknown) => {
                let why = format!("it refers to {target}, which does not follow it; check that the member has it");
                report.notes.insert(note(&why));
            }
            Some(Presence::Missing) => {
                // An application may create its own Secrets and Services later, and static volumes need no class.
                let may_work = target.kind.is_namespaced() || target.kind.name() == "StorageClass";
                let why = format!("it refers to {target}, which that member lacks; create it there, or place it");
                if may_work {
                    report.notes.insert(note(&why));
                } else {
                    report.add_copy_problem(key, cluster.name, Blocked::Problem(why));
                }
            }
        }
    }
}
