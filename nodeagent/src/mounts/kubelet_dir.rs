//! The pods' directories below the kubelet directory, which all nodes of a machine share.

use super::file_systems::{unmount, unmount_inside};
use crate::directories::{entries, unless_missing};
use kubus_volumes::Volume;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The file in a pod's directory that names its cluster and node.
const OWNER: &str = "kubus-owner";

/// The kubelet's volume plugins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    ConfigMap,
    Secret,
    DownwardApi,
    Projected,
    EmptyDir,
    Nfs,
    Local,
    Csi,
}

impl Kind {
    /// The volumes whose files the agent writes.
    const FILES: [Self; 4] = [Self::ConfigMap, Self::Secret, Self::DownwardApi, Self::Projected];
    /// The other volumes that it mounts itself.
    const STORAGE: [Self; 3] = [Self::EmptyDir, Self::Nfs, Self::Local];

    /// The directory of a volume in a pod's directory.
    pub fn volume(self, pod_dir: &Path, name: &str) -> PathBuf {
        pod_dir.join("volumes").join(self.directory()).join(name)
    }

    fn directory(self) -> &'static str {
        match self {
            Self::ConfigMap => "kubernetes.io~configmap",
            Self::Secret => "kubernetes.io~secret",
            Self::DownwardApi => "kubernetes.io~downward-api",
            Self::Projected => "kubernetes.io~projected",
            Self::EmptyDir => "kubernetes.io~empty-dir",
            Self::Nfs => "kubernetes.io~nfs",
            Self::Local => "kubernetes.io~local-volume",
            Self::Csi => "kubernetes.io~csi",
        }
    }
}

/// One node's view of the kubelet directory.
#[derive(Clone, Debug)]
pub struct KubeletDir {
    root: PathBuf,
    owner: String,
}

impl KubeletDir {
    /// Creates the directories that plugins mount as hostPath volumes.
    pub fn open(root: &Path, cluster: &str, node: &str) -> io::Result<Self> {
        for name in ["pods", "plugins", "plugins_registry", "device-plugins"] {
            fs::DirBuilder::new().recursive(true).mode(0o750).create(root.join(name))?;
        }
        Ok(Self { root: root.canonicalize()?, owner: format!("{cluster}/{node}") })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn pod(&self, uid: &str) -> PathBuf {
        self.root.join("pods").join(uid)
    }

    /// Creates a pod's directory.
    pub fn create_pod(&self, uid: &str) -> io::Result<PathBuf> {
        fs::DirBuilder::new().recursive(true).mode(0o750).create(self.pod(uid))?;
        if !self.owns(uid) {
            fs::write(self.pod(uid).join(OWNER), &self.owner)?;
        }
        Ok(self.pod(uid))
    }

    fn owner_of(&self, uid: &str) -> String {
        fs::read_to_string(self.pod(uid).join(OWNER)).unwrap_or_default()
    }

    /// Whether the pod is this node's.
    pub fn owns(&self, uid: &str) -> bool {
        self.owner_of(uid) == self.owner
    }

    /// The uids of the pods of every node on the machine.
    pub fn uids(&self) -> Vec<String> {
        entries(&self.root.join("pods")).filter_map(|pod| Some(pod.file_name()?.to_str()?.to_owned())).collect()
    }

    /// The directory of a volume.
    pub fn volume(&self, uid: &str, kind: Kind, name: &str) -> PathBuf {
        kind.volume(&self.pod(uid), name)
    }

    /// The directories of a pod's volumes of one kind.
    pub fn volumes(&self, uid: &str, kind: Kind) -> Vec<PathBuf> {
        entries(&self.volume(uid, kind, "")).collect()
    }

    /// The link to the directory of a sized block volume, whose loop device stays while a pod has such a link.
    pub fn device_link(&self, uid: &str, name: &str) -> PathBuf {
        self.pod(uid).join("volumeDevices").join(Kind::Local.directory()).join(name)
    }

    fn release_device(&self, link: &Path) -> io::Result<()> {
        let directory = fs::read_link(link)?;
        let is_shared = || {
            let mut links = self.uids().into_iter().flat_map(|uid| entries(&self.device_link(&uid, "")));
            links.any(|other| other != link && fs::read_link(other).is_ok_and(|target| target == directory))
        };
        Volume::at(&directory).detach(|| {
            let is_shared = is_shared();
            if is_shared {
                // Under the volume's lock, or two pods that end together would each leave the device to the other.
                let _ = fs::remove_file(link);
            }
            is_shared
        })?;
        unless_missing(fs::remove_file(link))
    }

    /// Unmounts a pod's volumes, except those of CSI drivers. Blocks.
    pub fn unmount(&self, uid: &str) -> io::Result<()> {
        entries(&self.device_link(uid, "")).try_for_each(|link| self.release_device(&link))?;
        for kind in Kind::FILES.into_iter().chain(Kind::STORAGE) {
            for volume in self.volumes(uid, kind) {
                unmount(&volume)?;
                // Storage is never removed recursively.
                unless_missing(if Kind::FILES.contains(&kind) {
                    unmount_inside(&volume).and_then(|()| fs::remove_dir_all(&volume))
                } else {
                    fs::remove_dir(&volume)
                })?;
            }
        }
        Ok(())
    }

    /// Removes the directory of a pod whose volumes are gone.
    pub fn forget(&self, uid: &str) {
        let volumes = self.pod(uid).join("volumes");
        entries(&volumes).for_each(|kind| drop(fs::remove_dir(kind)));
        match unless_missing(fs::remove_dir(&volumes)) {
            Ok(()) => drop(fs::remove_dir_all(self.pod(uid))),
            Err(error) => tracing::warn!(directory = %volumes.display(), %error, "cannot remove the pod's directory"),
        }
    }
}

/// Unmounts the volumes of a cluster's pods, or of one node's, without their drivers; the pods' uids. Blocks.
pub fn purge(root: &Path, cluster: &str, node: Option<&str>) -> io::Result<Vec<String>> {
    let directory = KubeletDir { root: root.to_owned(), owner: String::new() };
    let mut uids = directory.uids();
    uids.retain(|uid| {
        directory.owner_of(uid).split_once('/').is_some_and(|(c, n)| c == cluster && node.is_none_or(|node| node == n))
    });
    for uid in &uids {
        directory.unmount(uid)?;
        for mount_point in crate::csi::abandon(&directory, uid) {
            unmount(&mount_point)?;
            unless_missing(fs::remove_dir(&mount_point))?;
            let _ = mount_point.parent().map(fs::remove_dir);
        }
        directory.forget(uid);
    }
    Ok(uids)
}
