//! Claim controller: binds each claim to a matching volume or has one provisioned.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#lifecycle-of-a-volume-and-claim>

use super::matching::{find, misfit};
use super::{BIND_COMPLETED, BOUND_BY_CONTROLLER, COMPONENT, SELECTED_NODE, annotation, is_kept_for};
use super::{clones, local_path};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::expectations::InFlight;
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Live, Lookup, Plan, Severity, Step, Target};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimStatus};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim, storage_class};
use kubus_proto::storage::{CLASS_ANNOTATION, CLONE_SOURCE, LOCAL_PROVISIONER, class_of_claim, class_of_volume};
use serde_json::json;
use std::cmp::Reverse;
use std::sync::Arc;

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "persistentvolumeclaim",
    watches: &[
        Watch { row: Some(&persistent_volume_claim::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume::ROW), keys: keys_of_volume },
        Watch { row: Some(&storage_class::ROW), keys: keys_of_class },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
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

/// The claim a volume is kept for; a free one may be what others wait for.
fn keys_of_volume(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::PersistentVolume(volume)) = change.newest() else { return Vec::new() };
    match volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()) {
        Some(kept) => {
            vec![Key::new(kept.namespace.clone().unwrap_or_default(), kept.name.clone().unwrap_or_default())]
        }
        None => unbound(caches, |claim| class_of_claim(claim) == class_of_volume(volume)),
    }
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

/// Unbound claims whose selected node appeared or changed its annotations.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let annotations = |o: &Option<Object>| o.as_ref().map(|o| o.metadata().annotations.clone());
    if annotations(&change.before) == annotations(&change.after) {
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
    /// Lookup results.
    pub live: &'a Live,
    /// Own writes the caches do not show yet.
    pub in_flight: &'a InFlight,
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(claim) = o.caches.persistent_volume_claims.get(key) else { return Plan::nothing() };
    let node = annotation(&claim.metadata, SELECTED_NODE).and_then(|node| o.caches.nodes.get(&Key::new("", node)));
    let observed = Observed {
        volumes: o.caches.persistent_volumes.all(),
        class: o.caches.storage_classes.get(&Key::new("", class_of_claim(&claim))),
        default_class: names_no_class(&claim).then(|| default_class(o.caches.storage_classes.all())).flatten(),
        node,
        live: o.live,
        in_flight: o.in_flight,
    };
    plan(&claim, &observed)
}

/// What must be done next for a claim.
pub fn plan(claim: &PersistentVolumeClaim, observed: &Observed<'_>) -> Plan {
    let mut plan = Plan::nothing();
    if !observed.in_flight.is_empty() || object::is_deleting(&claim.metadata) {
        return plan;
    }
    let wanted = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref()).filter(|name| !name.is_empty());
    let named = wanted.and_then(|name| observed.volumes.iter().find(|v| object::name(&v.metadata) == name));
    let is_free = |v: &PersistentVolume| v.spec.as_ref().is_some_and(|s| s.claim_ref.is_none());
    if annotation(&claim.metadata, BIND_COMPLETED).is_some() {
        match named {
            Some(volume) if is_kept_for(volume, claim) => write_status(claim, bound(claim, volume), &mut plan),
            Some(volume) if is_free(volume) => bind(claim, volume, &mut plan),
            _ => lose(claim, wanted.is_some(), named.is_some(), &mut plan),
        }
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
            plan.events.push(new_event(claim, Severity::Warning, reason, message));
            pend(claim, &mut plan);
        }
        (Some(_), None) => pend(claim, &mut plan),
        (None, _) => seek(claim, observed, &mut plan),
    }
    plan
}

fn new_event(
    claim: &PersistentVolumeClaim,
    severity: Severity,
    reason: &'static str,
    message: impl Into<String>,
) -> EventDraft {
    EventDraft::new(COMPONENT, (&persistent_volume_claim::ROW, &claim.metadata), severity, reason, message)
}

/// Binds an existing volume or requests a new one.
fn seek(claim: &PersistentVolumeClaim, observed: &Observed<'_>, plan: &mut Plan) {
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
        Some(_) if waits && selected.is_none() => {
            let message = "waiting for first consumer to be created before binding";
            (Severity::Normal, "WaitForFirstConsumer", message.to_owned())
        }
        Some(class) if class.provisioner == LOCAL_PROVISIONER => return provision(claim, class, observed, plan),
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
    plan.events.push(new_event(claim, severity, reason, message));
}

/// Sets the annotations by which an external provisioner finds its claims.
fn request_provisioning(claim: &PersistentVolumeClaim, provisioner: &str, plan: &mut Plan) {
    let keys = ["volume.beta.kubernetes.io/storage-provisioner", "volume.kubernetes.io/storage-provisioner"];
    if keys.iter().any(|key| annotation(&claim.metadata, key) != Some(provisioner)) {
        let patch = json!({"metadata": {"annotations": {keys[0]: provisioner, keys[1]: provisioner}}});
        plan.act(Action::Patch { target: target(claim), subresource: "", patch });
    }
}

