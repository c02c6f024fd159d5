//! What the author of a restore must be allowed, and which of a volume's backups belong to its namespace.

use crate::offsite::survey::LocalVolume;
use crate::operations::Run;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use kubus_api::volume_restore::RestoreSpec;

const CLAIMS: &str = "persistentvolumeclaims";
/// The author of the restores after a node's loss.
const CONTROLLERS: &str = "system:kube-controller-manager";

fn authorize(run: &Run<'_>, verb: &str, resource: &str, namespace: &str, name: &str) -> anyhow::Result<()> {
    let spec = run.operation().spec;
    // The controllers' rights come with their bus identity, which an access review cannot name.
    let is_automatic = spec.author.is_some_and(|author| author.username == CONTROLLERS)
        && spec.restore.is_some_and(|restore| restore.lost_node.is_some());
    if is_automatic { Ok(()) } else { run.authorize(verb, resource, namespace, name) }
}

/// The right of a cluster's administrator. An empty name means all volumes.
pub fn check_volume(run: &Run<'_>, name: &str) -> anyhow::Result<()> {
    authorize(run, "patch", "persistentvolumes", "", name)
}

/// Runs before anything is read, so that an error shows nothing that the author could not see.
pub fn check_claim(run: &Run<'_>, spec: &RestoreSpec) -> anyhow::Result<()> {
    let operation = run.operation();
    // The API server checks the creation of a new claim, which is requested as the author.
    let verbs: &[&str] = if spec.into.is_some() { &["get"] } else { &["patch", "delete"] };
    for claim in &operation.spec.claims {
        verbs.iter().try_for_each(|verb| authorize(run, verb, CLAIMS, operation.namespace(), claim))?;
    }
    if spec.from_volume.is_some() {
        // It may be of any namespace. These rights already reach every directory of every node.
        for verb in ["create", "patch"] {
            run.authorize(verb, "persistentvolumes", "", "")?;
        }
    }
    let is_same = spec.claim_uid.is_none() || read_claim(run)?.metadata.uid == spec.claim_uid;
    ensure!(is_same, "the claim has another UID than spec.restore.claimUID; it may have been created again");
    Ok(())
}

/// A retained volume can be bound again, in another namespace or in a new one of the same name. Its earlier backups are
/// then the previous owner's.
pub fn check_data(run: &Run<'_>, volume: &LocalVolume, time: Timestamp) -> anyhow::Result<()> {
    let operation = run.operation();
    let namespace = operation.namespace();
    // The provisioner names a directory NAMESPACE_CLAIM_UID.
    let is_from_namespace = volume.directory().split('_').next() == Some(namespace);
    let owner = if is_from_namespace {
        run.job.admin.all::<Namespace>().get(namespace)?.metadata
    } else {
        read_claim(run)?.metadata
    };
    if owner.creation_timestamp.is_some_and(|created| created.0 <= time) {
        return Ok(());
    }
    check_volume(run, volume.name())
        .context("this backup is from before the namespace had the volume, so a cluster administrator must restore it")
}

fn read_claim(run: &Run<'_>) -> anyhow::Result<PersistentVolumeClaim> {
    let operation = run.operation();
    let claim = operation.spec.claims.first().map_or("", String::as_str);
    run.job.admin.namespaced::<PersistentVolumeClaim>(operation.namespace()).get(claim)
}
