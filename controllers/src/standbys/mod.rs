//! Gives each Btrfs volume a standby, and promotes it. `kubus-failover` has the rules; this turns them into writes.
//!
//! Pods link only claims of their own namespace, so a namespace is planned as a whole.

mod constraints;
pub(crate) mod fences;
mod fit;
mod groups;
mod nodes;
mod placement;
pub(crate) mod retirement;
mod shortfall;
#[cfg(test)]
mod tests;

use crate::control_planes;
use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::custom::CustomResource;
use crate::informer::{Caches, Change, Object};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Lookup, Plan, Severity, Target};
use crate::volumes::local_data::other_copy;
use crate::volumes::protection::claims_of;
use crate::volumes::{annotation, volume_name};
use fit::Fit;
use groups::Claimed;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kubus_api::standby::{Cause, Failover, VolumeStandby, VolumeStandbySpec};
use kubus_api::{GROUP, Kind};
use kubus_client::DynamicObject;
use kubus_failover::{Member, Step};
use kubus_proto::KindRow;
use kubus_proto::kinds::{config_map, node, persistent_volume, persistent_volume_claim, pod, storage_class};
use kubus_proto::local_data::MOVING_TO;
use kubus_proto::sized_volumes::{Capacity, Format};
use kubus_proto::storage::{HOSTNAME, LOCAL_DIRECTORY};
use kubus_why::forecast::POD_CONSTRAINTS;
use nodes::Nodes;
use placement::Placement;
use serde::Deserialize;
use serde_json::json;
use shortfall::{SHORTFALLS, Shortfalls};
use std::collections::BTreeSet;
use std::time::Duration;

const COMPONENT: &str = "standby-controller";
/// The name of the CRD.
const DEFINITION: &str = "volumestandbys.kubus.io";
/// How often a standby is checked. Unlike a watch of the pods on its node, this costs the same however fast they change.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Row of the controllers table. A key is a namespace, without a name.
pub static CONTROLLER: Controller = Controller {
    name: "volumestandby",
    watches: &[
        Watch { row: None, keys: keys_of_object },
        Watch { row: Some(&persistent_volume::ROW), keys: keys_of_volume },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
        Watch { row: Some(&pod::ROW), keys: keys_of_pod },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&storage_class::ROW), keys: |caches, _| all_keys(caches) },
        Watch { row: Some(&config_map::ROW), keys: keys_of_map },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

pub(crate) fn is_standby(row: &KindRow) -> bool {
    row.group == GROUP && row.kind == VolumeStandbySpec::KIND
}

fn decode(object: &DynamicObject) -> Option<VolumeStandby> {
    Some(VolumeStandby { metadata: object.metadata.clone(), ..VolumeStandby::deserialize(&object.data).ok()? })
}

/// The VolumeStandby that has changed, if it is one.
fn changed_object(change: &Change) -> Option<VolumeStandby> {
    match change.newest()? {
        Object::Other(object) if is_standby(change.row) => decode(object),
        _ => None,
    }
}

fn key_of_volume(volume: &PersistentVolume) -> Option<Key> {
    let claim =
        volume.spec.as_ref()?.claim_ref.as_ref().filter(|_| Format::from_volume(volume) == Some(Format::Btrfs))?;
    Some(Key::new(claim.namespace.clone()?, ""))
}

fn all_keys(caches: &Caches) -> Vec<Key> {
    let keys: BTreeSet<Key> =
        caches.persistent_volumes.all().iter().filter_map(|volume| key_of_volume(volume)).collect();
    keys.into_iter().collect()
}

fn keys_of_object(_: &Caches, change: &Change) -> Vec<Key> {
    changed_object(change).map(|object| Key::new(object.spec.claim.namespace, "")).into_iter().collect()
}

fn keys_of_volume(_: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::PersistentVolume(volume)) = change.newest() else { return Vec::new() };
    key_of_volume(volume).into_iter().collect()
}

fn key_of_claim(caches: &Caches, claim: &Key) -> Option<Key> {
    let claim = caches.persistent_volume_claims.get(claim)?;
    key_of_volume(&*caches.persistent_volumes.get(&Key::new("", volume_name(&claim)?))?)
}

fn keys_of_claim(caches: &Caches, change: &Change) -> Vec<Key> {
    change.newest().and_then(|claim| key_of_claim(caches, &Key::of(claim.metadata()))).into_iter().collect()
}

fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(Object::Pod(pod)) = change.newest() else { return Vec::new() };
    let namespace = object::namespace(&pod.metadata);
    claims_of(pod).find_map(|claim| key_of_claim(caches, &Key::new(namespace, claim))).into_iter().collect()
}

/// Simulated nodes, of which there may be thousands, report no capacity.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    let has_volumes = |state: &Object| matches!(state, Object::Node(node) if Capacity::from_node(node).is_some());
    if change.states().any(has_volumes) { all_keys(caches) } else { Vec::new() }
}

