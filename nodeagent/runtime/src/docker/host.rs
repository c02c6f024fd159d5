//! Describes the Docker host.

use super::failure;
use crate::{HostFacts, RuntimeError};
use bollard::Docker;
use std::path::Path;

/// Describes the daemon and its host. The storage size is that of the file system of `data_dir`.
pub(super) async fn facts(docker: &Docker, data_dir: &Path) -> Result<HostFacts, RuntimeError> {
    let info = docker.info().await.map_err(|e| failure("daemon", e))?;
    let architecture = match info.architecture.as_deref() {
        Some("x86_64") => "amd64".to_owned(),
        Some("aarch64") => "arm64".to_owned(),
        other => other.unwrap_or_default().to_owned(),
    };
    let version = info.server_version.unwrap_or_default();
    Ok(HostFacts {
        // Without the distribution's suffix.
        runtime_version: format!("docker://{}", version.split('+').next().unwrap_or_default()),
        os_image: info.operating_system.unwrap_or_default(),
        kernel_version: info.kernel_version.unwrap_or_default(),
        architecture,
        cpus: info.ncpu.unwrap_or(1),
        memory_bytes: info.mem_total.unwrap_or(0),
        storage_bytes: storage_bytes(data_dir),
    })
}

/// Podman serves Docker's API, but differs in the parts that pods need.
pub(super) async fn refuse_podman(docker: &Docker) -> Result<(), RuntimeError> {
    let version = docker.version().await.map_err(|e| failure("daemon", e))?;
    if version.components.iter().flatten().any(|component| component.name.starts_with("Podman")) {
        let reason = "the socket belongs to Podman, which is not supported; install Docker Engine";
        return Err(RuntimeError::Unreachable(reason.to_owned()));
    }
    Ok(())
}

/// Size of the file system that holds `path`; 0 if unknown.
fn storage_bytes(path: &Path) -> i64 {
    let Ok(stat) = nix::sys::statvfs::statvfs(path) else { return 0 };
    let bytes = u128::from(stat.blocks()) * u128::from(stat.fragment_size());
    i64::try_from(bytes).unwrap_or(i64::MAX)
}
