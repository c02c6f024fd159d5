//! Makes restored data a new claim. The names come from the operation's UID, so every step can be repeated.

use super::transfer::{hostname, volumes_directory};
use crate::offsite::survey::{HOSTNAME_OF_VOLUME, LocalVolume, Survey, VOLUMES_PATH};
use crate::operations::Run;
use anyhow::Context;
use kubus_api::volume_restore::RestoreStatus;
use kubus_host::{Admin, unless};
use kubus_proto::json::text;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::sized_volumes::{FORMAT, SIZED_SUFFIX};
use kubus_proto::storage::{LOCAL_FINALIZER, LOCAL_PROVISIONER};
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};

fn claims_path(run: &Run<'_>) -> String {
    format!("/api/v1/namespaces/{}/persistentvolumeclaims", run.operation().namespace())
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
    let suffix = if original.object["metadata"]["annotations"][FORMAT].is_null() { "" } else { SIZED_SUFFIX };
    format!("{}_restored_{}{suffix}", operation.namespace(), operation.uid())
}

/// Creates the claim as the operation's author, whose roles, policies and quotas then apply.
fn create_claim(run: &Run<'_>, original: &LocalVolume, query: &str) -> anyhow::Result<()> {
    let name = claim_name(run);
    let spec = &original.object["spec"];
    let claim = json!({"metadata": {"name": name}, "spec": {"volumeName": volume_name(run),
        "accessModes": spec["accessModes"], "storageClassName": text(&spec["storageClassName"]),
        "volumeMode": spec["volumeMode"], "resources": {"requests": spec["capacity"]}}});
    let author = run.operation().spec.author.context("the operation has no author")?;
    let mut request = ApiRequest::new(Method::Post, claims_path(run));
    request.on_behalf = Some(OnBehalf { impersonate: Some(author.into()), ..OnBehalf::default() });
    query.clone_into(&mut request.query);
    request.body = codec::encode(&claim)?.into();
    let admin = &run.job.admin;
    admin
        .wait(admin.bus.request_ok(request))
        .map(drop)
        .with_context(|| format!("--into: cannot create the claim {name:?}"))
}

/// Fails before any data is copied if the claim could not be created, for example because of a quota.
pub fn check(run: &Run<'_>, original: &LocalVolume) -> anyhow::Result<()> {
    create_claim(run, original, "dryRun=All")
}

fn is_claimed(run: &Run<'_>) -> anyhow::Result<bool> {
    let path = format!("{}/{}", claims_path(run), encode(&claim_name(run)));
    let claim = unless(Reason::NotFound, run.job.releaser.api(Method::Get, &path, &Value::Null))?;
    Ok(claim.is_some_and(|claim| claim["spec"]["volumeName"] == volume_name(run)))
}

/// A PersistentVolume like `spec` in a directory of `node`. The caller sets its name, format and claim.
pub fn new_volume(admin: &Admin, survey: &Survey, spec: &Value, node: &str, directory: &str) -> anyhow::Result<Value> {
    let mut volume = json!({"spec": spec, "metadata": {
        "finalizers": [LOCAL_FINALIZER], "annotations": {"pv.kubernetes.io/provisioned-by": LOCAL_PROVISIONER}}});
    volume["spec"]["hostPath"] = Value::Null;
    volume["spec"]["local"] = json!({"path": volumes_directory(admin, node)?.join(directory)});
    *volume.pointer_mut(HOSTNAME_OF_VOLUME).context("it has no node affinity")? = json!(hostname(survey, node));
    Ok(volume)
}

pub fn create(run: &Run<'_>, survey: &Survey, original: &LocalVolume, status: &RestoreStatus) -> anyhow::Result<()> {
    let operation = run.operation();
    let namespace = operation.namespace();
    let name = claim_name(run);
    let node = &status.to_node;
    let mut volume = new_volume(&run.job.admin, survey, &original.object["spec"], node, &status.directory)?;
    volume["metadata"]["name"] = json!(volume_name(run));
    if let Some(format) = original.object["metadata"]["annotations"].get(FORMAT) {
        volume["metadata"]["annotations"][FORMAT] = format.clone();
    }
    volume["spec"]["claimRef"] = json!({"namespace": namespace, "name": name});
    unless(Reason::AlreadyExists, run.job.controller.api(Method::Post, VOLUMES_PATH, &volume))?;
    if !is_claimed(run)? {
        create_claim(run, original, "")?;
    }
    run.report(format!("* Restored {} as {namespace}/{name} on {node}", original.claim()))
}

/// Deletes the new volume unless its claim exists: a later namespace of this name could otherwise bind it.
pub fn keep_if_claimed(run: &Run<'_>, volume: &LocalVolume) -> anyhow::Result<bool> {
    if is_claimed(run)? {
        return Ok(true);
    }
    let path = format!("{VOLUMES_PATH}/{}", volume.name());
    unless(Reason::NotFound, run.job.controller.api(Method::Delete, &path, &Value::Null)).map(|_| false)
}
