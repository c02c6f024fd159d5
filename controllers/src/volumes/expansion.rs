//! Expands volumes of the local provisioner, and reports it on their claims as a CSI resizer does. A plain directory has no
//! quota, so only its recorded capacity changes. The capacity of a sized volume changes after its node has grown the image.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#expanding-persistent-volumes-claims>

use super::claims::target;
use super::matching::{reaches, requested, size};
use super::room::{capacity_for, quantity, shortage};
use super::{claim_event, claim_phase, is_kept_for, is_local_path, referenced_claims, volume_name};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::Caches;
use crate::object::{self, Key};
use crate::plan::{Action, Plan, Severity, Target};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition, PersistentVolumeClaimStatus,
};
use kubus_proto::kinds::{persistent_volume, persistent_volume_claim};
use kubus_proto::sized_volumes::{EXPAND_TO, EXPANSION, Expansion, Format, expand_to, is_sized, is_thin};
use kubus_proto::storage::class_of_claim;
use serde_json::{Value, json};
use std::time::Duration;

/// How often an expansion that has no room on its node is tried again.
const ROOM_RECHECK: Duration = Duration::from_secs(30);
const STORAGE: &str = "storage";
/// The conditions of a claim that this controller writes.
const RESIZING: &str = "Resizing";
const RESIZE_ERROR: &str = "ControllerResizeError";

/// Row of the controllers table. Its keys are claims.
pub static CONTROLLER: Controller = Controller {
    name: "persistentvolume-expander",
    watches: &[
        Watch { row: Some(&persistent_volume_claim::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume::ROW), keys: |_, change| referenced_claims(change) },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

/// How far an expansion is.
enum Progress {
    /// The volume has all that it will get.
    Finished,
    /// The volume is being expanded to an earlier request, which must succeed or fail first.
    Outdated,
    /// The volume is being expanded to the request. With an error, the node is retrying.
    Running(Option<String>),
    /// The node has no room for the request.
    Infeasible(String),
}

/// The progress to report, and a patch of the volume.
type Decision = (Progress, Option<Value>);

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let claim = o.caches.persistent_volume_claims.get(key);
    let Some(claim) = claim.filter(|claim| claim_phase(claim) == "Bound" && o.in_flight.is_empty()) else {
        return plan;
    };
    let volume = volume_name(&claim).and_then(|name| o.caches.persistent_volumes.get(&Key::new("", name)));
    let Some(volume) = volume.filter(|volume| is_kept_for(volume, &claim)) else { return plan };
    let class = o.caches.storage_classes.get(&Key::new("", class_of_claim(&claim)));
    let is_allowed = class.is_some_and(|class| class.allow_volume_expansion == Some(true));
    let must_grow = is_allowed && size(&volume) < requested(&claim);
    if !is_local_path(&volume) {
        if must_grow {
            let message = "waiting for an external controller to expand this PVC";
            plan.events.push(claim_event(&claim, Severity::Normal, "ExternalExpanding", message));
        }
        return plan;
    }
    let (progress, patch) = match Format::from_volume(&volume) {
        Some(format) => expand_image(&claim, &volume, format, must_grow, o.caches),
        // A later release chose its format.
        None if is_sized(&volume) => return plan,
        None if must_grow => {
            let requests = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
            (Progress::Running(None), Some(json!({"spec": {"capacity": requests}})))
        }
        None => (Progress::Finished, None),
    };
    // The status first: quotas count `allocatedResources`, which must cover the volume if the request is lowered.
    report(&claim, &volume, &progress, o.now.wall, &mut plan);
    if let Some(patch) = patch {
        let target = Target::exact(&persistent_volume::ROW, &volume.metadata);
        plan.act(Action::Patch { target, subresource: "", patch });
    }
    plan
}

fn expand_image(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    format: Format,
    must_grow: bool,
    caches: &Caches,
) -> Decision {
    let request = |bytes: Option<String>| json!({"metadata": {"annotations": {EXPAND_TO: bytes, EXPANSION: null}}});
    let current = u64::try_from(size(volume)).unwrap_or(0);
    let wanted = capacity_for(claim, Some(format));
    if let Some(pending) = expand_to(volume) {
        let running = |error| if pending == wanted { Progress::Running(error) } else { Progress::Outdated };
        return match Expansion::from_volume(volume).filter(|response| response.bytes == pending) {
            None => (running(None), None),
            Some(Expansion { error: None, .. }) => {
                let mut patch = request(None);
                patch["spec"] = json!({"capacity": {STORAGE: quantity(pending.max(current))}});
                (running(None), Some(patch))
            }
            Some(Expansion { error, .. }) if pending == wanted => (Progress::Running(error), None),
            // The request changed after the failure. The next pass starts over with the new one.
            Some(_) => (Progress::Outdated, Some(request(None))),
        };
    }
    if !must_grow {
        return (Progress::Finished, None);
    }
    let obstacle = match caches.nodes.all().iter().find(|node| reaches(volume, node)) {
        Some(_) if is_thin(volume) => None,
        Some(node) => shortage(node, &caches.persistent_volumes.all(), format, wanted.saturating_sub(current)),
        None => Some("the node of the volume no longer exists".to_owned()),
    };
    match obstacle {
        Some(why) => (Progress::Infeasible(why), None),
        None => (Progress::Running(None), Some(request(Some(wanted.to_string())))),
    }
}

/// Writes the progress to the claim's status, with an event if it has changed.
fn report(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    progress: &Progress,
    now: Timestamp,
    plan: &mut Plan,
) {
    let old = claim.status.clone().unwrap_or_default();
    let mut new = old.clone();
    let volume_name = object::name(&volume.metadata);
    let failure =
        |why: &str| Some((Severity::Warning, "VolumeResizeFailed", format!("cannot expand {volume_name}: {why}")));
    let event = match progress {
        Progress::Outdated => return,
        Progress::Finished => {
            new.capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.clone());
            set_conditions(&mut new, &[], now);
            let was_running = new.allocated_resource_statuses.take().is_some_and(|all| all.contains_key(STORAGE));
            let has_grown = was_running && size(volume) >= requested(claim);
            has_grown.then(|| (Severity::Normal, "VolumeResizeSuccessful", "Resize volume succeeded".to_owned()))
        }
        Progress::Running(None) => {
            allocate(claim, &mut new, "ControllerResizeInProgress");
            set_conditions(&mut new, &[(RESIZING, None)], now);
            Some((Severity::Normal, RESIZING, format!("expanding volume {volume_name}")))
        }
        Progress::Running(Some(error)) => {
            allocate(claim, &mut new, "ControllerResizeInProgress");
            set_conditions(&mut new, &[(RESIZING, None), (RESIZE_ERROR, Some(error))], now);
            failure(error)
        }
        Progress::Infeasible(why) => {
            allocate(claim, &mut new, "ControllerResizeInfeasible");
            set_conditions(&mut new, &[(RESIZE_ERROR, Some(why))], now);
            plan.again_after(ROOM_RECHECK);
            failure(why)
        }
    };
    let Some(patch) = object::difference(&old, &new) else { return };
    let action = Action::Patch { target: target(claim), subresource: "status", patch: json!({"status": patch}) };
    match event {
        Some((severity, reason, message)) => plan.act_with_event(action, claim_event(claim, severity, reason, message)),
        None => plan.act(action),
    }
}

