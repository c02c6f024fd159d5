//! Makes restored data a new claim. The names come from the operation's UID, so every step can be repeated.

use crate::offsite::local_volume::volume_name_of;
use crate::offsite::survey::{HOSTNAME_OF_VOLUME, LocalVolume, NodeFacts, directory_of};
use crate::operations::Run;
use anyhow::Context;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kubus_api::volume_restore::RestoreStatus;
use kubus_client::Unless;
use kubus_host::{Admin, Objects};
use kubus_proto::Reason;
use kubus_proto::sized_volumes::{FORMAT, SIZED_SUFFIX};
use kubus_proto::storage::{LOCAL_FINALIZER, LOCAL_PROVISIONER};
use serde_json::{Value, json};

/// The annotations that record what has happened to one volume, or what its node is to do. A copy takes all others.
const STATE_ANNOTATIONS: [&str; 13] = [
    "backup-generation",
    "claim-uids",
    "clone-source",
    "create-directory",
    "ephemeral",
    "expand-to",
    "expansion",
    "imported-checksum",
    "last-backup",
    "left-on",
    "moving-to",
    "undelete",
    "unpack",
];

fn claims<'a>(admin: &'a Admin, run: &Run<'_>) -> Objects<'a, PersistentVolumeClaim> {
    admin.namespaced(run.operation().namespace())
}

fn claim_name(run: &Run<'_>) -> String {
    run.operation().spec.restore.and_then(|spec| spec.into).unwrap_or_default()
}

fn volume_name(run: &Run<'_>) -> String {
    format!("pvc-{}", run.operation().uid())
}

/// The name of the new volume's directory.
pub fn directory(run: &Run<'_>, original: &LocalVolume) -> String {
    let operation = run.operation();
    let suffix = if original.annotation(FORMAT).is_none() { "" } else { SIZED_SUFFIX };
    format!("{}_restored_{}{suffix}", operation.namespace(), operation.uid())
}

/// Creates the claim as the operation's author, whose roles, policies and quotas then apply.
fn create_claim(run: &Run<'_>, original: &LocalVolume, is_dry_run: bool) -> anyhow::Result<()> {
    let name = claim_name(run);
    let spec = original.spec().context("its PersistentVolume has no spec")?;
    let claim = json!({"metadata": {"name": name}, "spec": {"volumeName": volume_name(run),
        "accessModes": spec.access_modes, "storageClassName": spec.storage_class_name.as_deref().unwrap_or_default(),
        "volumeMode": spec.volume_mode, "resources": {"requests": spec.capacity}}});
    let author = run.operation().spec.author.context("the operation has no author")?;
    claims(&run.job.admin, run)
        .create_as(author.into(), is_dry_run, &claim)
        .map(drop)
        .with_context(|| format!("--into: cannot create the claim {name:?}"))
}

/// Fails before any data is copied if the claim could not be created, for example because of a quota.
pub fn check(run: &Run<'_>, original: &LocalVolume) -> anyhow::Result<()> {
    create_claim(run, original, true)
}

fn is_claimed(run: &Run<'_>) -> anyhow::Result<bool> {
    let claim = claims(&run.job.releaser, run).get_opt(&claim_name(run))?;
    let expected = volume_name(run);
    Ok(claim.as_ref().and_then(volume_name_of) == Some(expected.as_str()))
}

/// A PersistentVolume like `original` in a directory of `node`. The caller sets its name and claim.
pub fn new_volume(original: &Value, node: &Node, directory: &str) -> anyhow::Result<Value> {
    let mut annotations = original["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
    annotations.retain(|key, _| key.strip_prefix("kubus.io/").is_some_and(|name| !STATE_ANNOTATIONS.contains(&name)));
    annotations.insert("pv.kubernetes.io/provisioned-by".to_owned(), LOCAL_PROVISIONER.into());
    let metadata = json!({"finalizers": [LOCAL_FINALIZER], "annotations": annotations});
    let mut volume = json!({"metadata": metadata, "spec": original["spec"]});
    volume["spec"]["hostPath"] = Value::Null;
    volume["spec"]["local"] = json!({"path": directory_of(node)?.join(directory)});
    let hostname = NodeFacts::from_node(node).hostname;
    *volume.pointer_mut(HOSTNAME_OF_VOLUME).context("it has no node affinity")? = json!(hostname);
    Ok(volume)
}

/// Returns the name of the new volume.
pub fn create(run: &Run<'_>, original: &LocalVolume, status: &RestoreStatus) -> anyhow::Result<String> {
    let operation = run.operation();
    let namespace = operation.namespace();
    let name = claim_name(run);
    let node = &status.to_node;
    let mut volume = new_volume(&original.object, &run.job.admin.all::<Node>().get(node)?, &status.directory)?;
    volume["metadata"]["name"] = json!(volume_name(run));
    volume["spec"]["claimRef"] = json!({"namespace": namespace, "name": name});
    run.job.controller.all::<PersistentVolume>().create(&volume).unless(Reason::AlreadyExists)?;
    if !is_claimed(run)? {
        create_claim(run, original, false)?;
    }
    run.report(format!("* Restored {} as {namespace}/{name} on {node}", original.claim()))?;
    Ok(volume_name(run))
}

/// Deletes the new volume unless its claim exists: a later namespace of this name could otherwise bind it.
pub fn keep_if_claimed(run: &Run<'_>, volume: &LocalVolume) -> anyhow::Result<bool> {
    if is_claimed(run)? {
        return Ok(true);
    }
    run.job.controller.all::<PersistentVolume>().delete(volume.name()).unless(Reason::NotFound).map(|_| false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_DIRECTORY};

    #[test]
    fn new_volume_takes_the_settings_of_the_original_but_not_its_state() -> anyhow::Result<()> {
        let annotations = json!({FORMAT: "btrfs", "kubus.io/later": "1", CREATE_DIRECTORY: "true", "other": "1"});
        let original = json!({"metadata": {"annotations": annotations}, "spec": {
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["a"]}]}]}}}});
        let node = serde_json::from_value(json!({"metadata": {"name": "b", "annotations": {LOCAL_DIRECTORY: "/v"}}}))?;
        assert_eq!(
            new_volume(&original, &node, "copy")?["metadata"]["annotations"],
            json!({FORMAT: "btrfs", "kubus.io/later": "1", "pv.kubernetes.io/provisioned-by": LOCAL_PROVISIONER})
        );
        Ok(())
    }
}
