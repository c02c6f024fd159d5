//! Guards the data of local volumes where their nodes cannot: records a use that an earlier release's agent did not, and
//! tells the pods of a volume whose node is down where its data can be had.

use super::ephemeral::claim_name;
use super::local_path::UNUSED;
use super::matching::reaches;
use super::protection::claims_of;
use super::{COMPONENT, annotation, changes_labels, is_kept_for, volume_name};
use crate::controller::{Controller, Observation, Watch, no_first_keys, own_key};
use crate::informer::{Caches, Change, Object};
use crate::node_lifecycle::is_ready;
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Live, Lookup, Plan, Severity, Target};
use crate::pods;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kubus_api::backups::volumes_ledger_path;
use kubus_api::kept_data::EPHEMERAL;
use kubus_api::outage::{Fallback, lost_command, reboot_deadline};
use kubus_api::standby::{Failover, VolumeStandby};
use kubus_proto::json::items;
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim, pod};
use kubus_proto::marker::{NEXT_STEP, NODE_NOT_READY, ON_NODE, claim_data};
use kubus_proto::pod::{containers, statuses};
use kubus_proto::sized_volumes::is_sized;
use kubus_proto::storage::{CREATE_DIRECTORY, HOSTNAME, LOCAL_FINALIZER, directory_of};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The value of [`CREATE_DIRECTORY`] that release 0.3 set, and never removed.
const LEGACY: &str = "true";
/// How often the events are repeated, so that they do not expire.
const REMINDER: Duration = Duration::from_secs(600);
/// The same while an automatic failover may begin or be called off, which changes the message.
const FAILOVER_REMINDER: Duration = Duration::from_secs(15);

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "localvolume",
    watches: &[
        Watch { row: Some(&persistent_volume::ROW), keys: own_key },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

fn volume_key(claim: &PersistentVolumeClaim) -> Option<Key> {
    volume_name(claim).map(|name| Key::new("", name))
}

/// The volume of a claim. A claim never names a second one.
pub(crate) fn keys_of_claim(_: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::PersistentVolumeClaim(claim)) = change.newest() else { return Vec::new() };
    volume_key(claim).into_iter().collect()
}

/// The volumes that a pod uses, or has used until now.
pub(super) fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let mut keys = Vec::new();
    for state in change.states() {
        let Object::Pod(pod) = state else { continue };
        let claim = |name| caches.persistent_volume_claims.get(&Key::new(object::namespace(&pod.metadata), name));
        keys.extend(claims_of(pod).filter_map(claim).filter_map(|claim| volume_key(&claim)));
    }
    keys
}

/// The volumes of a node that has failed, was deleted, or has other labels than those that its volumes select.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let has_failed = match (&change.before, &change.after) {
        (Some(Object::Node(before)), Some(Object::Node(after))) => {
            changes_labels(change) || !is_ready(after) && (is_ready(before) || is_silent(before) != is_silent(after))
        }
        (None, Some(Object::Node(after))) => !is_ready(after),
        _ => true,
    };
    if !has_failed {
        return Vec::new();
    }
    let is_on_node = |volume: &PersistentVolume| {
        change.states().any(|state| matches!(state, Object::Node(node) if reaches(volume, node)))
    };
    let volumes = caches.persistent_volumes.all();
    volumes.iter().filter(|v| is_local(v) && is_on_node(v)).map(|v| Key::of(&v.metadata)).collect()
}

fn is_provisioned(volume: &PersistentVolume) -> bool {
    volume.metadata.finalizers.iter().flatten().any(|name| name == LOCAL_FINALIZER)
}

