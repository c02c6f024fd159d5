//! Claim controller: binds each claim to a matching volume or has one provisioned.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#lifecycle-of-a-volume-and-claim>

use super::matching::{find, misfit};
use super::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE, annotation, changes_labels, claim_event, claim_phase,
    is_kept_for, is_local_path, provisioning, referenced_claims, volume_name,
};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::expectations::InFlight;
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Live, Plan, Severity, Step, Target};
use crate::snapshots::restores;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim, storage_class};
use kubus_proto::sized_volumes::supports_thin;
use kubus_proto::storage::{CLASS_ANNOTATION, LOCAL_PROVISIONER, class_of_claim, class_of_volume};
use serde_json::json;
use std::cmp::Reverse;
use std::sync::Arc;

/// On a CSI volume that has grown while its file system has not: the size of the file system.
const PRE_RESIZE_CAPACITY: &str = "volume.alpha.kubernetes.io/pre-resize-capacity";

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "persistentvolumeclaim",
    watches: &[
        Watch { row: Some(&persistent_volume_claim::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume::ROW), keys: keys_of_volume },
        Watch { row: Some(&storage_class::ROW), keys: keys_of_class },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: None, keys: restores::keys_of_waiting_claims },
    ],
    plan: reconcile,
    workers: 4,
    first_keys: no_first_keys,
};

/// Claims without a volume that `concerned` holds for.
fn unbound(caches: &Caches, concerned: impl Fn(&PersistentVolumeClaim) -> bool) -> Vec<Key> {
    let all = caches.persistent_volume_claims.all();
    let waiting = all.iter().filter(|c| annotation(&c.metadata, BIND_COMPLETED).is_none() && concerned(c));
    waiting.map(|c| Key::of(&c.metadata)).collect()
}

/// The claims that a volume is and was kept for. A free one may be what others wait for.
fn keys_of_volume(caches: &Caches, change: &Change) -> Vec<Key> {
    let mut keys = referenced_claims(change);
    if let Some(Object::PersistentVolume(volume)) = change.newest()
        && volume.spec.as_ref().is_none_or(|spec| spec.claim_ref.is_none())
    {
        let is_candidate = |claim: &&Arc<PersistentVolumeClaim>| match volume_name(claim) {
            Some(name) => name == object::name(&volume.metadata),
            None => class_of_claim(claim) == class_of_volume(volume),
        };
        let claims = caches.persistent_volume_claims.all();
        keys.extend(claims.iter().filter(is_candidate).map(|claim| Key::of(&claim.metadata)));
    }
    keys
}

/// Claims of the class, and those of none: it may be the default from now on.
fn keys_of_class(caches: &Caches, change: &Change) -> Vec<Key> {
    let name = change.newest().map(|class| object::name(class.metadata()).to_owned());
    unbound(caches, |claim| names_no_class(claim) || name.as_deref() == Some(class_of_claim(claim)))
}

/// Whether a claim leaves its class to the cluster. An empty name is one, too.
fn names_no_class(claim: &PersistentVolumeClaim) -> bool {
    let named = claim.spec.as_ref().is_some_and(|spec| spec.storage_class_name.is_some());
    !named && annotation(&claim.metadata, CLASS_ANNOTATION).is_none()
}

/// The class for claims that name none: of several defaults the newest.
fn default_class(classes: Vec<Arc<StorageClass>>) -> Option<Arc<StorageClass>> {
    let is_default = |class: &Arc<StorageClass>| storage_class::is_default(&json!({"metadata": class.metadata}));
    let defaults = classes.into_iter().filter(is_default);
    defaults.min_by_key(|class| (Reverse(object::created(&class.metadata)), object::name(&class.metadata).to_owned()))
}

