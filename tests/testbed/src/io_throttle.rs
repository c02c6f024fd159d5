//! Simulates a slow disk by limiting a host's write IOPS with cgroups.
//! <https://docs.kernel.org/admin-guide/cgroup-v1/blkio-controller.html>

use crate::cgroup::Cgroup;
use anyhow::Context;
use nix::sys::stat::{major, minor, stat};
use std::fs;
use std::path::Path;

/// The cgroup v1 block I/O hierarchy.
const BLKIO_V1: &str = "/sys/fs/cgroup/blkio";

/// Limits `host` to `per_second` writes on the disk that holds `directory`. `None` removes the limit.
pub(crate) fn set(host: &str, directory: &Path, per_second: Option<u32>) -> anyhow::Result<()> {
    let group = Cgroup::named(host)?;
    let disk = disk_of(directory)?;
    if !Path::new(BLKIO_V1).exists() {
        // Under cgroup v2, the parent must enable the controller.
        _ = fs::write("/sys/fs/cgroup/cgroup.subtree_control", "+io");
        let most = per_second.map_or("max".to_owned(), |count| count.to_string());
        let file = group.directory().join("io.max");
        return fs::write(&file, format!("{disk} wiops={most}")).context("cannot set a cgroup I/O limit");
    }
    let directory = Path::new(BLKIO_V1).join(host);
    fs::create_dir_all(&directory)?;
    for process in group.processes() {
        // The process may have exited.
        _ = fs::write(directory.join("cgroup.procs"), process.to_string());
    }
    let line = format!("{disk} {}", per_second.unwrap_or_default());
    fs::write(directory.join("blkio.throttle.write_iops_device"), line).context("cannot set a cgroup I/O limit")
}

/// The `major:minor` numbers of the whole disk that holds `directory`.
fn disk_of(directory: &Path) -> anyhow::Result<String> {
    let device = stat(directory)?.st_dev;
    let device = format!("{}:{}", major(device), minor(device));
    let place = Path::new("/sys/dev/block").join(&device);
    if place.join("partition").exists() {
        let whole = fs::canonicalize(&place)?.join("../dev");
        return Ok(fs::read_to_string(whole)?.trim().to_owned());
    }
    Ok(device)
}
