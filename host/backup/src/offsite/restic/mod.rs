//! Incremental backups of volumes. Each volume has a restic repository in the bucket, and the `restic` program on the volume's
//! host writes to it.
//!
//! No host but the control plane has the bucket's credentials. restic talks to a listener on loopback (`listener`), whose
//! requests go over the supervisor's stream (`conversation`) to the control plane, which lets them reach one repository
//! (`repository`). A backup's signed manifest names its snapshots, and a snapshot stays as long as a manifest does.

mod backup;
mod capture;
mod maintenance;
mod policy;
mod relay;
mod repository;
mod trial;

pub use backup::{Incremental, Saved};
pub use maintenance::{Depth, maintain};
pub use policy::{ENABLED, Hooks, Policy};

use super::manifest::{Snapshot, fingerprint};
use super::survey::LocalVolume;
use kubus_host::bucket::Bucket;
use kubus_host::restic::conversation::Message;
use kubus_host::restic::host::{RestoreRequest, Restored};
use kubus_host::{Admin, Host, Request};
use repository::{Access, Repository};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A volume's data in the bucket, and how to read it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stored {
    /// [`LocalVolume::claim`], for an operator who reads this without Kubus.
    pub claim: String,
    #[serde(flatten)]
    pub snapshot: Snapshot,
    pub password: String,
}

/// What an incremental backup has in place of a node's tar archive, by the names of the volumes' directories. An earlier
/// release fails on it, instead of restoring empty volumes.
pub type Contents = BTreeMap<String, Stored>;

/// The directory in the bucket with a cluster's repositories.
fn directory(cluster: &str) -> String {
    format!("restic/{cluster}/")
}

/// The repository that a volume's next backup goes to. Its name shows no claim, and changes with its password.
fn repository_of(cluster: &str, key: &Ed25519KeyPair, volume: &LocalVolume) -> String {
    let generation = volume.backups.generation.as_deref().unwrap_or_default();
    let identity = format!("{} {} {generation}", fingerprint(key.public_key()), volume.directory());
    format!("{}{}", directory(cluster), fingerprint(identity))
}

/// An Ed25519 signature is deterministic and cannot be predicted, so every control plane derives the same password, and a
/// host that has one learns nothing about the others.
pub fn password(key: &Ed25519KeyPair, repository: &str) -> String {
    fingerprint(key.sign(format!("restic password of {repository}").as_bytes()))
}

/// One volume's way back to a node.
pub struct Restore<'a> {
    pub stored: &'a Stored,
    pub host: &'a Host,
    pub node: &'a str,
    /// The name that its directory gets. One that is there is set aside.
    pub directory: &'a str,
    /// See [`btrfs_bytes`].
    pub btrfs_bytes: Option<u64>,
}

/// The capacity of a Btrfs volume. With it, a node can restore extended attributes that its own disk cannot store.
pub fn btrfs_bytes(volume: &LocalVolume) -> Option<u64> {
    volume.is_btrfs().then(|| crate::volume_move::capacity_bytes(volume))
}

/// Restores a volume. `confirm` runs when all the data is on the node, and can keep it from being put in place.
pub fn restore(
    admin: &Admin,
    bucket: &Bucket,
    restore: &Restore<'_>,
    progress: &kubus_host::Step,
    confirm: impl Fn() -> anyhow::Result<()>,
) -> anyhow::Result<Restored> {
    let Restore { stored, host, node, directory, btrfs_bytes } = *restore;
    admin.retrying(|| {
        let request = Request::RestoreSnapshot(RestoreRequest {
            node: node.to_owned(),
            directory: directory.to_owned(),
            snapshot: stored.snapshot.id.clone(),
            password: stored.password.clone(),
            btrfs_bytes,
        });
        let mut repository = Repository::new(admin, bucket, &stored.snapshot.repository, Access::Read, progress);
        let restored = relay::serve(admin, host, request, &mut repository, |message| match message {
            Message::Complete => confirm(),
            _ => Ok(()),
        })?;
        Ok(serde_json::from_value(restored)?)
    })
}