fn is_local(volume: &PersistentVolume) -> bool {
    is_provisioned(volume) || volume.spec.as_ref().is_some_and(|spec| spec.local.is_some())
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let volume = o.caches.persistent_volumes.get(key).filter(|volume| is_local(volume) && o.in_flight.is_empty());
    let Some(volume) = volume else { return plan };
    let Some(reference) = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()) else {
        record_use(&volume, None, &[], o.live, &mut plan);
        return plan;
    };
    let claim_key = Key::new(reference.namespace.unwrap_or_default(), reference.name.unwrap_or_default());
    let claim = o.caches.persistent_volume_claims.get(&claim_key).filter(|claim| is_kept_for(&volume, claim));
    if let Some(action) = claim.as_ref().and_then(|claim| mark_ephemeral(&volume, claim)) {
        plan.act(action);
        return plan;
    }
    let is_marked = annotation(&volume.metadata, CREATE_DIRECTORY).is_some();
    let outage = claim.as_ref().and_then(|claim| outage(o, &volume, claim, &mut plan));
    if !plan.lookups.is_empty() {
        return plan;
    }
    if !is_marked && outage.is_none() {
        return plan;
    }
    let mut users = o.caches.pods.with_claims(&claim_key.namespace);
    users.retain(|pod| claim.is_some() && mounts(pod, &claim_key.name));
    record_use(&volume, Some(&claim_key), &users, o.live, &mut plan);
    if let Some((claim, message)) = claim.zip(outage) {
        let waiting = users.iter().filter(|pod| !pods::is_finished(pod)).map(|pod| (&pod::ROW, &pod.metadata));
        let event = |about| EventDraft::new(COMPONENT, about, Severity::Warning, "VolumeUnavailable", message.clone());
        plan.events.extend(waiting.chain([(&persistent_volume_claim::ROW, &claim.metadata)]).map(event));
    }
    plan
}

/// Keeps [`EPHEMERAL`] in step with the claim's owner. The images of deleted pods would keep new pods from their node.
fn mark_ephemeral(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<Action> {
    let is_ephemeral = is_sized(volume) && object::controller_of_kind(&claim.metadata, &pod::ROW).is_some();
    let wanted = is_ephemeral.then_some("true");
    (annotation(&volume.metadata, EPHEMERAL) != wanted).then(|| Action::Patch {
        target: Target::exact(&persistent_volume::ROW, &volume.metadata),
        subresource: "",
        patch: json!({"metadata": {"annotations": {EPHEMERAL: wanted}}}),
    })
}

/// Whether a container of the pod mounts the claim, or has it as a block device.
fn mounts(pod: &Pod, claim: &str) -> bool {
    let Some(spec) = &pod.spec else { return false };
    let is_claim = |volume: &&Volume| match &volume.persistent_volume_claim {
        Some(source) => source.claim_name == claim,
        None => volume.ephemeral.is_some() && claim_name(pod, volume) == claim,
    };
    let mounted = || containers(spec).flat_map(|container| container.volume_mounts.iter().flatten());
    let devices = || containers(spec).flat_map(|container| container.volume_devices.iter().flatten());
    let is_used = |volume: &Volume| {
        mounted().any(|mount| mount.name == volume.name) || devices().any(|device| device.name == volume.name)
    };
    spec.volumes.iter().flatten().filter(is_claim).any(is_used)
}

fn has_started(pod: &Pod) -> bool {
    matches!(pods::phase(pod), "Running" | "Succeeded")
        || statuses(pod).any(|status| status.container_id.as_ref().is_some_and(|id| !id.is_empty()))
}

/// Removes [`CREATE_DIRECTORY`] from a volume that may have been written to. A current agent has done so before that.
fn record_use(volume: &PersistentVolume, claim: Option<&Key>, users: &[Arc<Pod>], live: &Live, plan: &mut Plan) {
    let is_started = users.iter().any(|pod| has_started(pod));
    let is_used = match annotation(&volume.metadata, CREATE_DIRECTORY).filter(|_| is_provisioned(volume)) {
        Some(UNUSED) => is_started,
        Some(LEGACY) => is_started || claim.is_none_or(|claim| lacks_first_pod(volume, claim, live, plan)),
        _ => false,
    };
    if is_used {
        let patch = json!({"metadata": {"annotations": {CREATE_DIRECTORY: null}}});
        let target = Target::exact(&persistent_volume::ROW, &volume.metadata);
        plan.act(Action::Patch { target, subresource: "", patch });
    }
}

/// Whether the API confirms that no pod has been waiting for the volume since it was provisioned.
fn lacks_first_pod(volume: &PersistentVolume, claim: &Key, live: &Live, plan: &mut Plan) -> bool {
    let is_first = |pod: Pod| {
        mounts(&pod, &claim.name)
            && !has_started(&pod)
            && object::created(&pod.metadata) <= object::created(&volume.metadata)
    };
    let lookup = Lookup::Object { row: &pod::ROW, namespace: claim.namespace.clone(), name: String::new() };
    match live.get(&lookup) {
        Some(Found::Object(list)) => {
            !items(&list["items"]).filter_map(|pod| kubus_client::stored::from_value::<Pod>(pod).ok()).any(is_first)
        }
        Some(_) => false,
        None => {
            plan.lookups.push(lookup);
            false
        }
    }
}

fn readiness(node: &Node) -> Option<&NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == "Ready")
}

