//! The file beside each published volume. It is written before the first call, and holds what the teardown needs after a restart.

use super::CsiError;
use crate::mounts::{Kind, KubeletDir};
use crate::record_file;
use kubus_proto::storage::unique_volume_name;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const FILE: &str = "vol_data.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
        self.directory.join("mount")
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

/// Removes a pod's records when its cluster is deleted, and returns the paths that are left to unmount.
pub fn abandon(directory: &KubeletDir, uid: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for mounted in of_pod(directory, uid).unwrap_or_default() {
        paths.push(mounted.target());
        paths.extend(mounted.unshared_staging_path(directory).map(Path::to_owned));
        mounted.remove();
    }
    paths
}
