//! Snapshot controller: gives each VolumeSnapshot of a local volume a content, copies the content's status, and deletes the
//! content with the snapshot.

use super::api::{
    self, Api, CLASS_KIND, CONTENT_KIND, Class, Content, DEFAULT_CLASS, SNAPSHOT_KIND, Snapshot, StatusError,
};
use super::{
    BEING_DELETED, CONTENT_FINALIZER, ERROR_PREFIX, LIST_RECHECK, RECHECK, add_finalizers, event, has_finalizer,
    look_up, patch, patch_status, remove_finalizers, restores, sources,
};
use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change};
use crate::object::{self, Key};
use crate::plan::{Action, Found, Lookup, Plan, Severity, Step, Target};
use crate::volumes::matching::reaches;
use crate::volumes::room::quantity;
use crate::volumes::{annotation, is_local_path};
use jiff::Timestamp;
use kubus_proto::kinds::persistent_volume_claim;
use kubus_proto::storage::LOCAL_PROVISIONER;
use serde_json::{Value, json};

/// Marks a snapshot as this controller's. Its content, class and claim, which say so too, may all go before it does.
const LOCAL_FINALIZER: &str = "kubus.io/local-snapshot";
/// Keeps a snapshot while claims are restored from it.
const SOURCE_FINALIZER: &str = "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection";
/// Keeps a snapshot of the policy `Delete` until its content is gone.
const BOUND_FINALIZER: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";
const FINALIZERS: [&str; 3] = [LOCAL_FINALIZER, SOURCE_FINALIZER, BOUND_FINALIZER];

