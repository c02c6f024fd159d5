//! Content controller: has a node take and delete the data of each VolumeSnapshotContent of the local provisioner, and
//! reports whether the node still has it.

use super::api::{self, Api, CLASS_KIND, CONTENT_KIND, Content, Handle, SNAPSHOT_KIND, Snapshot, StatusError};
use super::inventory::{self, Inventory};
use super::{
    BEING_DELETED, CONTENT_FINALIZER, DELETION_REQUESTED, ERROR_PREFIX, LIST_RECHECK, RECHECK, add_finalizers, event,
    has_finalizer, look_up, patch, patch_status, remove_finalizers, restores, sources,
};
use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Object};
use crate::node_lifecycle::is_ready;
use crate::object::{self, Key};
use crate::plan::{Found, Lookup, Plan, Severity, Target};
use crate::volumes::matching::reaches;
use crate::volumes::{annotation, is_local_path};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kubus_api::kept_data::{self, UNDELETE_SNAPSHOT};
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::local_data::DELETED_VOLUMES;
use kubus_proto::local_snapshots::{Request, SNAPSHOT_LIMIT, State};
use kubus_proto::sized_volumes::{CAPACITY, capacity_bytes};
use kubus_proto::storage::{CREATE_DIRECTORY, directory_of};
use serde_json::json;
use std::time::Duration;

/// The bounds of the backoff after a node has failed to take or to delete a snapshot.
const FIRST_RETRY: Duration = Duration::from_secs(5);
const LAST_RETRY: Duration = Duration::from_secs(60);
/// How long a Node that has just registered may take to list its snapshots.
const LISTING_GRACE: Duration = Duration::from_secs(60);

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "volumesnapshotcontent",
    watches: &[
        Watch { row: None, keys: keys_of_api },
        Watch { row: Some(&node::ROW), keys: keys_of_node },
        Watch { row: Some(&persistent_volume::ROW), keys: keys_of_volume },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
    ],
    plan: reconcile,
    workers: 1,
    first_keys: no_first_keys,
};

/// The contents that are not ready, or are being deleted.
fn unsettled(caches: &Caches) -> Vec<Key> {
    Api::new(caches).local_contents(true).iter().map(|content| Key::of(&content.metadata)).collect()
}

fn keys_of_api(caches: &Caches, change: &Change) -> Vec<Key> {
    match api::changed(change) {
        Some((CONTENT_KIND, versions)) => versions.iter().map(|content| Key::of(&content.metadata)).collect(),
        Some((SNAPSHOT_KIND, versions)) => {
            versions.iter().map(|snapshot| Key::new("", Snapshot::read(change.row, snapshot).content_name())).collect()
        }
        Some((CLASS_KIND, _)) => unsettled(caches),
        _ if inventory::is_set(change.row) => keys_of_node(caches, change),
        _ => Vec::new(),
    }
}

/// The contents on a changed Node, or on the node of a changed NodeSnapshotSet.
fn keys_of_node(caches: &Caches, change: &Change) -> Vec<Key> {
    if let (Some(Object::Node(before)), Some(Object::Node(after))) = (&change.before, &change.after)
        && is_responsive(before) == is_responsive(after)
        && annotation(&before.metadata, DELETED_VOLUMES) == annotation(&after.metadata, DELETED_VOLUMES)
    {
        return Vec::new();
    }
    let name = change.newest().map(|node| object::name(node.metadata())).unwrap_or_default();
    let contents = Api::new(caches).local_contents(false);
    let on_node = contents.iter().filter(|content| content.handle().is_some_and(|handle| handle.node == name));
    on_node.map(|content| Key::of(&content.metadata)).collect()
}

/// A volume that was unused until now has data to take a snapshot of, and has copied the snapshot that it restores.
fn keys_of_volume(caches: &Caches, change: &Change) -> Vec<Key> {
    let is_unused = |state: &Option<Object>| {
        state.as_ref().is_some_and(|volume| annotation(volume.metadata(), CREATE_DIRECTORY).is_some())
    };
    if is_unused(&change.before) && !is_unused(&change.after) { unsettled(caches) } else { Vec::new() }
}

fn keys_of_claim(caches: &Caches, change: &Change) -> Vec<Key> {
    restores::source_of_changed_claim(change).map(|_| unsettled(caches)).unwrap_or_default()
}

/// Whether the node's agent can be expected to execute a request now.
fn is_responsive(node: &Node) -> bool {
    is_ready(node) && annotation(&node.metadata, CAPACITY).is_some()
}

fn elapsed(since: Timestamp, until: Timestamp) -> Duration {
    Duration::try_from(until.duration_since(since)).unwrap_or_default()
}