fn provision(claim: &PersistentVolumeClaim, class: &StorageClass, observed: &Observed<'_>, plan: &mut Plan) {
    let failed = |message: &str| new_event(claim, Severity::Warning, "ProvisioningFailed", message);
    if let Some(why) = claim.spec.as_ref().and_then(local_path::refusal) {
        plan.events.push(failed(why));
        return;
    }
    let Some(selected) = annotation(&claim.metadata, SELECTED_NODE) else {
        let message = "volumes of this provisioner are on a node's own disk: the class needs volumeBindingMode \
                       WaitForFirstConsumer";
        plan.events.push(failed(message));
        return;
    };
    let Some(node) = observed.node.as_deref() else {
        // Only the API knows whether it is gone or the cache lags.
        let lookup = Lookup::Object { row: &node::ROW, namespace: String::new(), name: selected.to_owned() };
        match observed.live.get(&lookup) {
            None => plan.lookups.push(lookup),
            Some(Found::Missing) => {
                // The scheduler chooses another.
                let patch = json!({"metadata": {"annotations": {SELECTED_NODE: null}}});
                plan.act(Action::Patch { target: target(claim), subresource: "", patch });
                plan.events.push(failed("the selected node no longer exists"));
            }
            Some(_) => {}
        }
        return;
    };
    let Some(mut action) = local_path::volume_for(claim, class, node) else {
        plan.events
            .push(failed("the selected node has no kubus.io/local-volumes annotation with its volume directory"));
        return;
    };
    match (clones::source_directory(claim, &observed.volumes, node), &mut action) {
        (Ok(Some(source)), Action::Create { object, .. }) => {
            object["metadata"]["annotations"][CLONE_SOURCE] = json!(source)
        }
        (Ok(_), _) => {}
        (Err(why), _) => return plan.events.push(failed(&why)),
    }
    if class.parameters.as_ref().is_some_and(|parameters| !parameters.is_empty()) {
        let message = format!("{LOCAL_PROVISIONER} takes no parameters; those of the StorageClass have no effect");
        plan.events.push(new_event(claim, Severity::Warning, "ParametersIgnored", message));
    }
    let message = format!("Successfully provisioned volume pvc-{}", object::uid(&claim.metadata));
    plan.steps.push(Step {
        action,
        then: Some(new_event(claim, Severity::Normal, "ProvisioningSucceeded", message)),
        otherwise: Some(failed("failed to provision volume: ")),
    });
}

fn target(claim: &PersistentVolumeClaim) -> Target {
    Target::exact(&persistent_volume_claim::ROW, &claim.metadata)
}

/// Binds both sides, the volume first, so that a claim that loses a race for it stays unchanged.
fn bind(claim: &PersistentVolumeClaim, volume: &PersistentVolume, plan: &mut Plan) {
    let metadata = &claim.metadata;
    let kept = volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref());
    if kept.and_then(|k| k.uid.as_deref()) != Some(object::uid(metadata)) {
        let mut patch = json!({"spec": {"claimRef": {"apiVersion": "v1", "kind": persistent_volume_claim::ROW.kind,
            "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid,
            "resourceVersion": metadata.resource_version}}});
        if kept.is_none() {
            patch["metadata"] = json!({"annotations": {BOUND_BY_CONTROLLER: "yes"}});
        }
        plan.act(Action::Patch {
            target: Target::exact(&persistent_volume::ROW, &volume.metadata),
            subresource: "",
            patch,
        });
    }
    let mut annotations = json!({BIND_COMPLETED: "yes"});
    if claim.spec.as_ref().and_then(|s| s.volume_name.as_deref()).is_none_or(str::is_empty) {
        annotations[BOUND_BY_CONTROLLER] = json!("yes");
    }
    let name = object::name(&volume.metadata);
    let patch = json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": name}});
    plan.act(Action::Patch { target: target(claim), subresource: "", patch });
}

fn bound(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> PersistentVolumeClaimStatus {
    let spec = volume.spec.clone().unwrap_or_default();
    // The capacity of an expanded CSI volume is reported by its resizer or by the node, once the file system has grown.
    let reported = claim.status.as_ref().and_then(|status| status.capacity.clone()).filter(|_| spec.csi.is_some());
    PersistentVolumeClaimStatus {
        phase: Some("Bound".to_owned()),
        access_modes: spec.access_modes,
        capacity: reported.or(spec.capacity),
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
    if claim.status.as_ref().and_then(|s| s.phase.as_deref()) != Some("Lost") {
        plan.events.push(new_event(claim, Severity::Warning, reason, message));
    }
    let status = PersistentVolumeClaimStatus { phase: Some("Lost".to_owned()), ..Default::default() };
    write_status(claim, status, plan);
}

/// Writes phase, modes and capacity; what else stands in the status is others'.
fn write_status(claim: &PersistentVolumeClaim, status: PersistentVolumeClaimStatus, plan: &mut Plan) {
    let old = claim.status.clone().unwrap_or_default();
    let wanted = PersistentVolumeClaimStatus {
        phase: status.phase,
        access_modes: status.access_modes,
        capacity: status.capacity,
        ..old.clone()
    };
    if let Some(patch) = object::difference(&old, &wanted) {
        plan.act(Action::Patch { target: target(claim), subresource: "status", patch: json!({"status": patch}) });
    }
}