/// Unbound claims whose selected node appeared or changed its annotations or labels.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let annotations = |o: &Option<Object>| o.as_ref().map(|o| o.metadata().annotations.clone());
    if annotations(&change.before) == annotations(&change.after) && !changes_labels(change) {
        return Vec::new();
    }
    let name = change.newest().map(|node| object::name(node.metadata()).to_owned());
    unbound(caches, |claim| name.is_some() && annotation(&claim.metadata, SELECTED_NODE) == name.as_deref())
}

/// The observed state.
pub struct Observed<'a> {
    /// All volumes.
    pub volumes: Vec<Arc<PersistentVolume>>,
    /// The claim's class.
    pub class: Option<Arc<StorageClass>>,
    /// The class it is to have where it names none.
    pub default_class: Option<Arc<StorageClass>>,
    /// The node that its first pod goes to.
    pub node: Option<Arc<Node>>,
    /// Whether any node can have thin volumes. It reads all nodes.
    pub has_thin_node: &'a dyn Fn() -> bool,
    /// Lookup results.
    pub live: &'a Live,
    /// Own writes the caches do not show yet.
    pub in_flight: &'a InFlight,
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(claim) = o.caches.persistent_volume_claims.get(key) else { return Plan::nothing() };
    let selected = annotation(&claim.metadata, SELECTED_NODE);
    // Its status is that of its copies, until a pod of this cluster needs it.
    let is_here = |name: &str| {
        annotation(&claim.metadata, BIND_COMPLETED).is_some()
            || o.caches.persistent_volumes.get(&Key::new("", name)).is_some()
    };
    if object::is_placed(&claim.metadata) && selected.is_none() && !volume_name(&claim).is_some_and(is_here) {
        return Plan::nothing();
    }
    let node = selected.and_then(|node| o.caches.nodes.get(&Key::new("", node)));
    let has_thin_node = || o.caches.nodes.all().iter().any(|node| supports_thin(node) == Some(true));
    let observed = Observed {
        volumes: o.caches.persistent_volumes.all(),
        class: o.caches.storage_classes.get(&Key::new("", class_of_claim(&claim))),
        default_class: names_no_class(&claim).then(|| default_class(o.caches.storage_classes.all())).flatten(),
        node,
        has_thin_node: &has_thin_node,
        live: o.live,
        in_flight: o.in_flight,
    };
    plan(&claim, &observed, &|| restores::source(o.caches, &claim))
}

/// Finds the snapshot that a claim is to be restored from. Only claims of the local provisioner need it.
type FindSnapshot<'a> = &'a dyn Fn() -> Result<Option<restores::Source>, String>;

/// What must be done next for a claim.
fn plan(claim: &PersistentVolumeClaim, observed: &Observed<'_>, snapshot: FindSnapshot<'_>) -> Plan {
    let mut plan = Plan::nothing();
    if !observed.in_flight.is_empty() {
        return plan;
    }
    let is_deleting = object::is_deleting(&claim.metadata);
    let wanted = volume_name(claim);
    let named = wanted.and_then(|name| observed.volumes.iter().find(|v| object::name(&v.metadata) == name));
    let is_free = |v: &PersistentVolume| v.spec.as_ref().is_some_and(|s| s.claim_ref.is_none());
    if annotation(&claim.metadata, BIND_COMPLETED).is_some() {
        match named {
            Some(volume) if is_kept_for(volume, claim) => write_status(claim, bound(claim, volume), &mut plan),
            Some(volume) if is_free(volume) && is_deleting => {}
            Some(volume) if is_free(volume) => bind(claim, volume, &mut plan),
            _ => lose(claim, wanted.is_some(), named.is_some(), &mut plan),
        }
        return plan;
    }
    if is_deleting {
        return plan;
    }
    let may_have = |v: &PersistentVolume| is_kept_for(v, claim) || is_free(v) && misfit(v, claim).is_none();
    match (wanted, named) {
        (Some(_), Some(volume)) if may_have(volume) => bind(claim, volume, &mut plan),
        (Some(name), Some(volume)) => {
            let (reason, message) = match misfit(volume, claim).filter(|_| is_free(volume)) {
                Some(why) => ("VolumeMismatch", format!("Cannot bind to requested volume {name:?}: {why}")),
                None => ("FailedBinding", format!("volume {name:?} already bound to a different claim.")),
            };
            plan.events.push(claim_event(claim, Severity::Warning, reason, message));
            pend(claim, &mut plan);
        }
        (Some(_), None) => pend(claim, &mut plan),
        (None, _) => seek(claim, observed, snapshot, &mut plan),
    }
    plan
}