/// How long until the next attempt. The backoff is the time that all attempts have taken, so it doubles without a counter.
fn retry_delay(start: Timestamp, last_attempt: Timestamp, now: Timestamp) -> Duration {
    let backoff = elapsed(start, last_attempt).clamp(FIRST_RETRY, LAST_RETRY);
    backoff.saturating_sub(elapsed(last_attempt, now))
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let api = Api::new(o.caches);
    let Some(content) = api.content(&key.name).filter(|content| content.is_local && o.in_flight.is_empty()) else {
        return plan;
    };
    if !api.is_listed() {
        plan.again_after(LIST_RECHECK);
        return plan;
    }
    if object::is_deleting(&content.metadata) && !has_finalizer(&content.metadata, CONTENT_FINALIZER) {
        return plan;
    }
    if object::is_deleting(&content.metadata) && is_released(o, &api, &content, &mut plan) {
        delete(o, &api, &content, &mut plan);
        return plan;
    }
    // As on Kubernetes, the deletion of a content that was never bound does not reach the data.
    if content.snapshot_uid.is_some() {
        add_finalizers(content.subject(), &[CONTENT_FINALIZER], &mut plan);
    }
    if let Err(why) = follow_node(o, &api, &content, &mut plan) {
        plan.again_after(RECHECK);
        if !has_error(&content, &why) {
            write_error(&content, &why, o.now.wall, &mut plan);
        }
    }
    plan
}

fn has_error(content: &Content, why: &str) -> bool {
    let written = content.error.as_ref().and_then(|error| error.message.strip_prefix(ERROR_PREFIX));
    written == Some(why) && content.ready == Some(false)
}

fn write_error(content: &Content, why: &str, now: Timestamp, plan: &mut Plan) {
    let error = StatusError { message: format!("{ERROR_PREFIX}{why}"), time: Some(now) };
    let action = patch_status(content.subject(), json!({"readyToUse": false, "error": error.to_value()}));
    plan.act_with_event(action, event(content.subject(), Severity::Warning, "SnapshotFailed", why));
}

/// Reports what the node lists, or has the node take the snapshot. The error is for the content's status.
fn follow_node(o: &Observation<'_>, api: &Api, content: &Content, plan: &mut Plan) -> Result<(), String> {
    let handle =
        content.handle().ok_or("the snapshotHandle must be NODE/ID, as in the status of the original content")?;
    let node = o.caches.nodes.get(&Key::new("", &handle.node));
    let node = node.ok_or_else(|| format!("node {} does not exist; bring the host back", handle.node))?;
    let inventory = Inventory::new(o.caches, &node);
    if inventory.may_lag(o, plan) {
        plan.again_after(RECHECK);
        return Ok(());
    }
    if inventory.request(&handle.id) == Some(&Request::Delete) {
        return Err(format!("node {} is deleting the data", handle.node));
    }
    match inventory.state(&handle.id).cloned() {
        Some(State::Ready { time, .. }) => {
            write_ready(o.caches, api, content, &handle, time, plan);
            Ok(())
        }
        state if content.snapshot_handle.is_none() => take(o, api, content, (&inventory, &handle), state, plan),
        // An undo or a recovery has brought the content back.
        None if kept_data::has_snapshot(&node.metadata, &handle.id) => {
            if inventory.request(&handle.id).is_none()
                && let Some(undelete) = inventory.send(&handle.id, UNDELETE_SNAPSHOT, Target::exact)
            {
                plan.act(undelete);
            }
            Ok(())
        }
        // It is never taken again, which would put other data under its name.
        _ => {
            let grace = LISTING_GRACE.saturating_sub(elapsed(object::created(&node.metadata), o.now.wall));
            if inventory.is_reported() || grace.is_zero() {
                return Err(format!("the data is missing: node {} has no snapshot {}", handle.node, handle.id));
            }
            plan.again_after(grace);
            Ok(())
        }
    }
}

fn write_ready(caches: &Caches, api: &Api, content: &Content, handle: &Handle, time: i64, plan: &mut Plan) {
    if content.ready == Some(true) && content.error.is_none() {
        return;
    }
    let source_size = || match content.source_volume() {
        // With a pending expansion, since the node may have grown the volume already.
        Some((_, name)) => caches.persistent_volumes.get(&Key::new("", name)).map(|volume| capacity_bytes(&volume)),
        None => contents_with_same_data(api, content).iter().find_map(|other| other.restore_size),
    };
    // Backup tools take the handle as the sign that the point in time has passed, so it is not written earlier.
    let status = json!({"readyToUse": true, "error": null, "snapshotHandle": handle.to_string(), "creationTime": time,
        "restoreSize": content.restore_size.or_else(source_size)});
    plan.act(patch_status(content.subject(), status));
}