/// Records the request as the size that the volume is being expanded to.
fn allocate(claim: &PersistentVolumeClaim, status: &mut PersistentVolumeClaimStatus, state: &str) {
    let request = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get(STORAGE));
    if let Some(request) = request {
        status.allocated_resources.get_or_insert_default().insert(STORAGE.to_owned(), request.clone());
    }
    status.allocated_resource_statuses.get_or_insert_default().insert(STORAGE.to_owned(), state.to_owned());
}

/// Replaces this controller's conditions by these types with their messages. One that stays keeps its time.
fn set_conditions(status: &mut PersistentVolumeClaimStatus, wanted: &[(&str, Option<&String>)], now: Timestamp) {
    let mut conditions = status.conditions.take().unwrap_or_default();
    conditions.retain(|condition| {
        ![RESIZING, RESIZE_ERROR].contains(&condition.type_.as_str())
            || wanted.contains(&(condition.type_.as_str(), condition.message.as_ref()))
    });
    for (kind, message) in wanted {
        if !conditions.iter().any(|condition| condition.type_ == *kind) {
            conditions.push(PersistentVolumeClaimCondition {
                type_: (*kind).to_owned(),
                status: "True".to_owned(),
                message: message.cloned(),
                last_transition_time: Some(object::time(now)),
                ..PersistentVolumeClaimCondition::default()
            });
        }
    }
    status.conditions = (!conditions.is_empty()).then_some(conditions);
}
