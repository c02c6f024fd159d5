//! `cargo xtask hosts`: the packages on a current Docker, and in QEMU guests.

use crate::dist::{self, Build, Target};
use crate::{build, compat, tools};
use anyhow::ensure;
use std::path::PathBuf;
use std::process::Command;

/// What both guests have.
const PACKAGES: &str = "btrfs-progs,docker.io,docker-cli,kmod,nftables,iproute2,tzdata,busybox-static,dropbear-bin";
/// What the x86-64 guest has beside those and the essential packages.
const X86_PACKAGES: &str = "linux-image-cloud-amd64,systemd-sysv,dbus,udev,apparmor,ufw,nfs-kernel-server,\
    wireguard-tools,containernetworking-plugins,curl,openssl,procps";
/// The arm64 guest's packages are only unpacked, which needs no emulator but leaves out the essential ones.
const ARM64_PACKAGES: &str =
    "linux-image-arm64-16k,base-files,dash,coreutils,diffutils,findutils,grep,gzip,sed,tar,util-linux,mount";

/// Where to test.
#[derive(Clone, Copy, clap::ValueEnum)]
pub enum Host {
    /// Run the network and in-cluster tests from the archive, on Debian unstable's Docker
    Docker,
    /// Install the Debian package in an x86-64 QEMU guest with systemd, cgroup v2, AppArmor and ufw
    Guest,
    /// Upgrade, reboot and power off that guest, and join a host to it over WireGuard
    Lifecycle,
    /// Compare 100 generated pods with the kubelet in that guest, with systemd's cgroup driver
    Kubelet,
    /// Run an arm64 guest with 16 KiB pages as a control plane, and as a worker of an x86-64 cluster
    Arm64,
}

/// Builds the packages and tests them on `host`.
pub fn run(host: Host) -> anyhow::Result<()> {
    ensure!(tools::is_root(), "this command needs root");
    ensure!(cfg!(target_arch = "x86_64"), "this command needs an x86-64 machine");
    let packages = dist::run(Build::Quick(Target::Native))?;
    match host {
        Host::Docker => {
            build::run(Command::new(build::root().join("tests/hosts/docker.sh")).arg(x86_root()?).arg(packages.archive))
        }
        Host::Guest => run_guest("guest.sh", &[x86_root()?, packages.deb]),
        Host::Lifecycle => {
            run_guest("lifecycle.sh", &[x86_root()?, packages.deb, packages.archive, compat::released_package()?])
        }
        Host::Kubelet => run_guest("kubelet.sh", &[x86_root()?, packages.archive, build::cluster_tests()?]),
        Host::Arm64 => {
            let arm64 = dist::run(Build::Quick(Target::ARM64))?;
            run_guest("arm64.sh", &[arm64_root()?, arm64.archive, packages.archive])
        }
    }
}

/// Runs a script of `tests/hosts` in a sandbox.
fn run_guest(script: &str, arguments: &[PathBuf]) -> anyhow::Result<()> {
    tools::ensure(&[&tools::all_tiers(), tools::GUESTS].concat())?;
    let tests = build::root().join("tests");
    let mut sandbox = Command::new(tests.join("sandbox.sh"));
    build::run(sandbox.arg("--current-docker").arg(tests.join("hosts").join(script)).args(arguments))
}

fn x86_root() -> anyhow::Result<PathBuf> {
    unstable_root("unstable", &["--variant=apt", "--include", X86_PACKAGES])
}

fn arm64_root() -> anyhow::Result<PathBuf> {
    unstable_root("unstable-arm64", &["--variant=extract", "--architectures=arm64", "--include", ARM64_PACKAGES])
}

/// A root file system of Debian unstable, created on first use.
fn unstable_root(name: &str, options: &[&str]) -> anyhow::Result<PathBuf> {
    let root = tools::folder().join(name);
    let options = [options, &["--include", PACKAGES]].concat();
    let complete = root.with_extension("complete");
    if !std::fs::read_to_string(&complete).is_ok_and(|recorded| recorded == options.join(" ")) {
        ensure!(!root.exists(), "{} is incomplete or outdated; check it for mounts and remove it", root.display());
        tools::debian_unstable_with(&options, &root)?;
        std::fs::write(complete, options.join(" "))?;
    }
    Ok(root)
}
