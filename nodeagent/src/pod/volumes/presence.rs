//! The directory of a local volume is created once, at its first use. If it is missing later, the volume is lost, and no
//! container starts until it is back. The same holds for an empty directory where a disk was mounted.

use super::error::{Cause, blocking};
use super::{Claimed, clone, host_path, volume_directory, write};
use crate::api::ApiFailure;
use crate::node::local_volumes::{self, annotation};
use crate::pod::context::Context;
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolume, PersistentVolumeClaim, Pod};
use kubus_api::backups::{newest_backup, volumes_ledger_path};
use kubus_api::standby::{Protection, VolumeStandby};
use kubus_proto::local_data::UNDELETE;
use kubus_proto::marker::{DATA_MISSING, NEXT_STEP, claim_data};
use kubus_proto::pod as rules;
use kubus_proto::request::Method;
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
use kubus_volumes::{Disks, Volume};
use serde_json::Value;
use std::io;
use std::path::{Path, PathBuf};

/// The value of [`CREATE_DIRECTORY`] that the provisioner sets.
const UNUSED: &str = "unused";
/// Its value after `kubus volume start-empty`.
const EMPTY: &str = "empty";

/// What takes the place of a missing directory.
#[derive(Debug, PartialEq, Eq)]
enum Replacement {
    /// The volume's first content: nothing, or a copy of its clone source.
    Initial,
    Empty,
    /// The volume is lost.
    Nothing,
}

