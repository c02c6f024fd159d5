//! Host paths and privileges that the runtime and the node agent must agree on.

use std::path::{Path, PathBuf};

/// The bit of CAP_SYS_ADMIN.
const SYS_ADMIN: u32 = 21;

/// Whether this process may mount file systems.
pub fn can_mount() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    kubus_os::facts::has_capability(&status, SYS_ADMIN) == Some(true)
}

/// The directory of a pod's files in the node's data directory.
pub fn pod_directory(data_dir: &Path, uid: &str) -> PathBuf {
    data_dir.join("pods").join(uid)
}
