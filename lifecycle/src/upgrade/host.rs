//! One host's part of an upgrade: unpacks a release, and starts its `host.sh upgrade`.

use super::release::{self, Release};
use crate::spec::ClusterSpec;
use crate::{Home, home, pipe, process};
use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The directory in the home.
pub const DIRECTORY: &str = "upgrade";
const ARCHIVE_LIMIT_BYTES: u64 = 1 << 30;
const LOG_TAIL_LINES: usize = 5;
/// It runs detached, because it restarts the supervisor. The lock is its standard input.
const INSTALL: &str = "sh release/host.sh upgrade </dev/null >log 2>&1; echo $? >code.new; mv code.new code";

/// What a host reports about upgrades.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Why it does not take part, if it does not.
    pub opt_out: Option<String>,
    pub installed: Release,
    /// The checksum of the archive that is unpacked, and its release.
    pub staged: Option<(String, Release)>,
    pub is_installing: bool,
    /// How the installation of that archive ended.
    pub result: Option<Result<(), String>>,
}

impl State {
    /// Whether the host runs the release of the archive with this checksum.
    pub fn has(&self, sha256: &str) -> bool {
        let is_staged = self.staged.as_ref().is_some_and(|(own, release)| own == sha256 && *release == self.installed);
        is_staged && self.result == Some(Ok(())) && !self.is_installing
    }
}

fn path(home: &Home, name: &str) -> PathBuf {
    home.root().join(DIRECTORY).join(name)
}

fn programs() -> anyhow::Result<PathBuf> {
    Ok(std::env::current_exe()?.parent().context("the binary has no directory")?.to_owned())
}

fn opt_out(spec: &ClusterSpec) -> anyhow::Result<Option<String>> {
    let programs = programs()?;
    Ok(if !spec.settings.remote_upgrade {
        Some("it has --remote-upgrade=false".to_owned())
    } else if programs.as_os_str() == "/usr/bin" {
        Some("its binaries belong to a package".to_owned())
    } else {
        nix::unistd::access(&programs, nix::unistd::AccessFlags::W_OK)
            .err()
            .map(|_| format!("it cannot write to {}", programs.display()))
    })
}

pub fn state(spec: &ClusterSpec, home: &Home) -> anyhow::Result<State> {
    let read = |name: &str| std::fs::read_to_string(path(home, name)).ok();
    // Before the result, which is written while the lock is held.
    let is_installing = path(home, "lock").exists() && process::try_lock(&path(home, "lock")).is_none();
    let failure = || {
        let log = read("log").unwrap_or_default();
        let tail: Vec<&str> = log.lines().rev().take(LOG_TAIL_LINES).collect();
        format!("{}; see {}", tail.into_iter().rev().collect::<Vec<_>>().join("\n"), path(home, "log").display())
    };
    Ok(State {
        opt_out: opt_out(spec)?,
        installed: Release::of(&programs()?.join("kubus"))?,
        staged: read("staged").and_then(|text| serde_json::from_str(&text).ok()),
        is_installing,
        result: read("code").map(|code| if code.trim() == "0" { Ok(()) } else { Err(failure()) }),
    })
}

fn lock(spec: &ClusterSpec, home: &Home) -> anyhow::Result<std::fs::File> {
    if let Some(reason) = opt_out(spec)? {
        bail!("this host takes no upgrades: {reason}");
    }
    std::fs::create_dir_all(path(home, ""))?;
    // Unlike `Flock`, this lock lasts until the last process has closed the file.
    let file = std::fs::File::create(path(home, "lock"))?;
    file.try_lock().ok().context("another upgrade is running on this host")?;
    Ok(file)
}

/// Verifies and unpacks an archive, and checks that its binary runs here.
pub fn stage(spec: &ClusterSpec, home: &Home, sha256: &str, input: &mut dyn Read) -> anyhow::Result<Release> {
    let _lock = lock(spec, home)?;
    ["staged", "code", "release"].iter().try_for_each(|name| home::remove(&path(home, name)))?;
    let mut archive = tempfile::tempfile_in(path(home, ""))?;
    let bytes = io::copy(&mut input.take(ARCHIVE_LIMIT_BYTES + 1), &mut archive).context("cannot store the archive")?;
    ensure!(bytes <= ARCHIVE_LIMIT_BYTES, "the archive is larger than {} GiB", ARCHIVE_LIMIT_BYTES >> 30);
    archive.rewind()?;
    ensure!(release::sha256(&mut archive)? == sha256, "the archive changed on its way to this host");
    archive.rewind()?;
    std::fs::create_dir(path(home, "release"))?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--strip-components=1", "--no-same-owner"]).current_dir(path(home, "release"));
    pipe::feed(tar, &mut archive)?;
    let is_release = ["release/kubus", "release/host.sh"].iter().all(|name| path(home, name).is_file());
    ensure!(is_release, "this is not a release archive: it lacks kubus or host.sh");
    let release = Release::of(&path(home, "release/kubus"))
        .context("the archive is for another architecture or a newer glibc, or is of release 0.2.0 or earlier")?;
    home::write_private(&path(home, "staged"), &serde_json::to_vec(&(sha256, &release))?)?;
    Ok(release)
}

/// Starts the installation of the staged archive. [`state`] reports its result.
pub fn install(spec: &ClusterSpec, home: &Home, sha256: &str) -> anyhow::Result<()> {
    let staged = state(spec, home)?.staged;
    ensure!(staged.is_some_and(|(own, _)| own == sha256), "another archive was sent to this host meanwhile");
    let lock = lock(spec, home)?;
    home::remove(&path(home, "code"))?;
    let mut shell = Command::new("sh");
    shell.args(["-c", INSTALL]).current_dir(path(home, "")).process_group(0);
    shell.env("KUBUS_HOME", home.root()).env("KUBUS_PROGRAMS", programs()?);
    // A host that systemd does not run must not get a unit.
    let is_service = std::env::var_os("INVOCATION_ID").is_some() && crate::supervise::is_running(home);
    shell.envs((!is_service).then_some(("KUBUS_SYSTEMD", "no")));
    Ok(shell.stdin(lock).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)?)
}