/// Binds an existing volume or requests a new one.
fn seek(claim: &PersistentVolumeClaim, observed: &Observed<'_>, snapshot: FindSnapshot<'_>, plan: &mut Plan) {
    let class = observed.class.as_deref();
    let waits = class.and_then(|c| c.volume_binding_mode.as_deref()) == Some("WaitForFirstConsumer");
    let selected = annotation(&claim.metadata, SELECTED_NODE);
    if let Some(volume) = find(claim, &observed.volumes, observed.node.as_deref(), waits && selected.is_none()) {
        return bind(claim, &volume, plan);
    }
    if let Some(default) = &observed.default_class {
        // There was no default class when the claim was created.
        let patch = json!({"spec": {"storageClassName": default.metadata.name}});
        return plan.act(Action::Patch { target: target(claim), subresource: "", patch });
    }
    pend(claim, plan);
    let (severity, reason, message) = match class {
        Some(class) if class.provisioner == LOCAL_PROVISIONER => {
            return provisioning::provision(claim, class, snapshot(), observed, plan);
        }
        Some(_) if waits && selected.is_none() => return plan.events.push(waiting_for_consumer(claim)),
        Some(class) if class.provisioner != "kubernetes.io/no-provisioner" => {
            let message = format!(
                "Waiting for a volume to be created either by the external provisioner '{}' or manually by the system \
                 administrator. If volume creation is delayed, please verify that the provisioner is running and correctly \
                 registered.",
                class.provisioner
            );
            request_provisioning(claim, &class.provisioner, plan);
            (Severity::Normal, "ExternalProvisioning", message)
        }
        None if !class_of_claim(claim).is_empty() => {
            let message = format!("storageclass.storage.k8s.io {:?} not found", class_of_claim(claim));
            (Severity::Warning, "ProvisioningFailed", message)
        }
        _ => {
            let message = "no persistent volumes available for this claim and no storage class is set";
            (Severity::Normal, "FailedBinding", message.to_owned())
        }
    };
    plan.events.push(claim_event(claim, severity, reason, message));
}

pub(super) fn waiting_for_consumer(claim: &PersistentVolumeClaim) -> EventDraft {
    let message = "waiting for first consumer to be created before binding";
    claim_event(claim, Severity::Normal, "WaitForFirstConsumer", message)
}

/// Sets the annotations by which an external provisioner finds its claims.
fn request_provisioning(claim: &PersistentVolumeClaim, provisioner: &str, plan: &mut Plan) {
    let keys = ["volume.beta.kubernetes.io/storage-provisioner", "volume.kubernetes.io/storage-provisioner"];
    if keys.iter().any(|key| annotation(&claim.metadata, key) != Some(provisioner)) {
        let patch = json!({"metadata": {"annotations": {keys[0]: provisioner, keys[1]: provisioner}}});
        plan.act(Action::Patch { target: target(claim), subresource: "", patch });
    }
}

pub(super) fn target(claim: &PersistentVolumeClaim) -> Target {
    Target::exact(&persistent_volume_claim::ROW, &claim.metadata)
}

