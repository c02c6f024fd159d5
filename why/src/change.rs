//! Picks the change that preceded a failure.

use crate::finding::Finding;
use crate::report::ObjectRef;
use jiff::Timestamp;
use kubus_proto::history::{Change, Operation};
use std::collections::BTreeMap;

/// The most objects of one finding whose history is read.
const SUSPECTS_LIMIT: usize = 8;
/// Fields that controllers keep their own records in.
const BOOKKEEPING: [&str; 6] = [
    "status",
    "metadata.generation",
    "metadata.finalizers",
    "deployment.kubernetes.io/",
    "network.kubus.io/",
    "kubectl.kubernetes.io/last-applied-configuration",
];

/// Parts of the names of the pod template's annotations that exist to restart pods.
const RESTART_MARKS: [&str; 4] = ["restart", "checksum", "hash", "reload"];
/// The starts of the control plane's user names. Its changes follow from someone else's.
const CONTROL_PLANE: [&str; 4] =
    ["system:kube-", "system:node:", "system:apiserver", "system:serviceaccount:kube-system:"];

/// The objects whose changes can have caused a finding, nearest to the cause first.
pub fn suspects(finding: &Finding) -> Vec<ObjectRef> {
    if !finding.is_problem() {
        return Vec::new();
    }
    // A workload's pod only repeats the change to its template.
    let is_generated = |object: &&ObjectRef| object.kind == "Pod" && !finding.suspects.contains(object);
    let path = finding.path.iter().rev().filter(|object| !is_generated(object));
    let mut suspects: Vec<ObjectRef> = Vec::new();
    for object in path.chain(&finding.suspects) {
        if !suspects.contains(object) && suspects.len() < SUSPECTS_LIMIT {
            suspects.push(object.clone());
        }
    }
    suspects
}

/// The deletion of a missing cause, or else the suspects' last change before the failure began.
pub fn preceding(finding: &Finding, histories: &BTreeMap<ObjectRef, Vec<Change>>) -> Option<Change> {
    let cause = &finding.cause.as_ref()?.object;
    let last = histories.get(cause).and_then(|changes| changes.first());
    if let Some(deletion) = last.filter(|change| change.operation == Operation::Delete) {
        return Some(deletion.clone());
    }
    let is_earlier = |change: &&Change| match (finding.since, change.time.parse::<Timestamp>()) {
        (Some(since), Ok(time)) => time.as_second() <= since.as_second(),
        _ => true,
    };
    // An Ingress that was created later does not explain why its Service's pods crash, so the path counts only from
    // the cause back to the first object with a change.
    let near = |object: &ObjectRef| object == cause || finding.suspects.contains(object);
    let (near, far): (Vec<_>, Vec<_>) = suspects(finding).into_iter().partition(near);
    let last_of =
        |object: &ObjectRef| histories.get(object)?.iter().filter(is_earlier).find(|own| is_edit(own, finding));
    let referrer = far.iter().find_map(last_of).filter(|_| finding.suspects.is_empty());
    let candidates = near.iter().filter_map(last_of).chain(referrer);
    candidates.max_by_key(|change| change.resource_version.parse::<u64>().ok()).cloned()
}

/// Whether a change can cause `finding`, as opposed to following the cause or only restarting the pods after it.
fn is_edit(change: &Change, finding: &Finding) -> bool {
    if CONTROL_PLANE.iter().any(|start| change.user.starts_with(start)) {
        return false;
    }
    let is_restart = |path: &str| match path.split_once("template.metadata.annotations") {
        Some((_, key)) => RESTART_MARKS.iter().any(|mark| key.to_lowercase().contains(mark)),
        // More replicas can lack room, but do not make a container fail.
        None => path == "spec.replicas" && finding.log.is_some(),
    };
    let is_bookkeeping = |path: &str| {
        let matches = |field: &&str| path.starts_with(field) || field.contains('/') && path.contains(field);
        BOOKKEEPING.iter().any(matches) || is_restart(path)
    };
    change.operation != Operation::Update || change.diff.iter().any(|field| !is_bookkeeping(&field.path))
}
