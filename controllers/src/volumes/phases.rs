//! Volume controller: maintains each volume's phase and reclaims released volumes.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#reclaiming>

use super::matching::reaches;
use super::{BOUND_BY_CONTROLLER, annotation, changes_labels, is_kept_for, is_local_path, volume_name};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::expectations::InFlight;
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, Found, Live, Lookup, Now, Plan, Target};
use k8s_openapi::api::core::v1::{Node, ObjectReference, PersistentVolume, PersistentVolumeClaim};
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::storage::LOCAL_FINALIZER;
use serde_json::json;
use std::sync::Arc;

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "persistentvolume",
    watches: &[
        Watch { row: Some(&persistent_volume::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn keys_of_claim(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::PersistentVolumeClaim(claim)) = change.newest() else { return Vec::new() };
    let named = volume_name(claim);
    let mut keys: Vec<Key> = named.map(|name| Key::new("", name)).into_iter().collect();
    // A volume may be kept for a claim that then names another, or that goes before it names any.
    if let Some(Object::PersistentVolumeClaim(before)) = &change.before
        && (change.after.is_none() || volume_name(before) != named)
    {
        let volumes = caches.persistent_volumes.all();
        keys.extend(volumes.iter().filter(|volume| is_kept_for(volume, claim)).map(|volume| Key::of(&volume.metadata)));
    }
    keys
}

fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    if change.before.is_none() || !changes_labels(change) {
        return Vec::new();
    }
    let all = caches.persistent_volumes.all();
    all.iter().filter(|v| object::is_deleting(&v.metadata)).map(|v| Key::of(&v.metadata)).collect()
}

/// The observed state.
pub struct Observed<'a> {
    /// The claim that the volume names, whatever its uid.
    pub claim: Option<Arc<PersistentVolumeClaim>>,
    /// All nodes.
    pub nodes: Vec<Arc<Node>>,
    /// Lookup results.
    pub live: &'a Live,
    /// Own writes the caches do not show yet.
    pub in_flight: &'a InFlight,
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(volume) = o.caches.persistent_volumes.get(key) else { return Plan::nothing() };
    let kept = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()).map(key_of);
    let observed = Observed {
        claim: kept.and_then(|key| o.caches.persistent_volume_claims.get(&key)),
        nodes: o.caches.nodes.all(),
        live: o.live,
        in_flight: o.in_flight,
    };
    plan(o.now, &volume, &observed)
}

fn key_of(kept: &ObjectReference) -> Key {
    Key::new(kept.namespace.clone().unwrap_or_default(), kept.name.clone().unwrap_or_default())
}

/// What must be done next for a volume. One that is being deleted still has phases: it is held as long as it is bound.
pub fn plan(now: Now, volume: &PersistentVolume, observed: &Observed<'_>) -> Plan {
    let mut plan = Plan::nothing();
    if !observed.in_flight.is_empty() {
        return plan;
    }
    if object::is_deleting(&volume.metadata) {
        release_lost_directory(volume, &observed.nodes, &mut plan);
        if !plan.steps.is_empty() {
            return plan;
        }
    }
    let kept = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    let Some((kept, uid)) = kept.and_then(|k| Some((k, k.uid.as_deref().filter(|uid| !uid.is_empty())?))) else {
        write_phase(now, volume, "Available", &mut plan);
        return plan;
    };
    let claim = observed.claim.as_ref().filter(|c| object::uid(&c.metadata) == uid);
    let named = claim.and_then(|c| c.spec.as_ref()?.volume_name.as_deref()).filter(|name| !name.is_empty());
    match (claim, named) {
        (Some(_), Some(name)) if name == object::name(&volume.metadata) => write_phase(now, volume, "Bound", &mut plan),
        // The claim is about to name it.
        (Some(_), None) => {}
        (Some(_), Some(_)) => let_go(now, volume, &mut plan),
        // A volume is not given up because a cache lags.
        (None, _) if is_gone(kept, uid, observed.live, &mut plan) => reclaim(now, volume, &mut plan),
        (None, _) => {}
    }
    plan
}

/// Whether the API confirms that the claim with this uid is deleted. Requests the lookup if needed.
fn is_gone(kept: &ObjectReference, uid: &str, live: &Live, plan: &mut Plan) -> bool {
    let Key { namespace, name } = key_of(kept);
    let lookup = Lookup::Object { row: &persistent_volume_claim::ROW, namespace, name };
    match live.get(&lookup) {
        Some(Found::Missing) => true,
        Some(Found::Object(found)) => found["metadata"]["uid"] != uid,
        Some(Found::Content { .. } | Found::Kinds(_) | Found::Refused(_)) => false,
        None => {
            plan.lookups.push(lookup);
            false
        }
    }
}

fn target(volume: &PersistentVolume) -> Target {
    Target::exact(&persistent_volume::ROW, &volume.metadata)
}

fn write_phase(now: Now, volume: &PersistentVolume, phase: &str, plan: &mut Plan) {
    if volume.status.as_ref().and_then(|s| s.phase.as_deref()) != Some(phase) {
        plan.act(Action::Patch {
            target: target(volume),
            subresource: "status",
            patch: json!({"status": {"phase": phase, "lastPhaseTransitionTime": object::timestamp(now.wall)}}),
        });
    }
}

/// Its claim has another volume.
fn let_go(now: Now, volume: &PersistentVolume, plan: &mut Plan) {
    if is_local_path(volume) {
        reclaim(now, volume, plan);
    } else if annotation(&volume.metadata, BOUND_BY_CONTROLLER).is_some() {
        let patch = json!({"metadata": {"annotations": {BOUND_BY_CONTROLLER: null}}, "spec": {"claimRef": null}});
        plan.act(Action::Patch { target: target(volume), subresource: "", patch });
    }
}

/// The claim is gone. What others have provisioned they delete themselves.
fn reclaim(now: Now, volume: &PersistentVolume, plan: &mut Plan) {
    let policy = volume.spec.as_ref().and_then(|s| s.persistent_volume_reclaim_policy.as_deref());
    let is_ours = is_local_path(volume);
    let released = volume.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Released");
    if released && is_ours && policy == Some("Delete") && !object::is_deleting(&volume.metadata) {
        plan.act(Action::Delete { target: target(volume), grace_seconds: None, propagation: None });
    } else {
        write_phase(now, volume, "Released", plan);
    }
}

/// Removes the finalizer of a local volume whose node is gone and cannot remove the directory.
fn release_lost_directory(volume: &PersistentVolume, nodes: &[Arc<Node>], plan: &mut Plan) {
    let all = volume.metadata.finalizers.clone().unwrap_or_default();
    if all.iter().any(|f| f == LOCAL_FINALIZER) && !nodes.iter().any(|node| reaches(volume, node)) {
        let left: Vec<_> = all.into_iter().filter(|f| f != LOCAL_FINALIZER).collect();
        plan.act(Action::Patch {
            target: target(volume),
            subresource: "",
            patch: json!({"metadata": {"finalizers": left}}),
        });
    }
}
