//! The files of a raw block volume. They are where the kubelet has them, because drivers and backup tools look there.

use crate::directories::unless_missing;
use crate::mounts::KubeletDir;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::{fs, io};

const DIRECTORY: &str = "plugins/kubernetes.io/csi/volumeDevices";

/// Where the PersistentVolume `volume` is staged.
pub fn staging_path(directory: &KubeletDir, volume: &str) -> PathBuf {
    directory.root().join(DIRECTORY).join("staging").join(volume)
}

/// A pod's device file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// The file that the driver creates.
    pub path: PathBuf,
    /// The link to it in the pod's directory.
    link: PathBuf,
}

impl Device {
    pub fn new(directory: &KubeletDir, volume: &str, pod_uid: &str) -> Self {
        Self {
            path: directory.root().join(DIRECTORY).join("publish").join(volume).join(pod_uid),
            link: directory.pod(pod_uid).join("volumeDevices/kubernetes.io~csi").join(volume),
        }
    }

    /// Creates the link, and the directory that the driver expects.
    pub fn prepare(&self) -> io::Result<()> {
        for parent in [&self.path, &self.link].into_iter().filter_map(|path| path.parent()) {
            fs::create_dir_all(parent)?;
        }
        if self.link.is_symlink() { Ok(()) } else { std::os::unix::fs::symlink(&self.path, &self.link) }
    }

    /// Removes what is left after the driver has unpublished it. A file that is still a mount point is an error.
    pub fn remove(&self) -> io::Result<()> {
        // A device file and a mount point have no length. Anything else may be a user's data.
        if fs::symlink_metadata(&self.path).is_ok_and(|file| file.is_file() && file.len() > 0) {
            return Err(io::Error::other("it is a regular file with data"));
        }
        unless_missing(fs::remove_file(&self.path))?;
        unless_missing(fs::remove_file(&self.link))?;
        // This fails while other pods have the volume.
        let _ = self.path.parent().map(fs::remove_dir);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_device_spares_data_and_other_pods() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = KubeletDir::open(root.path(), "cluster", "node").expect("a kubelet directory");
        let devices = ["a", "b"].map(|uid| Device::new(&directory, "disk", uid));
        for (device, content) in devices.iter().zip(["", "data"]) {
            device.prepare().and_then(|()| device.prepare()).expect("it can be repeated");
            fs::write(&device.path, content).expect("a file");
        }
        let [empty, written] = &devices;
        empty.remove().and_then(|()| empty.remove()).expect("it can be repeated");
        assert!(!empty.path.exists() && !empty.link.is_symlink());
        assert!(written.remove().is_err());
        assert_eq!(fs::read_to_string(&written.link).expect("the file"), "data");
    }
}
