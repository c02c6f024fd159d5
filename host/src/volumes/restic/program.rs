//! Runs the `restic` program on a repository that the caller serves.

use super::confinement;
use super::listener::{self, Request, Response};
use crate::{Home, pipe};
use anyhow::{Context, anyhow};
use kubus_os::facts::find_tool;
use kubus_os::subprocess::{self, Group};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(48 * 60 * 60);
/// restic's exit codes for errors in the data, for a missing `config` and for a missing key. Before 0.17, each is 1.
pub const DAMAGE_CODES: [i32; 3] = [1, 10, 12];
/// The listener holds a pack in memory for each.
const CONNECTIONS: &str = "--option=rest.connections=2";
/// Makes restic collect its garbage sooner. Hosts run their pods beside it.
const GARBAGE_PERCENT: &str = "20";
/// Its name in the packages. The upgrade of every release installs an archive's `kubus-*` files, and this name hides no
/// restic of the operator's.
const BUNDLED: &str = "kubus-restic";

/// Finds the restic beside this binary, or else the system's.
pub fn find() -> anyhow::Result<PathBuf> {
    let bundled = std::env::current_exe().ok().map(|own| own.with_file_name(BUNDLED)).filter(|path| path.is_file());
    bundled.or_else(|| find_tool("restic")).context(
        "restic is not installed on this host; install Kubus from its package or archive, or restic 0.14 or newer",
    )
}

/// The command for a repository with this password. It takes none of the operator's own settings for restic.
pub fn command(home: &Home, password: &str) -> anyhow::Result<Command> {
    // It has only encrypted files.
    let cache = home.root().join(crate::home::OFFSITE_DIRECTORY).join("restic");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&cache)?;
    let cache = cache.canonicalize()?;
    let mut command = Command::new(find()?);
    command.env_clear().env("RESTIC_PASSWORD", password).env("GOGC", GARBAGE_PERCENT);
    command.env("RESTIC_CACHE_DIR", &cache).env("TMPDIR", &cache).args(["--quiet", "--cleanup-cache", CONNECTIONS]);
    Ok(command)
}

/// The same command with the least share of the processors. Linux derives its priority for the disks from that.
pub fn at_low_priority(restic: &Command) -> anyhow::Result<Command> {
    let mut nice = Command::new(find_tool("nice").context("nice is not installed on this host; install coreutils")?);
    nice.args(["-n", "19"]).arg(restic.get_program()).args(restic.get_args());
    nice.env_clear().envs(restic.get_envs().filter_map(|(name, value)| Some((name, value?))));
    Ok(nice)
}

/// Whether restic can restore holes, as it does since 0.15.
pub fn restores_holes() -> bool {
    let _waiting = pipe::waiting();
    let help = find().ok().and_then(|program| {
        let mut command = Command::new(program);
        command.args(["restore", "--help"]);
        subprocess::output(command, subprocess::QUERY_TIMEOUT).ok()
    });
    help.is_some_and(|help| String::from_utf8_lossy(&help.stdout).contains("--sparse"))
}

/// Runs a command to its end, whatever its exit code. The first error of `repository` ends it.
pub fn run(command: Command, repository: impl FnMut(Request) -> anyhow::Result<Response>) -> anyhow::Result<Output> {
    run_checked(command, || Ok(()), repository)
}

/// The same for a command that is killed when the periodic `may_continue` fails.
pub fn run_checked(
    command: Command,
    may_continue: impl Fn() -> std::io::Result<()> + Send,
    repository: impl FnMut(Request) -> anyhow::Result<Response>,
) -> anyhow::Result<Output> {
    run_confined(command, None, may_continue, repository)
}

/// The same for a command that may restore into `target`, and then cannot leave it through the snapshot's links.
pub fn run_confined(
    mut command: Command,
    target: Option<&Path>,
    may_continue: impl Fn() -> std::io::Result<()> + Send,
    repository: impl FnMut(Request) -> anyhow::Result<Response>,
) -> anyhow::Result<Output> {
    let _waiting = pipe::waiting();
    let client = move |url: &str, check: &(dyn Fn() -> std::io::Result<()> + Sync)| {
        // The listener gives this closure a thread of its own.
        if let Some(target) = target
            && confinement::is_available()
        {
            confinement::enter(target)?;
        }
        command.env("RESTIC_REPOSITORY", format!("rest:{url}"));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        subprocess::wait(command, Group::Own, TIMEOUT, move || check().and_then(|()| may_continue()))
    };
    listener::serve(client, repository)?.context("cannot run restic")
}

/// The standard output of a command that has succeeded.
pub fn succeeded(output: Output) -> anyhow::Result<Vec<u8>> {
    if output.status.success() { Ok(output.stdout) } else { Err(failure(&output)) }
}

pub fn failure(output: &Output) -> anyhow::Error {
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = errors.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // The first names the cause, and the last the outcome.
    let shown = if let [first, second, .., last] = lines[..] { vec![first, second, last] } else { lines };
    // They can quote the names of a pod's files.
    anyhow!("restic failed ({}): {}", output.status, shown.join("; ").replace(char::is_control, " "))
}
