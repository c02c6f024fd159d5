//! The claims that snapshots are taken of. A deleted one stays until its snapshots are taken.

use super::api::{self, Api, SNAPSHOT_KIND, Snapshot};
use super::{LIST_RECHECK, RECHECK, add_finalizers, contents, event, has_finalizer, remove_finalizers};
use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change};
use crate::object::{self, Key};
use crate::plan::{Plan, Severity};
use crate::volumes::{claim_phase, is_kept_for, is_local_path, volume_name};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::kinds::persistent_volume_claim;
use kubus_proto::storage::{LOCAL_PROVISIONER, class_of_claim};
use std::sync::Arc;

const FINALIZER: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";

/// Row of the controllers table. Its keys are claims.
pub static CONTROLLER: Controller = Controller {
    name: "volumesnapshot-source-protection",
    watches: &[
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
        Watch { row: None, keys: keys_of_snapshot },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn keys_of_claim(_: &Caches, change: &Change) -> Vec<Key> {
    let claim = change.after.as_ref().map(|claim| claim.metadata());
    claim.filter(|claim| has_finalizer(claim, FINALIZER)).map(Key::of).into_iter().collect()
}

fn keys_of_snapshot(_: &Caches, change: &Change) -> Vec<Key> {
    let Some((SNAPSHOT_KIND, versions)) = api::changed(change) else { return Vec::new() };
    versions.iter().filter_map(|snapshot| claim_key(&Snapshot::read(change.row, snapshot))).collect()
}

fn claim_key(snapshot: &Snapshot) -> Option<Key> {
    Some(Key::new(object::namespace(&snapshot.metadata), snapshot.source_claim.as_ref()?))
}

/// The claim that a snapshot is to be taken of.
pub(super) fn claim(caches: &Caches, snapshot: &Snapshot) -> Option<Arc<PersistentVolumeClaim>> {
    caches.persistent_volume_claims.get(&claim_key(snapshot)?)
}

/// The volume that a claim is bound to, in both directions.
pub(super) fn volume(caches: &Caches, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
    let volume = caches.persistent_volumes.get(&Key::new("", volume_name(claim)?))?;
    (claim_phase(claim) == "Bound" && is_kept_for(&volume, claim)).then_some(volume)
}

/// Whether a claim has a volume of the local provisioner, or is to get one.
pub(super) fn is_local(caches: &Caches, claim: &PersistentVolumeClaim) -> bool {
    match volume(caches, claim) {
        Some(volume) => is_local_path(&volume),
        None => {
            let class = caches.storage_classes.get(&Key::new("", class_of_claim(claim)));
            class.is_some_and(|class| class.provisioner == LOCAL_PROVISIONER)
        }
    }
}

/// The snapshots that are yet to be taken of a claim.
pub(super) fn pending_snapshots(api: &Api, claim: &ObjectMeta) -> Vec<Snapshot> {
    let mut snapshots = api.pending_snapshots(Some(object::namespace(claim)));
    snapshots.retain(|snapshot| snapshot.source_claim == claim.name && !object::is_deleting(&snapshot.metadata));
    snapshots
}

pub(super) fn protect(claim: &PersistentVolumeClaim, plan: &mut Plan) {
    let subject = (&persistent_volume_claim::ROW, &claim.metadata);
    add_finalizers(subject, &[FINALIZER], plan);
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let claim = o.caches.persistent_volume_claims.get(key);
    let Some(claim) = claim.filter(|claim| has_finalizer(&claim.metadata, FINALIZER) && is_local(o.caches, claim))
    else {
        return plan;
    };
    let api = Api::new(o.caches);
    if !api.is_listed() {
        plan.again_after(LIST_RECHECK);
        return plan;
    }
    let subject = (&persistent_volume_claim::ROW, &claim.metadata);
    let pending = pending_snapshots(&api, &claim.metadata);
    // Kubernetes' snapshot controller would add the finalizer again, unless the claim is being deleted.
    if !pending.is_empty() && !object::is_deleting(&claim.metadata) {
        return plan;
    }
    // A snapshot that cannot be taken must not keep the claim for ever.
    let can_be_taken = |snapshot: &&Snapshot| {
        let content = api.content(&snapshot.content_name());
        content.is_some_and(|content| contents::source_directory(o.caches, &api, &content).is_ok())
    };
    match pending.iter().find(can_be_taken) {
        Some(snapshot) => {
            let name = object::name(&snapshot.metadata);
            let message = format!("the claim stays until VolumeSnapshot {name} is taken or deleted");
            plan.events.push(event(subject, Severity::Normal, "WaitingForSnapshot", message));
            plan.again_after(RECHECK);
        }
        None => remove_finalizers(subject, &[FINALIZER], &mut plan),
    }
    plan
}
