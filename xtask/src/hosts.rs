//! `cargo xtask hosts`: the packages on a current Docker and in a cgroup v2 guest.

use crate::{build, dist, tools};
use std::path::PathBuf;
use std::process::Command;

/// What the Debian unstable root file system has beside the essential packages.
const PACKAGES: &str = "docker.io,docker-cli,systemd-sysv,dbus,udev,kmod,apparmor,linux-image-cloud-amd64,nftables,iproute2,ufw,busybox-static,nfs-kernel-server";

/// Where to test.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Host {
    /// Run the network and in-cluster tests from the archive, on Debian unstable's Docker
    Docker,
    /// Install the Debian package in an x86-64 QEMU guest with systemd, cgroup v2, AppArmor and ufw
    Guest,
}

/// Builds the packages and tests them on `host`.
pub fn run(host: Host) -> anyhow::Result<()> {
    anyhow::ensure!(tools::is_root(), "this command needs root");
    let (root, packages) = (unstable_root()?, dist::run()?);
    let (script, package) = match host {
        Host::Docker => ("tests/hosts/docker.sh", packages.archive),
        Host::Guest => {
            tools::ensure(&[&tools::QEMU_SYSTEM])?;
            ("tests/hosts/guest.sh", packages.deb)
        }
    };
    build::run(Command::new(build::root().join(script)).arg(root).arg(package))
}

/// A root file system of Debian unstable, created on first use.
fn unstable_root() -> anyhow::Result<PathBuf> {
    let root = tools::folder().join("unstable");
    let complete = root.with_extension("complete");
    if !complete.exists() {
        anyhow::ensure!(!root.exists(), "{} is incomplete; check it for mounts and remove it", root.display());
        tools::debian_unstable("apt", PACKAGES, &root)?;
        std::fs::write(complete, "")?;
    }
    Ok(root)
}
