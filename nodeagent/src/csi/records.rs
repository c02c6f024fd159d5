//! The file beside each published volume. It is written before the first call, and holds what republishing and the
//! teardown need after a restart.

use super::CsiError;
use super::block::Device;
use super::messages::PublishRequest;
use crate::mounts::{Kind, KubeletDir};
use crate::pod::state::spec;
use crate::record_file;
use k8s_openapi::api::core::v1::{Pod, PodSpec, SecretReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::storage::unique_volume_name;
use nix::mount::{MntFlags, umount2};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const FILE: &str = "vol_data.json";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    pub driver_name: String,
    pub volume_handle: String,
    /// Where the volume is staged, for a driver that stages.
    pub staging_path: Option<PathBuf>,
    /// The namespace and name of its claim; `None` for an inline volume.
    pub claim: Option<(String, String)>,
    /// The machine's boot in which the setup succeeded.
    pub published_in_boot: Option<String>,
    /// Set for a raw block volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<Device>,
    /// Set from the first successful NodePublishVolume until the teardown begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub publication: Option<Publication>,
}

/// What it takes to publish a volume for a pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Publication {
    pub pod: PodIdentity,
    pub volume_name: String,
    pub is_inline: bool,
    pub secret: Option<SecretReference>,
    /// Without secrets and tokens, which are fetched for each call and never reach the disk.
    pub request: PublishRequest,
}

/// What a driver is told of a pod.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodIdentity {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub service_account: Option<String>,
}

impl PodIdentity {
    pub fn from_pod(pod: &Pod) -> Self {
        Self {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
            service_account: spec(pod).service_account_name.clone(),
        }
    }

    /// Enough of the pod to request a token for it.
    pub fn to_pod(&self) -> Pod {
        let Self { namespace, name, uid, service_account } = self.clone();
        Pod {
            metadata: ObjectMeta { namespace: Some(namespace), name: Some(name), uid: Some(uid), ..Default::default() },
            spec: Some(PodSpec { service_account_name: service_account, ..PodSpec::default() }),
            status: None,
        }
    }
}

impl Record {
    pub fn unique_name(&self) -> String {
        unique_volume_name(&self.driver_name, &self.volume_handle)
    }
}

/// A volume of a pod that is, or may be, published.
pub struct Mounted {
    pub uid: String,
    pub directory: PathBuf,
    pub record: Record,
}

pub fn read(directory: &Path) -> Result<Option<Record>, CsiError> {
    record_file::read(&directory.join(FILE)).map_err(CsiError::Record)
}

impl Mounted {
    /// Where the driver publishes the volume.
    pub fn target(&self) -> PathBuf {
        self.record.device.as_ref().map_or_else(|| self.directory.join("mount"), |device| device.path.clone())
    }

    pub fn save(&self) -> Result<(), CsiError> {
        record_file::write(&self.directory.join(FILE), &self.record).map_err(CsiError::Record)
    }

    /// Removes the record, after the volume was unmounted.
    pub fn remove(&self) {
        let _ = std::fs::remove_file(self.directory.join(FILE));
        let _ = std::fs::remove_dir(&self.directory);
    }

    /// The staging path, unless another pod on the machine uses it too.
    pub fn unshared_staging_path(&self, directory: &KubeletDir) -> Option<&Path> {
        let is_shared = || {
            all(directory)
                .any(|other| other.directory != self.directory && other.record.staging_path == self.record.staging_path)
        };
        self.record.staging_path.as_deref().filter(|_| !is_shared())
    }
}

/// The volumes of one pod.
pub fn of_pod(directory: &KubeletDir, uid: &str) -> Result<Vec<Mounted>, CsiError> {
    let mounted = |directory: PathBuf| {
        Some(read(&directory).transpose()?.map(|record| Mounted { uid: uid.to_owned(), directory, record }))
    };
    directory.volumes(uid, Kind::Csi).into_iter().filter_map(mounted).collect()
}

/// The volumes of all pods on the machine.
pub fn all(directory: &KubeletDir) -> impl Iterator<Item = Mounted> {
    directory.uids().into_iter().flat_map(|uid| of_pod(directory, &uid).unwrap_or_default())
}

/// Removes a pod's records when its cluster is deleted, and returns the directories that are left to unmount.
pub fn abandon(directory: &KubeletDir, uid: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for mounted in of_pod(directory, uid).unwrap_or_default() {
        match &mounted.record.device {
            Some(device) => {
                let _ = umount2(&device.path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW);
                if let Err(error) = device.remove() {
                    tracing::warn!(path = %device.path.display(), %error, "cannot remove the file of a block volume");
                }
            }
            None => paths.push(mounted.target()),
        }
        paths.extend(mounted.unshared_staging_path(directory).map(Path::to_owned));
        mounted.remove();
    }
    paths
}