fn keys_of_map(caches: &Caches, change: &Change) -> Vec<Key> {
    if control_planes::is_list(change) { all_keys(caches) } else { Vec::new() }
}

/// The result of a lookup. If there is none yet, the plan gets the lookup.
fn look_up<'a>(o: &Observation<'a>, lookup: Lookup, plan: &mut Plan) -> Option<&'a Found> {
    let found = o.live.get(&lookup);
    if found.is_none() {
        plan.lookups.push(lookup);
    }
    found
}

/// Whether the API server has this version of the volume, or none for `None`.
fn is_current(o: &Observation<'_>, name: &str, cached: Option<&PersistentVolume>, plan: &mut Plan) -> bool {
    let lookup = Lookup::Object { row: &persistent_volume::ROW, namespace: String::new(), name: name.to_owned() };
    match (look_up(o, lookup, plan), cached) {
        (Some(Found::Missing), None) => true,
        (Some(Found::Object(live)), Some(cached)) => {
            live["metadata"]["resourceVersion"].as_str() == cached.metadata.resource_version.as_deref()
        }
        _ => false,
    }
}

/// Whether a volume that is older than its VolumeStandby would undo a promotion or a switchover.
fn contradicts(member: &Member) -> bool {
    member.object.as_ref().is_some_and(|object| {
        object.spec.primary != member.volume.node
            || (object.spec.takeover == Some(Cause::Switchover) && !member.volume.is_held)
    })
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(kind) = o.caches.custom.get(DEFINITION).filter(|kind| kind.store.is_ready()) else {
        plan.again_after(CHECK_INTERVAL);
        return plan;
    };
    if !o.in_flight.is_empty() {
        return plan;
    }
    let nodes = Nodes::new(o.caches);
    let mut placement = Placement { nodes: &nodes, fit: Fit::new(o.caches, &kind), now: o.now.wall, seed: o.seed };
    for linked in groups::find(o.caches, &kind, &key.namespace) {
        let wants_automatic = linked.claims.iter().any(|claimed| claimed.failover == Failover::Automatic);
        let has_three = wants_automatic
            && match look_up(o, control_planes::list_lookup(), &mut plan) {
                Some(Found::Object(list)) => control_planes::count(list) >= 3,
                Some(_) => false,
                None => return plan,
            };
        let mut group = linked.to_group(&nodes, has_three);
        let shortfalls = placement.describe(&mut group, &linked);
        // All members ask at once, since a reconciliation has only a few rounds of lookups.
        let mut is_known = true;
        for (Claimed { volume, .. }, member) in linked.claims.iter().zip(&mut group.members) {
            if group.nodes.get(&member.volume.node).is_none_or(|node| node.down_since.is_some()) {
                let other = other_copy(o, volume, &mut plan);
                is_known &= other.is_some();
                member.volume.other_copy_time = other.and_then(|other| other.time());
            }
            if contradicts(member) {
                is_known &= is_current(o, object::name(&volume.metadata), Some(volume), &mut plan);
            }
        }
        if !is_known {
            continue;
        }
        let members = || linked.claims.iter().zip(&group.members);
        // A cluster of one node has nothing to report, unless it asks for more than the default.
        let is_expected = wants_automatic || (group.failover != Failover::None && nodes.has_several());
        for ((claimed, member), step) in members().zip(kubus_failover::plan(&group, o.now.wall)) {
            match (step, &member.object) {
                (Some(Step::Write(spec)), None) if is_expected => plan.act(create(&kind, claimed, *spec)),
                (Some(Step::Write(spec)), Some(object)) => write(&kind, claimed, object, &spec, &mut plan),
                (Some(Step::Repoint), Some(object)) => repoint(o.caches, &claimed.volume, object, &mut plan),
                (Some(Step::ReleasePods), _) => release_pods(claimed, member, &mut plan),
                (None, Some(object)) => record(&kind, claimed, object, &shortfalls, &mut plan),
                _ => {}
            }
        }
        if group.members.iter().any(|member| member.object.is_some()) {
            plan.again_after(CHECK_INTERVAL);
        }
    }
    plan
}

fn create(kind: &CustomResource, claimed: &Claimed, spec: VolumeStandbySpec) -> Action {
    let name = object::name(&claimed.volume.metadata).to_owned();
    let mut object = VolumeStandby::new("", &name, spec);
    object.metadata.annotations = constraints_text(claimed).map(|text| [(POD_CONSTRAINTS.to_owned(), text)].into());
    Action::Create { row: kind.row, namespace: String::new(), name, object: json!(object) }
}

fn constraints_text(claimed: &Claimed) -> Option<String> {
    (!claimed.constraints.is_empty()).then(|| json!(claimed.constraints).to_string())
}

