//! One host's part of an upgrade: unpacks a release, and starts its `host.sh upgrade` under the guard of this
//! release's script, which takes a failed upgrade back.

use super::release::{self, Release};
use crate::config::spec::ClusterSpec;
use crate::{Home, file_lock, home, pipe};
use anyhow::{Context, bail, ensure};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// The directory in the home.
pub const DIRECTORY: &str = "upgrade";
const ARCHIVE_LIMIT_BYTES: u64 = 1 << 30;
const LOG_TAIL_LINES: usize = 10;
/// The script of the running release, which is known to work. Its comments describe the files below.
const SCRIPT: &str = include_str!("../../../deploy/vm/host.sh");
const GUARD: &str = "guard.sh";
const GUARD_LOCK: &str = "switch.lock";
const FALLBACK: &str = "fallback";
const STARTED: &str = "fallback/.started";
/// It runs detached, because it restarts the supervisor. The lock is its standard input.
const INSTALL: &str = r#"sh guard.sh guard "$PWD/release" </dev/null >>log 2>&1; echo $? >code.new; mv code.new code"#;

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
    let is_locked = |name: &&str| path(home, name).exists() && file_lock::try_lock(&path(home, name)).is_none();
    let is_installing = ["lock", GUARD_LOCK].iter().any(is_locked);
    let failure = || {
        let log = read("log").unwrap_or_default();
        let tail: Vec<&str> = log.lines().rev().take(LOG_TAIL_LINES).collect();
        format!("{}\nIts log is {}", tail.into_iter().rev().collect::<Vec<_>>().join("\n"), path(home, "log").display())
    };
    Ok(State {
        opt_out: opt_out(spec)?,
        installed: Release::of(&programs()?.join("kubus"))?,
        staged: read("staged").and_then(|text| serde_json::from_str(&text).ok()),
        is_installing,
        result: read("code").map(|code| if code.trim() == "0" { Ok(()) } else { Err(failure()) }),
    })
}

fn create_directory(spec: &ClusterSpec, home: &Home) -> anyhow::Result<()> {
    if let Some(reason) = opt_out(spec)? {
        bail!("this host takes no upgrades: {reason}");
    }
    Ok(std::fs::create_dir_all(path(home, ""))?)
}

/// Takes the lock of the staged archive, and writes the guard.
fn lock(spec: &ClusterSpec, home: &Home) -> anyhow::Result<std::fs::File> {
    create_directory(spec, home)?;
    // Unlike `Flock`, this lock lasts until the last process has closed the file.
    let file = std::fs::File::create(path(home, "lock"))?;
    file.try_lock().ok().context("another upgrade is running on this host")?;
    home::write_private(&path(home, GUARD), SCRIPT.as_bytes())?;
    Ok(file)
}

/// Verifies and unpacks an archive, and checks that each of its binaries runs here.
pub fn stage(spec: &ClusterSpec, home: &Home, sha256: &str, input: &mut dyn Read) -> anyhow::Result<Release> {
    create_directory(spec, home)?;
    let mut archive = tempfile::tempfile_in(path(home, ""))?;
    let bytes = io::copy(&mut input.take(ARCHIVE_LIMIT_BYTES + 1), &mut archive).context("cannot store the archive")?;
    ensure!(bytes <= ARCHIVE_LIMIT_BYTES, "the archive is larger than {} GiB", ARCHIVE_LIMIT_BYTES >> 30);
    archive.rewind()?;
    ensure!(release::sha256(&mut archive)? == sha256, "the archive changed on its way to this host");
    archive.rewind()?;
    // Only now, so that a transfer whose sender is gone does not block the next one.
    let _lock = lock(spec, home)?;
    ["staged", "code", "release"].iter().try_for_each(|name| home::remove(&path(home, name)))?;
    // What was unpacked may have filled the disk.
    unpack(home, sha256, archive).inspect_err(|_| _ = home::remove(&path(home, "release")))
}

fn unpack(home: &Home, sha256: &str, mut archive: std::fs::File) -> anyhow::Result<Release> {
    std::fs::create_dir(path(home, "release"))?;
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--gzip", "--strip-components=1", "--no-same-owner"]).current_dir(path(home, "release"));
    pipe::feed(tar, &mut archive)?;
    let is_release = ["release/kubus", "release/host.sh"].iter().all(|name| path(home, name).is_file());
    ensure!(is_release, "this is not a release archive: it lacks kubus or host.sh");
    let release = Release::of(&path(home, "release/kubus"))
        .context("the archive is damaged, or is for another architecture or a newer glibc")?;
    let mut trial = shell(home)?;
    trial.args([GUARD, "try", "release"]);
    pipe::drain(trial, &mut io::sink(), &[0]).context("the archive is damaged")?;
    // The record must not outlast a power failure that the files do not.
    nix::unistd::syncfs(std::fs::File::open(path(home, "release"))?)?;
    home::write_private(&path(home, "staged"), &serde_json::to_vec(&(sha256, &release))?)?;
    Ok(release)
}

/// Starts the installation of the staged archive. [`state`] reports its result.
pub fn install(spec: &ClusterSpec, home: &Home, sha256: &str) -> anyhow::Result<()> {
    let staged = state(spec, home)?.staged;
    ensure!(staged.is_some_and(|(own, _)| own == sha256), "another archive was sent to this host meanwhile");
    let lock = lock(spec, home)?;
    ["code", "log"].iter().try_for_each(|name| home::remove(&path(home, name)))?;
    Ok(shell(home)?.args(["-c", INSTALL]).stdin(lock).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(drop)?)
}

/// For a supervisor that starts during an unconfirmed upgrade, whose guard may be gone. The process that this starts
/// waits for the guard, and takes the upgrade back if that has not ended it.
pub fn watch(home: &Home) -> anyhow::Result<()> {
    if path(home, STARTED).exists() {
        let log = std::fs::File::options().create(true).append(true).open(path(home, "log"))?;
        shell(home)?.args([GUARD, "watch"]).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
    }
    Ok(())
}

/// Whether the installed binaries have yet to show that they work.
pub fn is_unconfirmed(home: &Home) -> bool {
    path(home, FALLBACK).exists()
}

/// Confirms a package whose processes came up without a guard, so that no later failure returns to the one before it.
pub fn confirm_package(home: &Home) -> anyhow::Result<()> {
    if let Some(_lock) = file_lock::try_lock(&path(home, GUARD_LOCK))
        && is_unconfirmed(home)
        && !path(home, STARTED).exists()
    {
        home::remove(&path(home, "previous"))?;
        std::fs::rename(path(home, FALLBACK), path(home, "previous"))?;
    }
    Ok(())
}

/// A shell in the directory, with the variables that `host.sh` needs.
fn shell(home: &Home) -> anyhow::Result<Command> {
    let mut shell = Command::new("sh");
    shell.current_dir(path(home, "")).process_group(0);
    shell.env("KUBUS_HOME", home.root()).env("KUBUS_PROGRAMS", programs()?);
    Ok(shell)
}