fn contents_with_same_data(api: &Api, content: &Content) -> Vec<Content> {
    let handle = content.handle();
    let mut others = api.local_contents(false);
    others.retain(|other| other.metadata.name != content.metadata.name && other.handle() == handle);
    others
}

/// The directory to take the snapshot of, or why it cannot be taken even after the pods of the volume have stopped.
pub(super) fn source_directory(caches: &Caches, api: &Api, content: &Content) -> Result<String, String> {
    let (node_name, volume_name) = content.source_volume().ok_or("the volumeHandle must be NODE/VOLUME")?;
    // A content that was restored from a manifest has lost its status, and with it the record that it was taken.
    let snapshot = api
        .bound_snapshot(content)
        .ok_or("the VolumeSnapshot no longer exists, and the node does not have its data")?;
    if snapshot.was_taken {
        return Err(format!("the data is missing: node {node_name} no longer has the snapshot"));
    }
    if let Some(class) = content.class.as_deref().and_then(|name| api.class(name))
        && let Some(parameter) = class.parameter
    {
        return Err(format!(
            "the driver has no parameters; remove {parameter} from VolumeSnapshotClass {}",
            class.name
        ));
    }
    let volume = sources::claim(caches, &snapshot).and_then(|claim| sources::volume(caches, &claim));
    let volume = volume.filter(|volume| object::name(&volume.metadata) == volume_name && is_local_path(volume));
    let volume = volume.ok_or_else(|| format!("the source claim no longer has the volume {volume_name}"))?;
    let node = caches.nodes.get(&Key::new("", node_name)).filter(|node| reaches(&volume, node));
    let node = node.ok_or_else(|| format!("the volume is no longer on node {node_name}; create another snapshot"))?;
    if annotation(&node.metadata, CAPACITY).is_none() {
        return Err(format!("node {node_name} cannot take snapshots; it needs a current node agent that runs as root"));
    }
    if annotation(&volume.metadata, CREATE_DIRECTORY).is_some() {
        return Err("the volume has no data yet; the snapshot is taken after its first pod has started".to_owned());
    }
    directory_of(&volume).map(str::to_owned).ok_or_else(|| format!("the volume {volume_name} has no path"))
}

