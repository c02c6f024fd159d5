//! Where a pod's volumes are. This is decided once, so that neither an upgrade nor a change of the agent's privileges moves
//! them. In every layout, `volumes/NAME` in the pod's data directory is the volume or a link to it.

use std::io;
use std::path::{Path, PathBuf};

/// The symlink that records the layout: to the pod's directory in the kubelet directory, or to `.`.
const RECORD: &str = "layout";

/// The layout of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Layout {
    /// An earlier release started the pod. It is like `Private`, and keeps that release's token modes and subPaths.
    Legacy,
    /// The agent could not mount. Docker holds the memory volumes, and what is mounted later has its name in the pod.
    Private,
    /// The volumes are at the kubelet's paths in this directory. The data of emptyDirs and claims is only mounted there.
    Kubelet(PathBuf),
}

impl Layout {
    pub fn of(pod_dir: &Path) -> Self {
        match std::fs::read_link(pod_dir.join(RECORD)) {
            Ok(directory) if directory.is_absolute() => Self::Kubelet(directory),
            Ok(_) => Self::Private,
            Err(_) => Self::Legacy,
        }
    }

    /// Creates the directory of a new pod and records its layout.
    pub fn choose(pod_dir: &Path, in_kubelet_dir: Option<PathBuf>) -> io::Result<Self> {
        if !pod_dir.try_exists()? {
            std::fs::create_dir_all(pod_dir)?;
            std::os::unix::fs::symlink(in_kubelet_dir.unwrap_or_else(|| ".".into()), pod_dir.join(RECORD))?;
        }
        Ok(Self::of(pod_dir))
    }

    pub fn is_kubelet(&self) -> bool {
        matches!(self, Self::Kubelet(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_keeps_its_first_layout() {
        let root = tempfile::tempdir().expect("a directory");
        let choose = |pod: &str, kubelet: Option<&str>| {
            Layout::choose(&root.path().join(pod), kubelet.map(PathBuf::from)).expect("a layout")
        };
        std::fs::create_dir(root.path().join("old")).expect("created");
        assert_eq!(choose("old", Some("/k")), Layout::Legacy);
        assert_eq!([choose("user", None), choose("user", Some("/k"))], [Layout::Private, Layout::Private]);
        assert!(choose("root", Some("/k")).is_kubelet() && choose("root", None).is_kubelet());
    }
}
