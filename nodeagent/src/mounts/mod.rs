//! Mounts on the host, in the kubelet's directory layout, which CSI drivers expect. They are kept out of the node's data
//! directory, so that a recursive removal of that can never reach into shared storage.

mod file_systems;
mod kubelet_dir;
mod table;

pub use file_systems::{bind, is_same_file, nfs, share, tmpfs, unmount_inside};
pub use kubelet_dir::{Kind, KubeletDir, purge};

use std::path::Path;
use tokio::net::UnixStream;

/// Checks that the Docker daemon sees what this process mounts below `root`. Otherwise containers would get empty directories.
pub async fn check_visible(root: &Path, socket: Option<&Path>) -> std::io::Result<()> {
    let socket = socket.map(Path::to_owned).or_else(kubus_os::facts::docker_socket);
    let daemon = UnixStream::connect(socket.ok_or_else(|| std::io::Error::other("Docker is on another host"))?)
        .await?
        .peer_cred()?
        .pid();
    let probe = root.join(format!("probe-{}", uuid::Uuid::new_v4()));
    let seen = tmpfs(&probe, None, None).and_then(|()| {
        std::fs::write(probe.join("marker"), "")?;
        std::fs::metadata(format!("/proc/{}/root{}/marker", daemon.unwrap_or_default(), probe.display()))
    });
    file_systems::unmount(&probe).and_then(|()| std::fs::remove_dir(&probe))?;
    seen.map(drop).map_err(|error| std::io::Error::other(format!("Docker does not see this process's mounts: {error}")))
}
