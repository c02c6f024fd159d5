//! The steps of `kubus up --restore` that an off-site restore adds. A replacement gets the original's ID, and a drill is
//! cut off from the original before its nodes start.

use super::progress::Progress;
use crate::backup::progress::Purpose;
use crate::backup::record::Record;
use crate::config::spec::ClusterSpec;
use crate::home::OFFSITE_DIRECTORY;
use crate::refusal::unless;
use crate::remote::Admin;
use crate::{Home, Runtime};
use kubus_api::hold::{HELD, WHOLE_CLUSTER};
use kubus_api::recreate::controller;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::{POOL_CONDITION, Reason};
use serde_json::{Value, json};
use std::path::Path;

/// The files in a cluster's archive, beside `pki/`.
pub const OBJECTS_FILE: &str = "objects.backup";
/// Beside that file: the archive of the bucket's newest backup, if an older one is restored.
pub const NEWER_DIRECTORY: &str = "newer";
const MACHINE_ID_FILE: &str = "/etc/machine-id";

/// The off-site restore that has unpacked `file`, if one has.
fn progress_of(home: &Home, file: &Path) -> Option<Progress> {
    Progress::load(home)
        .filter(|progress| progress.purpose.is_some() && file == home.root().join(OFFSITE_DIRECTORY).join(OBJECTS_FILE))
}

/// The directory of the bucket's newest backup, if `file` is from an older one. It has `pki/`, as a home does.
pub fn newer_backup(home: &Home, file: &Path) -> Option<Home> {
    progress_of(home, file)?;
    let directory = home.root().join(OFFSITE_DIRECTORY).join(NEWER_DIRECTORY);
    directory.exists().then(|| Home::at(directory))
}

/// Whether `kubus up` runs for an off-site restore, which must not fail on a bucket that is read-only.
pub fn is_under_way(home: &Home) -> bool {
    Progress::is_running(home)
}

/// Whether this home was restored as a drill.
pub fn is_drill(home: &Home) -> bool {
    Progress::load(home).is_some_and(|progress| progress.is_drill())
}

/// Forgets a restore that ended before it had created a cluster, unless a new cluster starts from its `file`.
pub fn forget_other(home: &Home, file: Option<&Path>) -> anyhow::Result<()> {
    if file.and_then(|file| progress_of(home, file)).is_some() { Ok(()) } else { Progress::forget(home) }
}

/// Changes the spec of a cluster that is about to start from `file`.
pub fn prepare(spec: &mut ClusterSpec, home: &Home, file: &Path) {
    let Some(progress) = progress_of(home, file) else { return };
    if progress.purpose == Some(Purpose::Replacement) {
        spec.id = progress.cluster;
    } else if spec.runtime == Runtime::Docker {
        spec.nodes.iter_mut().for_each(|node| node.stopped = true);
    }
}

/// Runs once the restored API serves. Returns whether the host's nodes were held back, and may start now.
pub async fn settle(spec: &ClusterSpec, home: &Home) -> anyhow::Result<bool> {
    let progress = spec.restore.as_ref().and_then(|file| progress_of(home, file));
    let spec = spec.clone();
    Admin::run(home, move |admin| {
        let controller = admin.as_controller()?;
        let restored = admin.wait(Record::read_when_served(&admin.bus))?;
        if progress.is_none() && spec.offsite.is_none() && restored.since.is_some() {
            eprintln!("Warning: the cluster's off-site backups are off until you run: kubus up --backup-bucket URL");
        }
        if progress.is_some() || spec.offsite.is_none() {
            Record::forget_uploads(&controller)?;
        }
        let Some(progress) = progress else { return Ok(false) };
        let is_drill = progress.purpose != Some(Purpose::Replacement);
        let drill_of = is_drill.then_some(&progress.bucket);
        Record::update(&controller, |record| {
            record.restored_from = Some(progress.backup.clone());
            record.drill_of = drill_of.cloned();
        })?;
        hold_cluster(&controller, is_drill)?;
        if is_drill {
            isolate(&controller, &spec)?;
        }
        Ok(spec.nodes.iter().any(|node| node.stopped))
    })
    .await
}

