//! The steps of `kubus up --restore` that depend on its purpose. A replacement from a bucket gets the original's ID, and a
//! drill is cut off from the original before its nodes start.

use super::grants::for_recreation;
use super::progress::Progress;
use crate::backup::progress::Purpose;
use crate::backup::record::Record;
use crate::config::spec::ClusterSpec;
use crate::home::OFFSITE_DIRECTORY;
use crate::remote::Admin;
use crate::{Home, Runtime};
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodSpec, Service};
use kubus_api::hold::{HELD, WHOLE_CLUSTER};
use kubus_client::api::DeleteOptions;
use kubus_client::{Api, HasMetadata, Patch, Unless};
use kubus_proto::{POOL_CONDITION, Reason};
use serde_json::json;
use std::path::Path;

/// The files in a cluster's archive, beside `pki/`.
pub const OBJECTS_FILE: &str = "objects.backup";
/// Beside that file: the archive of the bucket's newest backup, if an older one is restored.
pub const NEWER_DIRECTORY: &str = "newer";
const MACHINE_ID_FILE: &str = "/etc/machine-id";

/// The off-site restore that has unpacked `file`, or the drill that has started from it.
fn progress_of(home: &Home, file: &Path) -> Option<Progress> {
    let progress = Progress::load(home).filter(|progress| progress.purpose.is_some())?;
    let is_local = progress.local_file.is_some() && progress.local_file == std::path::absolute(file).ok();
    (is_local || is_unpacked(home, file)).then_some(progress)
}

fn is_unpacked(home: &Home, file: &Path) -> bool {
    file == home.root().join(OFFSITE_DIRECTORY).join(OBJECTS_FILE)
}

/// Refuses to change the purpose of an existing home. An original's has its ID and its bucket, and a drill's stays isolated.
pub fn check_purpose(home: &Home, file: &Path, as_drill: bool) -> anyhow::Result<()> {
    anyhow::ensure!(
        is_unpacked(home, file) || as_drill == is_drill(home),
        "--restore: {} is the home of {}; restore into an empty home",
        home.root().display(),
        if as_drill { "a cluster that is no drill" } else { "a drill" }
    );
    Ok(())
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
    if file.is_some_and(|file| is_unpacked(home, file)) { Ok(()) } else { Progress::forget(home) }
}

/// Records that the home is a drill of `file`, unless an off-site restore has. The service may be the one to start it.
pub fn record_drill(home: &Home, file: &Path) -> anyhow::Result<()> {
    if is_unpacked(home, file) && progress_of(home, file).is_some() {
        return Ok(());
    }
    std::fs::create_dir_all(home.root().join(OFFSITE_DIRECTORY))?;
    let local_file = Some(std::path::absolute(file)?);
    Progress { purpose: Some(Purpose::Drill), local_file, ..Progress::default() }.save(home)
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
        let original = match (&progress.local_file, &restored.listing) {
            (None, _) => progress.bucket.clone(),
            // The drill must not upload to that bucket.
            (Some(_), Some(listing)) => listing.bucket.clone(),
            (Some(file), None) => file.display().to_string(),
        };
        Record::update(&controller, |record| {
            record.restored_from = progress.local_file.is_none().then(|| progress.backup.clone());
            record.drill_of = is_drill.then(|| original.clone());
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
    admin.all::<Namespace>().patch(WHOLE_CLUSTER, Patch::Merge(&patch)).map(drop)
}

/// Removes the original's addresses from the objects: nodes would announce the pool's, and route to the hosts'.
fn isolate(admin: &Admin, spec: &ClusterSpec) -> anyhow::Result<()> {
    for service in admin.all::<Service>().list()? {
        let mut conditions = service.status.iter().flat_map(|status| status.conditions.iter().flatten());
        if conditions.any(|condition| condition.type_ == POOL_CONDITION) {
            let cleared = json!({"status": {"conditions": null, "loadBalancer": {"ingress": null}}});
            admin.namespaced::<Service>(service.namespace()).patch_status(service.name(), Patch::Merge(&cleared))?;
        }
    }
    let nodes = admin.all::<Node>().list()?;
    for node in nodes.iter().filter(|node| spec.nodes.iter().all(|own| own.name != node.name())) {
        admin.all::<Node>().patch_status(node.name(), Patch::Merge(&json!({"status": {"addresses": null}})))?;
    }
    let machine = std::fs::read_to_string(MACHINE_ID_FILE).unwrap_or_default();
    let was_here = |node: &&Node| {
        let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
        info.map_or("", |info| info.machine_id.as_str()) == machine.trim()
    };
    for node in nodes.iter().filter(was_here) {
        if let Some(own) = spec.nodes.iter().find(|own| own.stopped && own.name == node.name()) {
            renew_pods(admin, &own.name)?;
        }
    }
    Ok(())
}

/// Gives a node's pods new uids. Their containers and directories are named after those, and the original may be using
/// them on this machine.
fn renew_pods(admin: &Admin, node: &str) -> anyhow::Result<()> {
    let no_finalizers = json!({"metadata": {"finalizers": null}});
    let at_once = DeleteOptions { grace_period_seconds: Some(0), ..DeleteOptions::default() };
    for pod in admin.all::<Pod>().list()? {
        let Some(spec) = &pod.spec else { continue };
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        if spec.node_name.as_deref() != Some(node) || matches!(phase, Some("Succeeded" | "Failed")) {
            continue;
        }
        let namespace = pod.namespace();
        let name = pod.name();
        let pods = Api::<Pod>::namespaced(&admin.bus, namespace);
        admin.wait(pods.patch(name, Patch::Merge(&no_finalizers))).unless(Reason::NotFound)?;
        admin.wait(pods.delete(name, &at_once)).unless(Reason::NotFound)?;
        let has_controller = pod.metadata.owner_references.iter().flatten().any(|owner| owner.controller == Some(true));
        if has_controller || pod.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let spec = PodSpec { ephemeral_containers: None, ..spec.clone() };
        let renewed = Pod { metadata: for_recreation(&pod.metadata), spec: Some(spec), status: None };
        if let Err(error) = admin.wait(pods.create(&renewed)) {
            eprintln!("Warning: this drill lacks the pod {namespace}/{name}, which cannot be created again: {error}");
        }
    }
    Ok(())
}
