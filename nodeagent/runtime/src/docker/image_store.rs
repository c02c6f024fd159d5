//! Finds the directory of images and writable layers. With the containerd image store that is below containerd's root,
//! which Docker does not report.

use super::failure;
use crate::RuntimeError;
use bollard::Docker;
use bollard::models::SystemInfo;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::UnixStream;
use tokio::sync::Mutex;

/// The prefix of a snapshotter's directory, and the driver type that Docker reports for the containerd image store.
const SNAPSHOTTER: &str = "io.containerd.snapshotter.v1";
/// The database that containerd maps into memory, below its root.
const DATABASE: &str = "/io.containerd.metadata.v1.bolt/meta.db";
/// The defaults of a containerd that Docker did not start itself.
const SYSTEM_SOCKET: &str = "/run/containerd/containerd.sock";
const SYSTEM_CONFIG: &str = "/etc/containerd/config.toml";
const SYSTEM_ROOT: &str = "/var/lib/containerd";

/// How long the directories are cached. Docker runs several binaries for each `info`.
const CACHE_TIME: Duration = Duration::from_secs(300);

/// The cached result of [`directories`]. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Directories(Arc<Mutex<(Vec<PathBuf>, Option<Instant>)>>);

impl Directories {
    /// The directories on the image disk. The last is Docker's root directory.
    pub async fn get(&self, docker: &Docker) -> Result<Vec<PathBuf>, RuntimeError> {
        let (known, read_at) = &mut *self.0.lock().await;
        if read_at.is_none_or(|at| at.elapsed() > CACHE_TIME) {
            *known = directories(&docker.info().await.map_err(|error| failure("daemon", error))?).await;
            *read_at = Some(Instant::now());
        }
        Ok(known.clone())
    }
}

/// Directories on the image disk, the most exact first. An agent without root cannot reach all of them.
async fn directories(info: &SystemInfo) -> Vec<PathBuf> {
    let mut found = Vec::new();
    if info.driver_status.iter().flatten().flatten().any(|value| value == SNAPSHOTTER) {
        let socket = info.containerd.as_ref().and_then(|containerd| containerd.address.as_deref());
        if let Some(root) = containerd_root(Path::new(socket.unwrap_or(SYSTEM_SOCKET))).await {
            found.extend([root.join(format!("{SNAPSHOTTER}.{}", info.driver.as_deref().unwrap_or_default())), root]);
        }
    }
    found.extend(info.docker_root_dir.as_ref().map(PathBuf::from));
    found
}

/// Looks at the process behind `socket`, which needs root, or else at the system's configuration.
async fn containerd_root(socket: &Path) -> Option<PathBuf> {
    let of_process = async {
        let process = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?.pid()?;
        mapped_root(&tokio::fs::read_to_string(format!("/proc/{process}/maps")).await.ok()?)
    };
    let of_system = || {
        let config = std::fs::read_to_string(SYSTEM_CONFIG).unwrap_or_default();
        (socket == Path::new(SYSTEM_SOCKET)).then(|| configured_root(&config).into())
    };
    of_process.await.or_else(of_system)
}

fn mapped_root(maps: &str) -> Option<PathBuf> {
    let line = maps.lines().find_map(|line| line.strip_suffix(DATABASE))?;
    Some(line[line.find('/')?..].into())
}

/// The top-level `root` of containerd's configuration.
fn configured_root(config: &str) -> &str {
    let top = config.lines().map(str::trim).take_while(|line| !line.starts_with('['));
    let root = top.filter_map(|line| line.split_once('=')).find(|(key, _)| key.trim() == "root");
    root.and_then(|(_, value)| value.split(['"', '\'']).nth(1)).unwrap_or(SYSTEM_ROOT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_is_read_from_the_memory_map_or_the_configuration() {
        let maps = format!("0-1 r-xp 0 fe:00 7  /usr/bin/containerd\n2-3 r--s 0 fe:01 9   /mnt/big disk{DATABASE}\n");
        assert_eq!((mapped_root(&maps), mapped_root("")), (Some("/mnt/big disk".into()), None));
        assert_eq!(configured_root("version = 2\nroot = '/mnt/c' # moved\n"), "/mnt/c");
        assert_eq!(configured_root("#root = \"/a\"\n[plugins]\n  root = \"/b\"\n"), SYSTEM_ROOT);
    }
}
