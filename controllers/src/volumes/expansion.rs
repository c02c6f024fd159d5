//! Expands volumes of the local provisioner. A directory has no quota, so only the recorded capacity changes.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#expanding-persistent-volumes-claims>

use super::matching::{requested, size};
use super::{COMPONENT, PROVISIONED_BY, annotation, is_kept_for};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::object::Key;
use crate::plan::{Action, EventDraft, Plan, Severity, Target};
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim};
use kubus_proto::storage::{LOCAL_PROVISIONER, class_of_claim};
use serde_json::json;

/// Row of the controllers table. Its keys are claims.
pub static CONTROLLER: Controller = Controller {
    name: "persistentvolume-expander",
    watches: &[Watch { row: Some(&persistent_volume_claim::ROW), keys: own_key }],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(claim) = o.caches.persistent_volume_claims.get(key).filter(|_| o.in_flight.is_empty()) else {
        return plan;
    };
    let spec = claim.spec.clone().unwrap_or_default();
    let volume = o.caches.persistent_volumes.get(&Key::new("", spec.volume_name.unwrap_or_default()));
    let Some(volume) = volume.filter(|volume| is_kept_for(volume, &claim) && size(volume) < requested(&claim)) else {
        return plan;
    };
    let class = o.caches.storage_classes.get(&Key::new("", class_of_claim(&claim)));
    if class.is_none_or(|class| class.allow_volume_expansion != Some(true)) {
        return plan;
    }
    let event = |severity, reason, message: &str| {
        EventDraft::new(COMPONENT, (&persistent_volume_claim::ROW, &claim.metadata), severity, reason, message)
    };
    if annotation(&volume.metadata, PROVISIONED_BY) == Some(LOCAL_PROVISIONER) {
        let patch = json!({"spec": {"capacity": spec.resources.and_then(|resources| resources.requests)}});
        let target = Target::exact(&persistent_volume::ROW, &volume.metadata);
        let done = event(Severity::Normal, "VolumeResizeSuccessful", "Resize volume succeeded");
        plan.act_with_event(Action::Patch { target, subresource: "", patch }, done);
    } else {
        let message = "waiting for an external controller to expand this PVC";
        plan.events.push(event(Severity::Normal, "ExternalExpanding", message));
    }
    plan
}
