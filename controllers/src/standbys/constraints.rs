//! Remembers where a claim's pods may run, for the time when it has none.

use crate::expectations::View;
use crate::informer::Caches;
use crate::object::{self, Key};
use crate::pods;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubus_proto::kinds::{job, replica_set};
use kubus_why::forecast::constraints;
use std::cmp::Reverse;
use std::sync::Arc;

/// The most workloads that are remembered for one claim. They share an annotation.
const WORKLOADS_LIMIT: usize = 16;

/// The constraints of the newest pod of each workload that uses a claim, under the workload's name and uid.
///
/// `recorded` is the last result. While the claim has pods, it is kept only for workloads that may create a pod again.
pub(super) fn update(caches: &Caches, recorded: Vec<Pod>, users: &[Arc<Pod>]) -> Vec<Pod> {
    let mut current: Vec<&Pod> = users.iter().map(|pod| &**pod).collect();
    // A pod that ended before the controller saw it is better than none.
    if !recorded.is_empty() || current.iter().any(|pod| !pods::is_finished(pod)) {
        current.retain(|pod| !pods::is_finished(pod));
    }
    if current.is_empty() {
        return recorded;
    }
    current.sort_by_key(|pod| Reverse((object::created(&pod.metadata), object::uid(&pod.metadata))));
    let idle = recorded.into_iter().filter(|entry| may_return(caches, entry));
    let mut entries: Vec<Pod> = Vec::new();
    for entry in current.into_iter().map(|pod| entry_for(caches, pod)).chain(idle) {
        if entries.len() < WORKLOADS_LIMIT && entries.iter().all(|other| other.metadata.uid != entry.metadata.uid) {
            entries.push(entry);
        }
    }
    entries.sort_by(|first, second| first.metadata.uid.cmp(&second.metadata.uid));
    entries
}

/// It stays the same when the pod is replaced, so a restart causes no write.
fn entry_for(caches: &Caches, pod: &Pod) -> Pod {
    let mut entry = constraints(pod);
    let workload = workload_of(caches, pod);
    if let Some(workload) = &workload {
        entry.metadata.name = Some(workload.name.clone());
        entry.metadata.uid = Some(workload.uid.clone());
    }
    entry.metadata.owner_references = workload.map(|workload| vec![workload]);
    entry
}

/// The pod's controller, or the Deployment or the CronJob of that.
fn workload_of(caches: &Caches, pod: &Pod) -> Option<OwnerReference> {
    let owner = object::controller(&pod.metadata)?;
    let key = Key::new(object::namespace(&pod.metadata), &owner.name);
    let parent = if owner.kind == replica_set::ROW.kind {
        caches.replica_sets.get(&key).and_then(|set| object::controller(&set.metadata).cloned())
    } else if owner.kind == job::ROW.kind {
        caches.jobs.get(&key).and_then(|job| object::controller(&job.metadata).cloned())
    } else {
        None
    };
    Some(parent.unwrap_or_else(|| owner.clone()))
}

/// Whether the entry's workload still exists, and runs more than once.
fn may_return(caches: &Caches, entry: &Pod) -> bool {
    let Some(workload) = object::controller(&entry.metadata) else { return false };
    let key = Key::new(object::namespace(&entry.metadata), &workload.name);
    let found = caches.kind(&workload.api_version, &workload.kind).and_then(|row| caches.seen(row, &key));
    workload.kind != job::ROW.kind && found.is_some_and(|found| found.uid == workload.uid)
}