/// Begins or ends the hold that keeps a drill's pods from reaching anything outside it.
pub fn hold_cluster(admin: &Admin, is_held: bool) -> anyhow::Result<()> {
    let patch = json!({"metadata": {"annotations": {HELD: is_held.then_some("true")}}});
    admin.api(Method::Patch, &format!("/api/v1/namespaces/{WHOLE_CLUSTER}"), &patch).map(drop)
}

/// Removes the original's addresses from the objects: nodes would announce the pool's, and route to the hosts'.
fn isolate(admin: &Admin, spec: &ClusterSpec) -> anyhow::Result<()> {
    let services = admin.api(Method::Get, "/api/v1/services", &Value::Null)?;
    let is_of_pool =
        |service: &&Value| items(&service["status"]["conditions"]).any(|condition| condition["type"] == POOL_CONDITION);
    for service in items(&services["items"]).filter(is_of_pool) {
        let [namespace, name] = ["namespace", "name"].map(|field| text(&service["metadata"][field]));
        let cleared = json!({"status": {"conditions": null, "loadBalancer": {"ingress": null}}});
        admin.api(Method::Patch, &format!("/api/v1/namespaces/{namespace}/services/{name}/status"), &cleared)?;
    }
    let nodes = admin.api(Method::Get, "/api/v1/nodes", &Value::Null)?;
    let names = items(&nodes["items"]).map(|node| text(&node["metadata"]["name"]));
    for name in names.filter(|name| spec.nodes.iter().all(|own| own.name != *name)) {
        admin.api(Method::Patch, &format!("/api/v1/nodes/{name}/status"), &json!({"status": {"addresses": null}}))?;
    }
    let machine = std::fs::read_to_string(MACHINE_ID_FILE).unwrap_or_default();
    let was_here = |node: &&Value| text(&node["status"]["nodeInfo"]["machineID"]) == machine.trim();
    for node in items(&nodes["items"]).filter(was_here) {
        if let Some(own) = spec.nodes.iter().find(|own| own.stopped && node["metadata"]["name"] == own.name) {
            renew_pods(admin, &own.name)?;
        }
    }
    Ok(())
}

/// Gives a node's pods new uids. Their containers and directories are named after those, and the original may be using
/// them on this machine.
fn renew_pods(admin: &Admin, node: &str) -> anyhow::Result<()> {
    let mut pods = admin.api(Method::Get, "/api/v1/pods", &Value::Null)?;
    for pod in pods["items"].as_array_mut().into_iter().flatten() {
        if pod["spec"]["nodeName"] != node || matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed") {
            continue;
        }
        let collection = format!("/api/v1/namespaces/{}/pods", text(&pod["metadata"]["namespace"]));
        let path = format!("{collection}/{}", text(&pod["metadata"]["name"]));
        unless(Reason::NotFound, admin.api(Method::Patch, &path, &json!({"metadata": {"finalizers": null}})))?;
        unless(Reason::NotFound, admin.api(Method::Delete, &path, &json!({"gracePeriodSeconds": 0})))?;
        if controller(pod).is_some() || !pod["metadata"]["deletionTimestamp"].is_null() {
            continue;
        }
        if let Value::Object(metadata) = &mut pod["metadata"] {
            metadata.retain(|key, _| ["name", "labels", "annotations", "ownerReferences"].contains(&key.as_str()));
        }
        if let Value::Object(spec) = &mut pod["spec"] {
            spec.remove("ephemeralContainers");
        }
        if let Err(error) =
            admin.api(Method::Post, &collection, &json!({"metadata": pod["metadata"], "spec": pod["spec"]}))
        {
            eprintln!("Warning: this drill lacks {path}, which cannot be created again: {error:#}");
        }
    }
    Ok(())
}