/// Row of the controllers table.
pub static CONTROLLER: Controller = Controller {
    name: "volumesnapshot",
    watches: &[
        Watch { row: None, keys: keys_of_api },
        Watch { row: Some(&persistent_volume_claim::ROW), keys: keys_of_claim },
    ],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn keys_of_api(caches: &Caches, change: &Change) -> Vec<Key> {
    match api::changed(change) {
        Some((SNAPSHOT_KIND, versions)) => versions.iter().map(|snapshot| Key::of(&snapshot.metadata)).collect(),
        Some((CONTENT_KIND, versions)) => {
            versions.iter().map(|content| Content::read(change.row, content).snapshot).collect()
        }
        Some((CLASS_KIND, _)) => {
            Api::new(caches).pending_snapshots(None).iter().map(|snapshot| Key::of(&snapshot.metadata)).collect()
        }
        _ => Vec::new(),
    }
}

/// The snapshot that a claim restores, and those that are yet to be taken of it.
fn keys_of_claim(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(claim) = change.newest() else { return Vec::new() };
    let pending = sources::pending_snapshots(&Api::new(caches), claim.metadata());
    let pending = pending.iter().map(|snapshot| Key::of(&snapshot.metadata));
    pending.chain(restores::source_of_changed_claim(change)).collect()
}

/// Why a snapshot has no usable content: an event's reason and message.
struct Problem(&'static str, String);

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let api = Api::new(o.caches);
    let Some(snapshot) = api.snapshot(key).filter(|_| o.in_flight.is_empty()) else { return plan };
    if !api.is_listed() {
        plan.again_after(LIST_RECHECK);
        return plan;
    }
    let outcome = match api.content(&snapshot.content_name()) {
        Some(content) if content.is_local => with_content(o.caches, &snapshot, &content, &mut plan),
        // Another driver's. The mark is there only if the snapshot was copied from one of ours.
        Some(_) => {
            remove_finalizers(snapshot.subject(), &[LOCAL_FINALIZER], &mut plan);
            Ok(())
        }
        None if is_local(o.caches, &api, &snapshot) => without_content(o, &api, &snapshot, &mut plan),
        None => Ok(()),
    };
    if let Err(problem) = outcome {
        report(&snapshot, problem, o.now.wall, &mut plan);
    }
    plan
}

/// Whether a snapshot without a content is for the local provisioner to take.
fn is_local(caches: &Caches, api: &Api, snapshot: &Snapshot) -> bool {
    if has_finalizer(&snapshot.metadata, LOCAL_FINALIZER) {
        return true;
    }
    match snapshot.class.as_deref().and_then(|name| api.class(name)) {
        Some(class) => class.is_local,
        None => sources::claim(caches, snapshot).is_some_and(|claim| sources::is_local(caches, &claim)),
    }
}

fn without_content(o: &Observation<'_>, api: &Api, snapshot: &Snapshot, plan: &mut Plan) -> Result<(), Problem> {
    let name = snapshot.content_name();
    let is_deleting = object::is_deleting(&snapshot.metadata);
    if !is_deleting && snapshot.bound_content.is_none() && snapshot.source_content.is_none() && !snapshot.was_taken {
        return create_content(o.caches, api, snapshot, plan);
    }
    // A snapshot is not given up because a cache lags.
    if let Some(row) = api.content_row() {
        let lookup = Lookup::Object { row, namespace: String::new(), name: name.clone() };
        match look_up(o, lookup, plan) {
            Some(Found::Missing) => {}
            Some(_) => {
                plan.again_after(RECHECK);
                return Ok(());
            }
            None => return Ok(()),
        }
    }
    if is_deleting {
        release(snapshot, plan);
        return Ok(());
    }
    // A new content would have the volume's data of now under the snapshot's time.
    Err(Problem("SnapshotContentMissing", format!("the VolumeSnapshotContent {name} does not exist")))
}

/// The class that the snapshot names, or else the local provisioner's default.
fn class_of(api: &Api, snapshot: &Snapshot) -> Result<Class, Problem> {
    if let Some(name) = &snapshot.class {
        let missing = || Problem("GetSnapshotClassFailed", format!("the VolumeSnapshotClass {name} does not exist"));
        return api.class(name).ok_or_else(missing);
    }
    let mut defaults = api.classes();
    defaults.retain(|class| class.is_local && class.is_default);
    let count = defaults.len();
    defaults.pop().filter(|_| count == 1).ok_or_else(|| {
        let message = format!(
            "the snapshot names no VolumeSnapshotClass, and {count} classes with the driver {LOCAL_PROVISIONER} have the \
             annotation {DEFAULT_CLASS}: \"true\"; exactly one must"
        );
        Problem("SetDefaultSnapshotClassFailed", message)
    })
}

fn create_content(caches: &Caches, api: &Api, snapshot: &Snapshot, plan: &mut Plan) -> Result<(), Problem> {
    const FAILED: &str = "SnapshotContentCreationFailed";
    let class = class_of(api, snapshot)?;
    if !class.is_local {
        remove_finalizers(snapshot.subject(), &[LOCAL_FINALIZER], plan);
        return Ok(());
    }
    let failed = |why: &str| Problem(FAILED, why.to_owned());
    let claim_name = snapshot.source_claim.as_deref().ok_or_else(|| failed("the snapshot has no source"))?;
    let of_claim = |why: &str| Problem(FAILED, format!("the claim {claim_name} {why}"));
    let row = api.content_row().ok_or_else(|| failed("the CRD of VolumeSnapshotContent is not installed"))?;
    let claim = sources::claim(caches, snapshot).ok_or_else(|| of_claim("does not exist"))?;
    let volume = sources::volume(caches, &claim).ok_or_else(|| of_claim("is not bound"))?;
    if !is_local_path(&volume) {
        return Err(of_claim(&format!("was not provisioned by {LOCAL_PROVISIONER}; use a class of its driver")));
    }
    if object::is_deleting(&claim.metadata) {
        return Err(of_claim("is being deleted"));
    }
    let nodes = caches.nodes.all();
    let node = nodes.iter().filter(|node| reaches(&volume, node)).map(|node| object::name(&node.metadata)).min();
    let node = node.ok_or_else(|| of_claim("is on a node that no longer exists"))?;

    if snapshot.class.is_none() {
        plan.act(patch(snapshot.subject(), json!({"spec": {"volumeSnapshotClassName": class.name}})));
    }
    protect(snapshot, class.deletion_policy == "Delete", plan);
    sources::protect(&claim, plan);
    let name = snapshot.content_name();
    let metadata = &snapshot.metadata;
    let object = json!({
        "apiVersion": row.api_version(), "kind": row.kind,
        "metadata": {"name": name, "finalizers": [CONTENT_FINALIZER]},
        "spec": {
            "driver": LOCAL_PROVISIONER,
            "deletionPolicy": class.deletion_policy,
            "volumeSnapshotClassName": class.name,
            "source": {"volumeHandle": format!("{node}/{}", object::name(&volume.metadata))},
            "sourceVolumeMode": volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()).unwrap_or("Filesystem"),
            "volumeSnapshotRef": {"apiVersion": snapshot.row.api_version(), "kind": snapshot.row.kind,
                "namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid},
        },
    });
    let waiting = format!("waiting for node {node} to take the snapshot");
    plan.steps.push(Step {
        action: Action::Create { row, namespace: String::new(), name, object },
        then: Some(event(snapshot.subject(), Severity::Normal, "CreatingSnapshot", waiting)),
        otherwise: Some(event(snapshot.subject(), Severity::Warning, FAILED, "cannot create the content: ")),
    });
    Ok(())
}

fn protect(snapshot: &Snapshot, deletes_data: bool, plan: &mut Plan) {
    let finalizers: &[&str] = if deletes_data { &FINALIZERS } else { &[LOCAL_FINALIZER, SOURCE_FINALIZER] };
    add_finalizers(snapshot.subject(), finalizers, plan);
}

fn release(snapshot: &Snapshot, plan: &mut Plan) {
    remove_finalizers(snapshot.subject(), &FINALIZERS, plan);
}

fn with_content(caches: &Caches, snapshot: &Snapshot, content: &Content, plan: &mut Plan) -> Result<(), Problem> {
    let is_bound = content.is_bound_to(snapshot);
    if object::is_deleting(&snapshot.metadata) {
        if is_bound {
            delete(caches, snapshot, content, plan)
        } else {
            release(snapshot, plan)
        }
        return Ok(());
    }
    let name = object::name(&content.metadata);
    if snapshot.source_content.is_some() == content.volume_handle.is_some() {
        let source = if snapshot.source_content.is_some() { "snapshotHandle" } else { "volumeHandle" };
        let message = format!("the source of the VolumeSnapshotContent {name} must be a {source}");
        return Err(Problem("SnapshotContentMismatch", message));
    }
    let is_reserved = content.snapshot == Key::of(&snapshot.metadata) && content.snapshot_uid.is_none();
    if !is_bound && !is_reserved {
        let message = format!("the volumeSnapshotRef of the VolumeSnapshotContent {name} names another snapshot");
        return Err(Problem("SnapshotContentMisbound", message));
    }
    protect(snapshot, content.deletes_data, plan);
    if is_bound {
        copy_status(snapshot, content, plan);
    } else {
        let mut spec = json!({"volumeSnapshotRef": {"uid": snapshot.metadata.uid}});
        if let Some(class) = &snapshot.class {
            spec["volumeSnapshotClassName"] = json!(class);
        }
        add_finalizers(content.subject(), &[CONTENT_FINALIZER], plan);
        plan.act(patch(content.subject(), json!({"spec": spec})));
    }
    Ok(())
}

fn has_foreign_error(snapshot: &Snapshot) -> bool {
    snapshot.error.as_ref().is_some_and(|error| !error.message.starts_with(ERROR_PREFIX))
}

fn copy_status(snapshot: &Snapshot, content: &Content, plan: &mut Plan) {
    let is_ready = content.ready == Some(true);
    let mut status = Value::Null;
    if snapshot.bound_content != content.metadata.name {
        status["boundVolumeSnapshotContentName"] = json!(content.metadata.name);
    }
    if snapshot.ready != Some(is_ready) {
        status["readyToUse"] = json!(is_ready);
    }
    let taken = content.creation_time.and_then(|time| Timestamp::from_nanosecond(time.into()).ok());
    if let Some(time) = taken.filter(|_| !snapshot.was_taken) {
        status["creationTime"] = json!(object::timestamp(time));
    }
    if let Some(bytes) = content.restore_size.filter(|_| !snapshot.has_restore_size) {
        status["restoreSize"] = json!(quantity(bytes));
    }
    // Another controller's error, as about a deleted class, is replaced only together with other news.
    if snapshot.error != content.error && !(has_foreign_error(snapshot) && status.is_null()) {
        status["error"] = json!(content.error.as_ref().map(StatusError::to_value));
    }
    if status.is_null() {
        return;
    }
    let news = match &content.error {
        Some(error) => Some((Severity::Warning, "SnapshotFailed", error.message.trim_start_matches(ERROR_PREFIX))),
        None if is_ready && snapshot.ready != Some(true) => {
            Some((Severity::Normal, "SnapshotReady", "the snapshot is ready to use"))
        }
        None => None,
    };
    let then = news.map(|(severity, reason, message)| event(snapshot.subject(), severity, reason, message));
    plan.steps.push(Step { action: patch_status(snapshot.subject(), status), then, otherwise: None });
}

fn report(snapshot: &Snapshot, Problem(reason, why): Problem, now: Timestamp, plan: &mut Plan) {
    let message = format!("{ERROR_PREFIX}{why}");
    let is_written = snapshot.error.as_ref().is_some_and(|error| error.message == message);
    let mut status = Value::Null;
    if !is_written && !has_foreign_error(snapshot) {
        status["error"] = StatusError { message, time: Some(now) }.to_value();
    }
    if snapshot.ready != Some(false) {
        status["readyToUse"] = json!(false);
    }
    if !status.is_null() {
        plan.act(patch_status(snapshot.subject(), status));
    }
    plan.events.push(event(snapshot.subject(), Severity::Warning, reason, why));
    plan.again_after(RECHECK);
}

fn delete(caches: &Caches, snapshot: &Snapshot, content: &Content, plan: &mut Plan) {
    let pending = |why| event(snapshot.subject(), Severity::Warning, "SnapshotDeletePending", why);
    if let Some(why) = restores::claim_hold(caches, content) {
        // The claim may be waiting for the snapshot to become ready.
        copy_status(snapshot, content, plan);
        return plan.events.push(pending(why));
    }
    if annotation(&content.metadata, BEING_DELETED).is_none() {
        plan.act(patch(content.subject(), json!({"metadata": {"annotations": {BEING_DELETED: "yes"}}})));
    }
    if !content.deletes_data {
        return release(snapshot, plan);
    }
    if !object::is_deleting(&content.metadata) {
        let target = Target::exact(content.row, &content.metadata);
        return plan.act(Action::Delete { target, grace_seconds: None, propagation: None });
    }
    // The content keeps the data for the volume. A retained volume can wait for ever, and a namespace must not.
    if let Some(why) = content.handle().and_then(|handle| restores::volume_hold(caches, &handle)) {
        plan.events.push(pending(why));
        release(snapshot, plan);
    }
}