fn take(
    o: &Observation<'_>,
    api: &Api,
    content: &Content,
    (inventory, handle): (&Inventory<'_>, &Handle),
    state: Option<State>,
    plan: &mut Plan,
) -> Result<(), String> {
    let request = Request::Take { source: source_directory(o.caches, api, content)? };
    if !is_ready(inventory.node) {
        return Err(format!("node {} is not ready; the snapshot is taken when it is", handle.node));
    }
    let unreported = || format!("node {} has not listed its snapshots; the snapshot is taken when it has", handle.node);
    // Without its finalizer, the content could go and leave the data behind.
    if inventory.request(&handle.id).is_some() || !has_finalizer(&content.metadata, CONTENT_FINALIZER) {
        return Ok(());
    }
    if let Some(State::Failed { error }) = state {
        let last_attempt =
            content.error.as_ref().and_then(|written| written.time).filter(|_| has_error(content, &error));
        let Some(last_attempt) = last_attempt else { return Err(error) };
        let remaining = retry_delay(object::created(&content.metadata), last_attempt, o.now.wall);
        if remaining.is_zero() {
            // The error's time is that of the last attempt, so the backoff survives a change of leader.
            write_error(content, &error, o.now.wall, plan);
            plan.act(inventory.send(&handle.id, request, Target::any_version).ok_or_else(unreported)?);
        } else {
            plan.again_after(remaining);
        }
        return Ok(());
    }
    if inventory.count() >= SNAPSHOT_LIMIT {
        return Err(format!("node {} has {SNAPSHOT_LIMIT} snapshots, which is the limit; delete some", handle.node));
    }
    // The exact version, so that the count is right.
    plan.act(inventory.send(&handle.id, request, Target::exact).ok_or_else(unreported)?);
    if content.error.is_some() {
        plan.act(patch_status(content.subject(), json!({"error": null})));
    }
    Ok(())
}

/// Whether a deleted content's snapshot has let it go. A bound content stays for as long as its snapshot does.
fn is_released(o: &Observation<'_>, api: &Api, content: &Content, plan: &mut Plan) -> bool {
    let (Some(uid), Some(row)) = (&content.snapshot_uid, api.snapshot_row()) else { return true };
    if annotation(&content.metadata, BEING_DELETED).is_some() {
        return true;
    }
    if api.bound_snapshot(content).is_some() {
        let message = format!("the content stays until its VolumeSnapshot {} is deleted", content.snapshot);
        plan.events.push(event(content.subject(), Severity::Normal, "SnapshotDeletePending", message));
        return false;
    }
    let Key { namespace, name } = content.snapshot.clone();
    match look_up(o, Lookup::Object { row, namespace, name }, plan) {
        Some(Found::Missing) => true,
        Some(Found::Object(snapshot)) => snapshot["metadata"]["uid"] != uid.as_str(),
        _ => false,
    }
}

fn delete(o: &Observation<'_>, api: &Api, content: &Content, plan: &mut Plan) {
    let handle = content.handle().filter(|_| content.deletes_data);
    if handle.is_none_or(|handle| delete_data(o, api, content, &handle, plan)) {
        remove_finalizers(content.subject(), &[CONTENT_FINALIZER], plan);
    }
}

/// Returns whether the content can go after the plan's steps.
fn delete_data(o: &Observation<'_>, api: &Api, content: &Content, handle: &Handle, plan: &mut Plan) -> bool {
    let warning = |reason, message| event(content.subject(), Severity::Warning, reason, message);
    let Some(node) = o.caches.nodes.get(&Key::new("", &handle.node)) else {
        let lookup = Lookup::Object { row: &node::ROW, namespace: String::new(), name: handle.node.clone() };
        let is_gone = matches!(look_up(o, lookup, plan), Some(Found::Missing));
        if is_gone {
            let message = format!("node {} no longer exists; snapshot {} stays on its disk", handle.node, handle.id);
            plan.events.push(warning("SnapshotDataKept", message));
        }
        return is_gone;
    };
    // The name of a snapshot that is gone may be another's by now, whose claims are not this content's concern.
    let claim_hold =
        |content: &Content| api.bound_snapshot(content).and_then(|_| restores::claim_hold(o.caches, content));
    let needs_data = |other: &Content| {
        !object::is_deleting(&other.metadata)
            || api.bound_snapshot(other).is_some_and(|snapshot| !object::is_deleting(&snapshot.metadata))
            || claim_hold(other).is_some()
    };
    // After the first request, the data may be incomplete, and no claim is restored from it.
    if annotation(&content.metadata, DELETION_REQUESTED).is_none()
        && let Some(why) = claim_hold(content).or_else(|| restores::volume_hold(o.caches, handle))
    {
        plan.events.push(warning("SnapshotDeletePending", why));
        return false;
    }
    if let Some(other) = contents_with_same_data(api, content).into_iter().find(needs_data) {
        let message = format!("the data is kept for VolumeSnapshotContent {}", object::name(&other.metadata));
        plan.events.push(warning("SnapshotDataKept", message));
        return true;
    }
    let inventory = Inventory::new(o.caches, &node);
    if inventory.may_lag(o, plan) {
        plan.again_after(RECHECK);
        return false;
    }
    request_deletion(content, &inventory, handle, o.now.wall, plan)
}

/// Returns whether the content can go after the plan's steps.
fn request_deletion(
    content: &Content,
    inventory: &Inventory<'_>,
    handle: &Handle,
    now: Timestamp,
    plan: &mut Plan,
) -> bool {
    let warning = |reason, message| event(content.subject(), Severity::Warning, reason, message);
    let request = inventory.request(&handle.id);
    let last_attempt = annotation(&content.metadata, DELETION_REQUESTED).and_then(|time| time.parse().ok());
    let Some(delete) = inventory.send(&handle.id, Request::Delete, Target::exact) else {
        // A Node that has just registered may have the data without listing it yet.
        let may_have_data = content.creation_time.is_some();
        if may_have_data {
            let message = format!("node {} has not listed its snapshots; it deletes the data when it has", handle.node);
            plan.events.push(warning("SnapshotDeletePending", message));
        }
        return !may_have_data;
    };
    if request.is_none() && inventory.state(&handle.id).is_none() {
        return true;
    }
    let is_sent = request == Some(&Request::Delete);
    // The request stays until it is executed, so nothing needs to wait for a host that is down.
    if !is_responsive(inventory.node) {
        if !is_sent {
            plan.act(delete);
        }
        let message = format!("node {} is not ready; it deletes the data when it is back", handle.node);
        plan.events.push(warning("SnapshotDataKept", message));
        return true;
    }
    if is_sent {
        return false;
    }
    let deleted = content.metadata.deletion_timestamp.as_ref().map_or(now, |time| time.0);
    let remaining = last_attempt.map(|last_attempt| retry_delay(deleted, last_attempt, now)).unwrap_or_default();
    if remaining.is_zero() {
        plan.act(delete);
        let annotations = json!({DELETION_REQUESTED: object::timestamp(now)});
        plan.act(patch(content.subject(), json!({"metadata": {"annotations": annotations}})));
    } else {
        let message = format!("node {} could not delete the data; its agent's log has the cause", handle.node);
        plan.events.push(warning("SnapshotDeleteError", message));
        plan.again_after(remaining);
    }
    false
}
