//! The tools that Kubus and its tests need: finds them, and installs the missing ones.

mod catalog;
mod install;
mod nats;

pub use catalog::*;
pub use install::{apt, debian_unstable_with, unpack_debian};

use anyhow::{Context, bail, ensure};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::Command;

const DOCKER_SOCKET: &str = "/var/run/docker.sock";
/// Debian leaves these out of the `PATH` of other users than root.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/sbin"];

/// A tool, and how to find and install it.
pub struct Tool {
    name: &'static str,
    why: &'static str,
    probe: Probe,
    source: Source,
}

enum Probe {
    InPath(&'static [&'static str]),
    /// A file in [`folder`].
    Installed(&'static str),
    Check(fn() -> bool),
}

enum Source {
    /// Packages of the system, as [`apt`] takes them.
    Apt(&'static str),
    /// A package of the system, and the path of the one binary that is unpacked from it.
    Unpacked(&'static str, &'static str),
    /// Packages, and the binaries to link.
    Conda(&'static str, &'static [&'static str]),
    /// Installs from Debian unstable into [`folder`].
    Unstable(fn() -> anyhow::Result<()>),
    /// Installs into [`folder`].
    Other(fn() -> anyhow::Result<()>),
}

impl Tool {
    fn is_present(&self) -> bool {
        match self.probe {
            Probe::InPath(binaries) => binaries.iter().all(|binary| in_path(binary).is_some()),
            Probe::Installed(file) => folder().join(file).exists(),
            Probe::Check(check) => check(),
        }
    }

    fn system_packages(&self) -> Option<&'static str> {
        if let Source::Apt(packages) = self.source { Some(packages) } else { None }
    }

    fn install(&self) -> anyhow::Result<()> {
        match self.source {
            Source::Apt(packages) => apt(packages),
            Source::Unpacked(package, path) => install::apt_binary(package, path),
            Source::Conda(packages, binaries) => install::conda(packages, binaries),
            Source::Unstable(install) | Source::Other(install) => install(),
        }
    }
}

/// Installs the missing ones of `tools`. If a package manager is missing, it fails before it installs any.
pub fn ensure(tools: &[&Tool]) -> anyhow::Result<()> {
    install_all(&missing(tools)?)
}

/// Prints the missing ones of `tools`, and fails if their package manager is missing too.
pub fn missing<'a>(tools: &[&'a Tool]) -> anyhow::Result<Vec<&'a Tool>> {
    let mut missing: Vec<&Tool> = Vec::new();
    for tool in tools {
        let is_listed = missing.iter().any(|listed| listed.name == tool.name && listed.why == tool.why);
        if !is_listed && !tool.is_present() {
            missing.push(tool);
        }
    }
    eprint!("{}", list(&missing));
    check_installers(&missing, |installer| in_path(installer).is_some())?;
    Ok(missing)
}

/// What will be installed, and where.
fn list(missing: &[&Tool]) -> String {
    let section = |destination: &str, is_system: bool| {
        let tools = missing.iter().filter(|tool| tool.system_packages().is_some() == is_system);
        let lines: String = tools.map(|tool| format!("  {}: {}\n", tool.name, tool.why)).collect();
        if lines.is_empty() { lines } else { format!("To be installed {destination}:\n{lines}") }
    };
    let system = section("with apt, with their dependencies but without recommended packages", true);
    let local = section(&format!("in {}", folder().display()), false);
    [system, local].concat()
}

/// Installs what [`missing`] returned. Another xtask may be installing the same tools.
pub fn install_all(missing: &[&Tool]) -> anyhow::Result<()> {
    // These come first, because other installers need Python.
    let packages: Vec<&str> = missing.iter().filter_map(|tool| tool.system_packages()).collect();
    if !packages.is_empty() {
        let _lock = super::build::lock("apt")?;
        apt(&packages.join(" ")).context("cannot install the system's packages")?;
    }
    for tool in missing {
        // An installer may call this function for a system package, so those must not need this lock.
        if tool.system_packages().is_none() {
            let _lock = super::build::lock("tools")?;
            if !tool.is_present() {
                eprintln!("Installing {}", tool.name);
                tool.install().with_context(|| format!("cannot install {}", tool.name))?;
            }
        }
        ensure!(tool.is_present(), "{} is still missing after its installation", tool.name);
    }
    Ok(())
}

