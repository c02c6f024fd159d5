//! Installs tools from Debian's packages, conda-forge and crates.io.

use super::{folder, in_path, is_root};
use crate::build;
use anyhow::Context;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Installs packages of the system, separated by spaces. `a|b` stands for `a` where the system has it, and else for `b`.
pub fn apt(packages: &str) -> anyhow::Result<()> {
    update_package_lists()?;
    let names = packages.split(' ').map(|package| match package.split_once('|') {
        Some((preferred, _)) if has_candidate(preferred) => preferred,
        Some((_, fallback)) => fallback,
        None => package,
    });
    // Chromium alone recommends a hundred packages, with printer tools and network services among them.
    build::run(apt_get()?.args(["install", "--yes", "--no-install-recommends"]).args(names))
}

/// Whether apt knows a version of the package that it could install.
fn has_candidate(package: &str) -> bool {
    let policy = Command::new("apt-cache").args(["policy", package]).env("LC_ALL", "C").output();
    let policy = policy.map(|policy| String::from_utf8_lossy(&policy.stdout).into_owned()).unwrap_or_default();
    policy.lines().filter_map(|line| line.trim().strip_prefix("Candidate: ")).any(|version| version != "(none)")
}

fn update_package_lists() -> anyhow::Result<()> {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    if IS_DONE.swap(true, Ordering::Relaxed) { Ok(()) } else { build::run(apt_get()?.arg("update")) }
}

fn apt_get() -> anyhow::Result<Command> {
    in_path("apt-get").context("there is no apt-get; install it with your system's package manager")?;
    let mut command = Command::new(if is_root() { "env" } else { "sudo" });
    // sudo would drop the variable if it were only inherited.
    command.args((!is_root()).then_some("env")).args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "--quiet"]);
    Ok(command)
}

/// Copies one binary of a package into the tools directory. It must need no library that a minimal system lacks.
pub fn apt_binary(package: &str, path: &str) -> anyhow::Result<()> {
    update_package_lists()?;
    std::fs::create_dir_all(folder())?;
    let script = r#"set -e; work=$(mktemp -d); trap 'rm -rf "$work"' EXIT; cd "$work"
        apt-get download "$1"; dpkg -x ./*.deb .; mv "$2" "$3""#;
    build::run(Command::new("sh").args(["-c", script, "sh", package, path]).arg(folder()))
}

/// Unpacks Debian's Alertmanager, whose installation would start a service.
pub fn alertmanager() -> anyhow::Result<()> {
    let package = folder().join("alertmanager-package");
    if !package.exists() {
        apt_binary("prometheus-alertmanager", "usr")?;
        std::fs::rename(folder().join("usr"), package)?;
    }
    std::fs::copy(build::root().join("xtask/src/tools/alertmanager.sh"), folder().join("prometheus-alertmanager"))?;
    Ok(())
}

/// Creates a root file system of Debian unstable with a `variant` of mmdebstrap and `packages`, separated by commas.
fn debian_unstable(variant: &str, packages: &str, root: &Path) -> anyhow::Result<()> {
    debian_unstable_with(&["--variant", variant, "--include", packages], root)
}

/// The same with any options of mmdebstrap.
pub fn debian_unstable_with(options: &[&str], root: &Path) -> anyhow::Result<()> {
    run_mmdebstrap(Command::new("unshare").args(["--mount", "mmdebstrap"]).args(options), "unstable", root)
}

/// Unpacks a package of a Debian release into `root`, with its dependencies. It needs no privileges.
pub fn unpack_debian(suite: &str, architecture: &str, package: &str, root: &Path) -> anyhow::Result<()> {
    let mut command = Command::new("mmdebstrap");
    command.args(["--mode=chrootless", "--variant=extract", "--architectures", architecture, "--include", package]);
    run_mmdebstrap(&mut command, suite, root)
}

fn run_mmdebstrap(command: &mut Command, suite: &str, root: &Path) -> anyhow::Result<()> {
    super::ensure(&[&super::MMDEBSTRAP])?;
    std::fs::create_dir_all(folder())?;
    // A system that uses a snapshot mirror has this option, and the new root needs it too.
    let inherited = kubus_testbed::command::run("apt-config dump Acquire::Check-Valid-Until")?;
    build::run(command.arg(suite).args(inherited.lines().map(|option| format!("--aptopt={option}"))).arg(root))
}

/// Installs one binary of a package of Debian unstable as `BINARY-current`.
pub fn current_binary(package: &str, binary: &str) -> anyhow::Result<()> {
    let root = folder().join(format!("{binary}-packages"));
    _ = std::fs::remove_dir_all(&root);
    debian_unstable("extract", package, &root)?;
    std::fs::rename(root.join("usr/bin").join(binary), folder().join(format!("{binary}-current")))?;
    Ok(std::fs::remove_dir_all(root)?)
}

/// The daemon's own binaries also run on Debian 12. Its runc does not, so the system's is used.
pub fn current_docker() -> anyhow::Result<()> {
    let root = folder().join("docker-packages");
    _ = std::fs::remove_dir_all(&root);
    debian_unstable("extract", "docker.io", &root)?;
    let binaries = root.join("selected");
    std::fs::create_dir(&binaries)?;
    for (directory, name) in
        [("sbin", "dockerd"), ("sbin", "docker-proxy"), ("bin", "containerd"), ("bin", "containerd-shim-runc-v2")]
    {
        let binary = root.join("usr").join(directory).join(name);
        std::fs::rename(binary, binaries.join(name)).with_context(|| format!("the packages have no {name}"))?;
    }
    build::run(Command::new(binaries.join("dockerd")).arg("--version"))?;
    std::fs::rename(binaries, folder().join("current-docker"))?;
    Ok(std::fs::remove_dir_all(root)?)
}

/// Debian 12's Pebble has no renewal information, and its Knot would start a service.
pub fn acme_servers() -> anyhow::Result<()> {
    with_own_libraries("acme-packages", "knot,pebble", &["knotc", "knotd", "pebble"], "")
}

/// Under Debian 12's QEMU 7.2, a kernel with two CPUs sometimes crashes while it patches its own code.
pub fn qemu() -> anyhow::Result<()> {
    let binaries = ["qemu-system-aarch64", "qemu-system-x86_64"];
    let firmware = r#"-L "$usr/share/qemu" -L "$usr/share/seabios""#;
    with_own_libraries("qemu-packages", "qemu-system-arm,qemu-system-x86", &binaries, firmware)
}

/// Unpacks packages of Debian unstable into `directory`, and writes a launcher for each of their `binaries`.
pub fn with_own_libraries(directory: &str, packages: &str, binaries: &[&str], arguments: &str) -> anyhow::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let script = format!(
        r#"#!/bin/sh
usr=${{0%/*}}/{directory}/usr
libraries=$(echo "$usr"/lib/*-linux-gnu)
exec "$libraries"/ld-linux*.so.? --library-path "$libraries" "$usr"/*bin/"${{0##*/}}" {arguments} "$@"
"#
    );
    let root = folder().join(directory);
    _ = std::fs::remove_dir_all(&root);
    debian_unstable("extract", packages, &root)?;
    for launcher in binaries.iter().map(|name| folder().join(name)) {
        std::fs::write(&launcher, &script)?;
        std::fs::set_permissions(&launcher, PermissionsExt::from_mode(0o755))?;
    }
    Ok(())
}