fn replacement(pod: &Pod, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Replacement {
    let is_provisioned = volume.metadata.finalizers.iter().flatten().any(|name| name == LOCAL_FINALIZER);
    match annotation(&volume.metadata, CREATE_DIRECTORY) {
        None => Replacement::Nothing,
        Some(EMPTY) => Replacement::Empty,
        Some(UNUSED) => Replacement::Initial,
        // Release 0.3 set "true" and never removed it, so that alone does not show that the volume is unused.
        Some(_) if !is_provisioned || awaits_first_start(pod, claim, volume) => Replacement::Initial,
        Some(_) => Replacement::Nothing,
    }
}

/// Whether `volume` was provisioned while `pod` existed, and the pod has not started since.
fn awaits_first_start(pod: &Pod, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    volume.metadata.name == claim.metadata.uid.as_ref().map(|uid| format!("pvc-{uid}"))
        && pod.metadata.creation_timestamp <= volume.metadata.creation_timestamp
        && !has_started(pod)
}

fn has_started(pod: &Pod) -> bool {
    let has_run = |status: &ContainerStatus| {
        status.container_id.as_ref().is_some_and(|id| !id.is_empty()) || status.restart_count > 0
    };
    !matches!(rules::phase(pod), "" | "Pending") || rules::statuses(pod).any(has_run)
}

/// Makes sure that `path`, the directory of a claim's local volume, has the volume's data and may be written to.
pub async fn establish(context: &Context, pod: &Pod, claimed: &Claimed, path: &Path) -> Result<(), Cause> {
    let Some(volume) = &claimed.volume else { return Ok(()) };
    let is_marked_unused = annotation(&volume.metadata, CREATE_DIRECTORY).is_some();
    let disks = Disks::of_node(&context.node.data_dir);
    let missing_disk = if is_bare(path) { disks.missing(path)? } else { None };
    let lost =
        async { Cause::Lost(lost_message(context, &claimed.claim, volume, path, missing_disk.as_deref()).await) };
    if annotation(&volume.metadata, UNDELETE).is_some() {
        // The task that moves directories may still be working on the deletion. It removes the annotation afterwards.
        let root = local_volumes::directory(&context.node.data_dir);
        let is_coming = is_marked_unused || path.is_dir() || local_volumes::is_kept(&root, volume);
        return Err(if is_coming { Cause::Undeleting } else { lost.await });
    }
    // What a pod wrote there, even to a new volume, would be hidden once the disk is mounted.
    if missing_disk.is_some() && replacement(pod, &claimed.claim, volume) != Replacement::Empty {
        return Err(lost.await);
    }
    if !path.is_dir() {
        match replacement(pod, &claimed.claim, volume) {
            Replacement::Initial => clone::fill(context, volume, clone::source(volume)).await?,
            Replacement::Empty => clone::fill(context, volume, None).await?,
            Replacement::Nothing => {
                // A reinstalled node is about to overwrite the status that shows the earlier use.
                if is_marked_unused && has_started(pod) {
                    mark_used(context, volume).await?;
                }
                return Err(lost.await);
            }
        }
        host_path::check(path, "DirectoryOrCreate", true)?;
    }
    if is_marked_unused {
        // After a power cut, the directory of a used volume must not be missing.
        let parent = path.parent().unwrap_or(path).to_owned();
        blocking(move || std::fs::File::open(parent)?.sync_all()).await?;
        mark_used(context, volume).await?;
    }
    // A full disk must not keep a pod from its data.
    if let Err(error) = disks.remember(path) {
        tracing::warn!(path = %path.display(), %error, "cannot record the disk of a volume");
    }
    Ok(())
}

/// Whether a directory is missing or empty.
fn is_bare(directory: &Path) -> bool {
    match std::fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

async fn mark_used(context: &Context, volume: &PersistentVolume) -> Result<(), Cause> {
    local_volumes::remove_annotation(context.api.as_ref(), volume, CREATE_DIRECTORY).await.map_err(Cause::FirstUse)
}

/// `kubus why` recognizes the message by its beginning, and takes the next step from its end.
async fn lost_message(
    context: &Context,
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    path: &Path,
    missing_disk: Option<&Path>,
) -> String {
    let ledger = context.api.request(Method::Get, volumes_ledger_path(), Value::Null).await;
    let is_unknown = ledger.as_ref().is_err_and(|failure| !matches!(failure, ApiFailure::Gone));
    let ledger = ledger.unwrap_or_default();
    let node = &context.node.name;
    let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    let volume_name = volume.metadata.name.as_deref().unwrap_or_default();
    let standby = standby_with_copy(context, volume_name).await;
    let (backups, remedy) = match newest_backup(&ledger, volume_name) {
        _ if let Some(standby) = standby => (
            format!("its standby {standby} has a copy"),
            format!("kubus volume adopt {name} -n {namespace} --node {standby}"),
        ),
        Some(backup) if !volume.metadata.finalizers.iter().flatten().any(|name| name == LOCAL_FINALIZER) => (
            format!("the newest backup with it is {backup}"),
            format!("kubus volume restore {name} -n {namespace} --into {name}-restored"),
        ),
        Some(backup) => (
            format!("the newest backup with it is {backup}"),
            format!("kubus backup restore --claim {namespace}/{name}"),
        ),
        None if is_unknown => {
            ("its backups cannot be looked up".to_owned(), format!("kubus volume list -n {namespace}"))
        }
        None => ("no backup of it is known".to_owned(), format!("kubus volume start-empty {name} -n {namespace}")),
    };
    let state = if path.is_dir() { "an empty mount point" } else { "not a directory" };
    let problem =
        format!("{}{DATA_MISSING}: {} is {state} on node {node}", claim_data(namespace, name), path.display());
    let parent = path.parent().unwrap_or(path);
    let only_if_lost =
        if path.is_dir() { "only if it is lost, remove the directory and run" } else { "only if it is lost" };
    match missing_disk {
        Some(disk) => format!(
            "{problem}; the disk at {0} is not mounted; {backups}; {only_if_lost}: {remedy}{NEXT_STEP}mount {0}    # on {node}",
            disk.display()
        ),
        // The record of the disks may be on the missing disk too.
        None if is_bare(parent) => format!(
            "{problem}; no other volume is there, so mount its disk if it has one; {backups}; {only_if_lost}: {remedy}\
             {NEXT_STEP}findmnt --fstab    # on {node}: is each of these disks mounted?"
        ),
        None => {
            format!("{problem}; {backups}; mount its disk or put the directory back, if you can{NEXT_STEP}{remedy}")
        }
    }
}

async fn standby_with_copy(context: &Context, volume: &str) -> Option<String> {
    let object = context.api.request(Method::Get, VolumeStandby::path_of("", volume), Value::Null).await.ok()?;
    let object: VolumeStandby = serde_json::from_value(object).ok()?;
    matches!(object.protection(), Protection::Current | Protection::Behind(_)).then_some(object.spec.standby)
}

fn source_link(pod_dir: &Path, volume: &str) -> PathBuf {
    pod_dir.join("claims").join(volume)
}

/// For a sized volume, the link whose text is the inode of the image that the pod has.
fn image_link(pod_dir: &Path, volume: &str) -> PathBuf {
    pod_dir.join("images").join(volume)
}

/// Records the directory behind a pod's volume, so that a container's restart can check it without the API server.
pub fn record_source(pod_dir: &Path, volume: &str, path: &Path) -> io::Result<()> {
    if let Some(inode) = Volume::at(path).image_inode() {
        write::link(&image_link(pod_dir, volume), inode.to_string().as_ref())?;
    }
    write::link(&source_link(pod_dir, volume), path)
}

/// The local volume behind a pod's volume.
pub fn source_of(pod_dir: &Path, volume: &str) -> Option<Volume> {
    std::fs::read_link(source_link(pod_dir, volume)).ok().map(|path| Volume::at(&path))
}

/// Whether the directory behind a pod's volume was removed or replaced since the volume was set up.
pub fn is_stale(pod_dir: &Path, volume: &str) -> bool {
    let source = source_link(pod_dir, volume);
    if let Ok(recorded) = std::fs::read_link(image_link(pod_dir, volume)) {
        let current = std::fs::read_link(&source).ok().and_then(|path| Volume::at(&path).image_inode());
        return current.is_none_or(|inode| recorded.as_os_str() != inode.to_string().as_str());
    }
    source.is_symlink()
        && !(source.is_dir() && crate::mounts::is_same_file(&source, &volume_directory(pod_dir, volume)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_an_unused_or_abandoned_volume_gets_a_new_directory() {
        let at = |second: u32| format!("2030-01-01T00:00:0{second}Z");
        let pending = json!({"phase": "Pending"});
        let initializing = json!({"phase": "Pending", "initContainerStatuses": [{"name": "i", "containerID": "x"}]});
        for (value, pod_created, status, expected) in [
            (Value::Null, 1, &pending, Replacement::Nothing),
            (json!(UNUSED), 9, &pending, Replacement::Initial),
            (json!(EMPTY), 9, &initializing, Replacement::Empty),
            (json!("true"), 5, &pending, Replacement::Initial),
            (json!("true"), 9, &pending, Replacement::Nothing),
            (json!("true"), 1, &initializing, Replacement::Nothing),
            (json!("true"), 1, &json!({"phase": "Running"}), Replacement::Nothing),
        ] {
            let annotations = if value.is_null() { json!({}) } else { json!({CREATE_DIRECTORY: value}) };
            let volume = json!({"metadata": {"name": "pvc-u", "creationTimestamp": at(5), "annotations": annotations,
                "finalizers": [LOCAL_FINALIZER]}});
            let pod = json!({"metadata": {"creationTimestamp": at(pod_created)}, "status": status});
            let found = replacement(
                &serde_json::from_value(pod).expect("a pod"),
                &serde_json::from_value(json!({"metadata": {"uid": "u"}})).expect("a claim"),
                &serde_json::from_value(volume).expect("a volume"),
            );
            assert_eq!(found, expected, "{value} {pod_created} {status}");
        }
    }
}