fn check_installers(missing: &[&Tool], has: impl Fn(&str) -> bool) -> anyhow::Result<()> {
    let names = |is_from: fn(&Source) -> bool| {
        missing.iter().filter(|tool| is_from(&tool.source)).map(|tool| tool.name).collect::<Vec<_>>().join(", ")
    };
    let conda = names(|source| matches!(source, Source::Conda(..)));
    ensure!(
        conda.is_empty() || has("micromamba"),
        "micromamba is missing; it installs {conda}. Put it into PATH (see https://mamba.readthedocs.io) and run this \
         again. The short tier, `cargo xtask test`, does not need it"
    );
    let debian = names(|source| matches!(source, Source::Apt(_) | Source::Unpacked(..) | Source::Unstable(_)));
    ensure!(
        debian.is_empty() || has("apt-get"),
        "install the equivalents of these Debian packages and run this again: {debian}"
    );
    Ok(())
}

/// Installs Docker if there is none, and fails if this user cannot reach its daemon.
pub fn ensure_docker_daemon() -> anyhow::Result<()> {
    if std::env::var_os("DOCKER_HOST").is_some() {
        return Ok(());
    }
    if !std::path::Path::new(DOCKER_SOCKET).exists() {
        ensure(&[&DOCKER])?;
    }
    match std::os::unix::net::UnixStream::connect(DOCKER_SOCKET) {
        Ok(_) => Ok(()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            bail!("no access to {DOCKER_SOCKET}; run this as root, join the group docker, or pass --runtime sim")
        }
        Err(_) => bail!("the Docker daemon is not running; start it with: sudo service docker start"),
    }
}

/// Where tools go that do not come from the system's packages.
pub fn folder() -> PathBuf {
    super::build::target().join("tools")
}

/// The `PATH` of every command that xtask runs.
pub fn search_path() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::iter::once(folder()).chain(std::env::split_paths(&path)).chain(SYSTEM_DIRECTORIES.map(PathBuf::from)).collect()
}

/// Finds a binary in [`search_path`].
pub fn in_path(name: &str) -> Option<PathBuf> {
    search_path().into_iter().map(|directory| directory.join(name)).find(|file| file.is_file())
}

/// Whether this process runs as root.
pub fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout.starts_with(b"0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_names_each_tool_under_its_destination() {
        let expected = format!(
            "To be installed with apt, with their dependencies but without recommended packages:\n  \
             tzdata: the time zones of CronJobs\nTo be installed in {}:\n  cargo-nextest: runs the tests\n",
            folder().display()
        );
        assert_eq!(list(&[&NEXTEST, &TIME_ZONES]), expected);
        assert_eq!(list(&[]), "");
    }

    #[test]
    fn short_tier_needs_no_conda_debian_unstable_browser_or_firewall() {
        for tool in [SANDBOX, NODE_TESTS, CLUSTER_TESTS, SANDBOXED_TESTS].concat() {
            assert!(!matches!(tool.source, Source::Conda(..) | Source::Unstable(_)), "{}", tool.name);
            assert!(!tool.name.contains("chromium") && !tool.name.contains("ufw"), "{}", tool.name);
        }
    }

    #[test]
    fn a_missing_package_manager_is_reported_with_what_needs_it() {
        let without = |absent: &str, missing: &[&Tool]| {
            check_installers(missing, |installer| installer != absent).err().map(|error| error.to_string())
        };
        let error = without("micromamba", CHECKS).expect("an error");
        assert!(error.starts_with("micromamba is missing") && error.contains("cargo-deny"), "{error}");
        assert!(without("apt-get", CHECKS).expect("an error").ends_with(": shellcheck"));
        assert_eq!(without("micromamba", &[&NATS_SERVER, &NEXTEST, &DOCKER]), None);
    }
}
