//! The steps of `kubus up --restore` that an off-site restore adds. A replacement gets the original's ID, and a drill is
//! cut off from the original before its nodes start.

use super::progress::Progress;
use crate::backup::progress::Purpose;
use crate::backup::record::Record;
use crate::backup::revocations;
use crate::config::spec::ClusterSpec;
use crate::home::OFFSITE_DIRECTORY;
use crate::remote::Admin;
use crate::{Home, Runtime};
use kubus_proto::credentials::Registry;
use kubus_proto::internal::POOL_CONDITION;
use kubus_proto::internal::credentials::REGISTRY;
use kubus_proto::internal::json::{items, text};
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::path::Path;

/// The files in a cluster's archive, beside `pki/`.
pub const OBJECTS_FILE: &str = "objects.backup";
/// How often the registry is edited if the API server changes it meanwhile.
const ATTEMPTS: usize = 5;

/// The off-site restore that has unpacked `file`, if one has.
fn progress_of(home: &Home, file: &Path) -> Option<Progress> {
    Progress::load(home)
        .filter(|progress| progress.purpose.is_some() && file == home.root().join(OFFSITE_DIRECTORY).join(OBJECTS_FILE))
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
pub fn prepare(spec: &mut ClusterSpec, home: &Home, file: &Path) -> anyhow::Result<()> {
    let Some(progress) = progress_of(home, file) else { return Ok(()) };
    if progress.purpose == Some(Purpose::Replacement) {
        spec.id = progress.cluster;
    } else if spec.runtime == Runtime::Docker {
        spec.nodes.iter_mut().for_each(|node| node.stopped = true);
    }
    if !spec.is_on_one_machine() {
        spec.inherited_admin_keys = revocations::admin_keys(home, file)?;
        spec.inherited_admin_keys.retain(|key| !spec.revoked.contains(key));
        eprintln!("The old control planes' kubeconfigs stay valid; `kubus rotate admin` revokes them.");
    }
    Ok(())
}

/// Runs once the restored API serves. Returns whether the host's nodes were held back, and may start now.
pub async fn settle(spec: &ClusterSpec, home: &Home) -> anyhow::Result<bool> {
    let progress = spec.restore.as_ref().and_then(|file| progress_of(home, file));
    let spec = spec.clone();
    Admin::run(home, move |admin| {
        let controller = admin.as_controller()?;
        if progress.is_none() && spec.offsite.is_none() && admin.wait(Record::read(&admin.bus))?.since.is_some() {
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
        release_admin_keys(&controller, &spec.inherited_admin_keys)?;
        if is_drill {
            isolate(&controller, &spec)?;
        }
        Ok(spec.nodes.iter().any(|node| node.stopped))
    })
    .await
}

/// Takes the keys of the old control planes' kubeconfigs out of the registry, which revokes them with those members. This
/// host then registers them as its own.
fn release_admin_keys(admin: &Admin, keys: &[String]) -> anyhow::Result<()> {
    let path = format!("/api/v1/namespaces/kube-system/configmaps/{REGISTRY}");
    for _ in (0..ATTEMPTS).filter(|_| !keys.is_empty()) {
        let stored = admin.api(Method::Get, &path, &Value::Null)?;
        let mut registry: Registry = serde_json::from_str(text(&stored["data"]["keys"]))?;
        registry.0.retain(|key, _| !keys.contains(key));
        let patch = json!({"metadata": {"resourceVersion": stored["metadata"]["resourceVersion"]},
            "data": {"keys": json!(registry).to_string()}});
        let patched = admin.api(Method::Patch, &path, &patch);
        if crate::refusal::unless(kubus_proto::Reason::Conflict, patched)?.is_some() {
            return Ok(());
        }
    }
    anyhow::ensure!(keys.is_empty(), "the registry of keys keeps changing; run this again");
    Ok(())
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
    Ok(())
}