/// Binds both sides, the volume first, so that a claim that loses a race for it stays unchanged.
fn bind(claim: &PersistentVolumeClaim, volume: &PersistentVolume, plan: &mut Plan) {
    let metadata = &claim.metadata;
    let name = object::name(&volume.metadata);
    let kept = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    if kept.and_then(|k| k.uid.as_deref()) != Some(object::uid(metadata)) {
        let mut patch = json!({"spec": {"claimRef": {"apiVersion": "v1", "kind": persistent_volume_claim::ROW.kind,
            "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid,
            "resourceVersion": metadata.resource_version}}});
        if kept.is_none() {
            patch["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
        }
        let target = Target::exact(&persistent_volume::ROW, &volume.metadata);
        // Admission refuses a host's directory to a confined namespace, whose users see neither the volume nor our log.
        let message = format!("Cannot bind to volume {name:?}: ");
        let otherwise = Some(claim_event(claim, Severity::Warning, "VolumeBindingFailed", message));
        plan.steps.push(Step { action: Action::Patch { target, subresource: "", patch }, then: None, otherwise });
    }
    let mut annotations = json!({BIND_COMPLETED: "yes"});
    if claim.spec.as_ref().and_then(|s| s.volume_name.as_deref()).is_none_or(str::is_empty) {
        annotations[BOUND_BY_CONTROLLER] = json!("yes");
    }
    let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": name}});
    plan.act(Action::Patch { target: target(claim), subresource: "", patch });
}

fn bound(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaimStatus {
    let spec = volume.spec.clone().unwrap_or_default();
    let old = claim.status.clone().unwrap_or_default();
    // After the binding, the resizer or the node reports the capacity, once the file system has grown.
    let reported = old.capacity.filter(|_| spec.csi.is_some() || is_local_path(volume));
    let mut capacity = spec.capacity;
    if let Some(size) = annotation(&volume.metadata, PRE_RESIZE_CAPACITY).filter(|_| spec.csi.is_some())
        && kubus_proto::quantity::Quantity::parse(size).is_ok()
    {
        capacity.get_or_insert_default().insert("storage".to_owned(), Quantity(size.to_owned()));
    }
    // The resizer also reports a later change of the attributes class.
    let is_bound = claim_phase(claim) == "Bound";
    let attributes_class =
        if is_bound { old.current_volume_attributes_class_name } else { spec.volume_attributes_class_name };
    PersistentVolumeClaimStatus {
        phase: Some("Bound".to_owned()),
        access_modes: spec.access_modes,
        capacity: reported.or(capacity),
        current_volume_attributes_class_name: attributes_class,
        ..PersistentVolumeClaimStatus::default()
    }
}

fn pend(claim: &PersistentVolumeClaim, plan: &mut Plan) {
    let status = PersistentVolumeClaimStatus { phase: Some("Pending".to_owned()), ..Default::default() };
    write_status(claim, status, plan);
}

fn lose(claim: &PersistentVolumeClaim, was_named: bool, is_there: bool, plan: &mut Plan) {
    let (reason, message) = match (was_named, is_there) {
        (true, true) => ("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"),
        (true, false) => ("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"),
        _ => ("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!"),
    };
    if claim_phase(claim) != "Lost" {
        plan.events.push(claim_event(claim, Severity::Warning, reason, message));
    }
    let status = PersistentVolumeClaimStatus { phase: Some("Lost".to_owned()), ..Default::default() };
    write_status(claim, status, plan);
}

/// Writes phase, modes, capacity and attributes class; what else stands in the status is others'.
fn write_status(claim: &PersistentVolumeClaim, status: PersistentVolumeClaimStatus, plan: &mut Plan) {
    let old = claim.status.clone().unwrap_or_default();
    let wanted = PersistentVolumeClaimStatus {
        phase: status.phase,
        access_modes: status.access_modes,
        capacity: status.capacity,
        current_volume_attributes_class_name: status.current_volume_attributes_class_name,
        ..old.clone()
    };
    if let Some(patch) = object::difference(&old, &wanted) {
        plan.act(Action::Patch { target: target(claim), subresource: "status", patch: json!({"status": patch}) });
    }
}