/// Installs conda-forge packages, separated by spaces, and links their `binaries` into the tools directory.
pub fn conda(packages: &str, binaries: &[&str]) -> anyhow::Result<()> {
    let environment = environment_of(binaries[0]);
    let mut command = Command::new(in_path("micromamba").context("micromamba is missing")?);
    command.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge", "--prefix"]);
    build::run(command.arg(&environment).args(packages.split(' ')))?;
    binaries.iter().try_for_each(|binary| link(&environment, binary))
}

/// Installs a PyPI package into the conda environment of the binary `beside`, and links its `binary`.
pub fn pip(requirement: &str, binary: &str, beside: &str) -> anyhow::Result<()> {
    let environment = environment_of(beside);
    build::run(Command::new(environment.join("bin/python")).args(["-m", "pip", "install", "--quiet", requirement]))?;
    link(&environment, binary)
}

fn environment_of(binary: &str) -> PathBuf {
    folder().join(format!("{binary}-environment"))
}

fn link(environment: &Path, binary: &str) -> anyhow::Result<()> {
    let link = folder().join(binary);
    std::os::unix::fs::symlink(environment.join("bin").join(binary), &link)
        .with_context(|| format!("cannot link {}", link.display()))
}

/// Prefers conda-forge's binary, because compiling nextest takes minutes.
pub fn nextest() -> anyhow::Result<()> {
    if in_path("micromamba").is_some() && conda("cargo-nextest", &["cargo-nextest"]).is_ok() {
        return Ok(());
    }
    let name = "cargo-nextest";
    let mut command = Command::new(build::cargo_binary());
    command.args(["install", "--locked", "--no-track", name, "--root"]).arg(folder());
    // Optimizing it would take longer than all its runs.
    build::run(command.env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0").env("CARGO_PROFILE_RELEASE_LTO", "off"))?;
    Ok(std::fs::rename(folder().join("bin").join(name), folder().join(name))?)
}

/// The package `busybox` has the same path, but its binary needs libraries that the test images lack.
pub fn has_static_busybox() -> bool {
    let libraries = Command::new("ldd").arg("/bin/busybox").output();
    std::path::Path::new("/bin/busybox").exists() && libraries.is_ok_and(|output| !output.status.success())
}