/// Stores what the next choice of a standby must know. The nodes have no use for it, so it is not in the spec.
fn record(kind: &CustomResource, claimed: &Claimed, object: &VolumeStandby, shortfalls: &Shortfalls, plan: &mut Plan) {
    let earlier = Shortfalls::read(&object.metadata);
    let constraints = constraints_text(claimed);
    let is_recorded = earlier == *shortfalls && annotation(&object.metadata, POD_CONSTRAINTS) == constraints.as_deref();
    // A write would make the nodes repeat the reports that a takeover waits for.
    if is_recorded || object.spec.takeover.is_some() {
        return;
    }
    let annotations = json!({POD_CONSTRAINTS: constraints, SHORTFALLS: shortfalls.to_annotation()});
    let patch = json!({"metadata": {"annotations": annotations}});
    let action = Action::Patch { target: Target::exact(kind.row, &object.metadata), subresource: "", patch };
    let standby = &object.spec.standby;
    match (earlier.get(standby), shortfalls.get(standby)) {
        (None, Some(shortfall)) => {
            let claim = (&persistent_volume_claim::ROW, &claimed.claim.metadata);
            let message = format!("the standby on {standby} could not take over: {}", shortfall.reason);
            let event = EventDraft::new(COMPONENT, claim, Severity::Warning, "StandbyUnsuitable", message);
            plan.act_with_event(action, event);
        }
        _ => plan.act(action),
    }
}

/// Every write depends on the nodes' reports, so it applies only to the version that was read.
fn write(kind: &CustomResource, claimed: &Claimed, object: &VolumeStandby, spec: &VolumeStandbySpec, plan: &mut Plan) {
    let action = Action::Patch {
        target: Target::exact(kind.row, &object.metadata),
        subresource: "",
        patch: object.spec_patch(spec),
    };
    let Some((severity, reason, message)) = announcement(&object.spec, spec) else { return plan.act(action) };
    let claim = (&persistent_volume_claim::ROW, &claimed.claim.metadata);
    plan.act_with_event(action, EventDraft::new(COMPONENT, claim, severity, reason, message));
}

/// The event for a change of the spec.
fn announcement(old: &VolumeStandbySpec, new: &VolumeStandbySpec) -> Option<(Severity, &'static str, String)> {
    let VolumeStandbySpec { primary, standby, .. } = new;
    let is_fencing = |spec: &VolumeStandbySpec| spec.takeover.is_some_and(|cause| cause != Cause::Switchover);
    if let Some(promotion) =
        new.promotion.as_ref().filter(|promotion| !promotion.is_complete && old.primary != *primary)
    {
        let from = &promotion.from;
        if promotion.cause == Cause::Switchover {
            return Some((
                Severity::Normal,
                "SwitchedOver",
                format!("{primary} has taken over from {from}, with every write"),
            ));
        }
        let time = promotion.round.time;
        let mut message = format!("{primary} has taken over from {from}, with the data of {time:.0}");
        // A node that was up has lost the data, or has older data.
        if promotion.failure_time.is_some() {
            message += &format!("; later writes are only on {from}");
        }
        return Some((Severity::Warning, "FailedOver", message));
    }
    match (is_fencing(old), is_fencing(new)) {
        (false, true) => {
            Some((Severity::Warning, "FailingOver", format!("{standby} takes over once {primary} is fenced")))
        }
        (true, false) => Some((Severity::Normal, "FailoverCancelled", format!("the claim stays on {primary}"))),
        _ => None,
    }
}

/// The API server lets only the write that ends a hold change a volume's node.
fn repoint(caches: &Caches, volume: &PersistentVolume, object: &VolumeStandby, plan: &mut Plan) {
    let spec = &object.spec;
    let Some(node) = caches.nodes.get(&Key::new("", &spec.primary)).filter(|_| fences::are_published(caches, spec))
    else {
        return;
    };
    let patch = match annotation(&volume.metadata, MOVING_TO) {
        Some(_) => relocation(volume, &node, &spec.directory),
        None => Some(json!({"metadata": {"annotations": {MOVING_TO: format!("{} promotion", spec.primary)}}})),
    };
    let target = Target::exact(&persistent_volume::ROW, &volume.metadata);
    patch.into_iter().for_each(|patch| plan.act(Action::Patch { target: target.clone(), subresource: "", patch }));
}

fn relocation(volume: &PersistentVolume, node: &Node, directory: &str) -> Option<serde_json::Value> {
    let path = format!("{}/{directory}", annotation(&node.metadata, LOCAL_DIRECTORY)?);
    kubus_failover::relocation::patch(&json!(volume), node.metadata.labels.as_ref()?.get(HOSTNAME)?, &path)
}

/// Their node has fenced them, or a user has said that it is off. A StatefulSet replaces a pod only once it is gone.
fn release_pods(claimed: &Claimed, member: &Member, plan: &mut Plan) {
    for pod in claimed.stranded_pods(&member.volume.node) {
        let target = Target::any_version(&pod::ROW, &pod.metadata);
        plan.act(Action::Delete { target, grace_seconds: Some(0), propagation: None });
    }
}