fn is_silent(node: &Node) -> bool {
    readiness(node).is_some_and(|ready| ready.status == "Unknown")
}

/// The message for a volume whose node is not ready or gone, once the lookups that it adds to `plan` are done. `kubus why`
/// takes the next step from its end.
fn outage(
    o: &Observation<'_>,
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    plan: &mut Plan,
) -> Option<String> {
    let terms = &volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
    let mut expressions = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
    let host = expressions.find(|found| found.key == HOSTNAME && found.operator == "In")?.values.as_ref()?.first()?;
    let path = directory_of(volume)?;
    let mut nodes = o.caches.nodes.all();
    nodes.retain(|node| reaches(volume, node));
    if nodes.iter().any(|node| is_ready(node)) {
        return None;
    }
    let node = nodes.first();
    if let Some(deadline) = node.and_then(|node| reboot_deadline(node.metadata.annotations.as_ref(), o.now.wall)) {
        plan.again_after(deadline.duration_since(o.now.wall).unsigned_abs());
        return None;
    }
    let name = object::name(&volume.metadata);
    let other = other_copy(o, volume, plan);
    let standby = served(o.live, VolumeStandby::path_of("", name), plan)?;
    let standby: Option<VolumeStandby> = serde_json::from_value(standby.clone()).ok();
    let fallback = other?.unless_standby(host, standby.as_ref());
    let may_be_lost = node.is_none_or(|node| is_silent(node));
    let may_fail_over =
        standby.is_some_and(|own| own.spec.failover == Failover::Automatic && own.spec.obstacle.is_none());
    plan.again_after(if may_fail_over && may_be_lost { FAILOVER_REMINDER } else { REMINDER });

    let failure: Option<Timestamp> = node.and_then(|node| Some(readiness(node)?.last_transition_time.as_ref()?.0));
    // A cluster on one machine has no gateway port. Its silent node is on a machine that is up.
    let next = match fallback {
        Fallback::Takeover(_) => String::new(),
        _ if node.is_none() || may_be_lost && o.settings.gateway_port.is_some() => {
            format!("{NEXT_STEP}{}", lost_command(host))
        }
        _ => format!("{NEXT_STEP}kubus status"),
    };
    let subject = claim_data(object::namespace(&claim.metadata), object::name(&claim.metadata));
    let state = if node.is_some() { NODE_NOT_READY } else { ", which no longer exists" };
    let source = fallback.predicate(failure);
    Some(format!("{subject}is out of reach: it is in {path}{ON_NODE}{host}{state}; it {source}{next}"))
}

/// The newest backup or old copy of a volume, once the lookup that it adds to `plan` is done.
pub(crate) fn other_copy(o: &Observation<'_>, volume: &PersistentVolume, plan: &mut Plan) -> Option<Fallback> {
    let ledger = served(o.live, volumes_ledger_path(), plan)?;
    let nodes = o.caches.nodes.all();
    let ready = nodes.iter().filter(|node| is_ready(node)).map(|node| &node.metadata);
    Some(Fallback::without_standby(
        object::name(&volume.metadata),
        directory_of(volume).unwrap_or_default(),
        ledger,
        ready,
    ))
}

/// The object at `path`, or null. `None` until it has been looked up.
fn served<'a>(live: &'a Live, path: String, plan: &mut Plan) -> Option<&'a Value> {
    let lookup = Lookup::Served { path, query: Vec::new() };
    match live.get(&lookup) {
        Some(Found::Object(object)) => Some(object),
        Some(_) => Some(&Value::Null),
        None => {
            plan.lookups.push(lookup);
            None
        }
    }
}
