//! A host's part in a test restore. The copy never leaves its [`Staging`], so nothing can take it for a volume's data.

use super::conversation::{ControlPlane, Message};
use super::restore::refused_attribute;
use super::{confinement, program, witness};
use crate::config::spec::ClusterSpec;
use crate::volumes::archive::volume;
use crate::volumes::unpacked::only_entry;
use crate::{Home, pipe};
use anyhow::{Context, bail};
use kubus_volumes::{Outline, Space, Staging};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// The copy takes at most one of this many parts of the space that the node has above its reserve.
const SPACE_PARTS: u64 = 2;
/// restic's messages can quote long paths.
const CAUSE_LIMIT_CHARACTERS: usize = 600;

#[derive(Debug, Serialize, Deserialize)]
pub struct TrialRequest {
    pub node: String,
    pub directory: String,
    pub password: String,
    pub snapshot: String,
    /// Whether the volume stood still for the backup. Otherwise its outline may differ from the snapshot's.
    pub is_point_in_time: bool,
    pub timeout: Option<Duration>,
}

/// The result. An error instead means that the test has shown nothing about the backup.
#[derive(Debug, Serialize, Deserialize)]
pub enum Verdict {
    Passed { has_compared_outline: bool },
    Failed(String),
    TimedOut,
}

/// restic has run to its end, and could not restore the backup.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unrestorable(String);

pub fn run(
    spec: &ClusterSpec,
    home: &Home,
    request: &TrialRequest,
    input: &mut dyn Read,
    output: &mut dyn Write,
) -> anyhow::Result<()> {
    let _waiting = pipe::waiting();
    let volume = volume(spec, home, &request.node, &request.directory)?;
    let limits = Limits { root: volume.root(), spare_bytes: 0, start: Instant::now(), timeout: request.timeout };
    let mut trial = Trial { home, request, limits, control_plane: ControlPlane { input, output } };
    let verdict = match trial.restore() {
        Ok(verdict) => verdict,
        Err(error) if error.is::<Unrestorable>() => {
            Verdict::Failed(error.to_string().chars().take(CAUSE_LIMIT_CHARACTERS).collect())
        }
        Err(_) if trial.limits.has_timed_out() => Verdict::TimedOut,
        Err(error) => return Err(error),
    };
    trial.control_plane.finish(json!(verdict))
}

#[derive(Clone, Copy)]
struct Limits<'a> {
    /// The directory of the node's local volumes.
    root: &'a Path,
    /// What must stay free above the reserve, so that the test ends before pods run short.
    spare_bytes: u64,
    start: Instant,
    timeout: Option<Duration>,
}

impl Limits<'_> {
    fn has_timed_out(&self) -> bool {
        self.timeout.is_some_and(|timeout| self.start.elapsed() > timeout)
    }

    fn check(&self) -> io::Result<()> {
        if self.has_timed_out() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Space::measure(self.root)?.require_copy(self.spare_bytes)
    }
}

struct Trial<'a> {
    home: &'a Home,
    request: &'a TrialRequest,
    limits: Limits<'a>,
    control_plane: ControlPlane<'a>,
}

impl Trial<'_> {
    fn restore(&mut self) -> anyhow::Result<Verdict> {
        // The host's own cache would hide what the bucket has lost.
        let cache = Staging::new(self.limits.root)?;
        let copy = Staging::new(self.limits.root)?;
        let snapshot = self.query(cache.path(), &["cat", "snapshot"])?;
        let restores_holes = program::restores_holes();
        self.limits.spare_bytes = self.require_room(cache.path(), restores_holes)?;
        if !confinement::is_available() {
            let mut restic = self.command(cache.path())?;
            restic.arg("ls");
            let listing = succeeded(self.execute(restic, None)?)?;
            confinement::refuse_repeated_path(&listing).map_err(|error| Unrestorable(error.to_string()))?;
        }

        let mut restic = self.command(cache.path())?;
        restic.args(["restore", "--verify", "--target"]).arg(copy.path());
        restic.args(restores_holes.then_some("--sparse"));
        let ended = self.execute(restic, Some(copy.path()))?;
        // restic then skips its verification.
        if refused_attribute(&String::from_utf8_lossy(&ended.stderr), copy.path()).is_some() {
            bail!("the node's disk cannot store the extended attributes of its files");
        }
        succeeded(ended)?;

        let recorded = if self.request.is_point_in_time { witness::outline(&snapshot) } else { None };
        let Some(recorded) = recorded else {
            return Ok(Verdict::Passed { has_compared_outline: false });
        };
        if Outline::read(&only_entry(copy.path())?)?.to_string() != recorded {
            return Ok(Verdict::Failed("the restored paths or sizes differ from those that the claim had".to_owned()));
        }
        Ok(Verdict::Passed { has_compared_outline: true })
    }

    /// Returns what must stay free above the reserve during the copy.
    fn require_room(&mut self, cache: &Path, restores_holes: bool) -> anyhow::Result<u64> {
        let apparent_bytes = self.size(cache, "--mode=restore-size")?;
        let free_bytes = Space::measure(self.limits.root)?.offered_bytes(0);
        let mut bytes = apparent_bytes;
        if restores_holes && bytes > free_bytes / SPACE_PARTS {
            // That size includes holes. This one is the least that the files can take.
            bytes = self.size(cache, "--mode=raw-data")?;
        }
        Space::measure(self.limits.root)?
            .require_copy(bytes.saturating_mul(SPACE_PARTS))
            .with_context(|| format!("a test needs {SPACE_PARTS} times the size of the data"))?;
        Ok(apparent_bytes.min(free_bytes) / SPACE_PARTS)
    }

    fn size(&mut self, cache: &Path, mode: &str) -> anyhow::Result<u64> {
        let statistics = self.query(cache, &["stats", mode])?;
        statistics["total_size"].as_u64().context("restic has not printed the snapshot's size")
    }

    fn command(&self, cache: &Path) -> anyhow::Result<Command> {
        let mut restic = program::at_low_priority(&program::command(self.home, &self.request.password)?)?;
        restic.env("RESTIC_CACHE_DIR", cache);
        Ok(restic)
    }

    fn query(&mut self, cache: &Path, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut restic = self.command(cache)?;
        restic.arg("--json").args(arguments);
        serde_json::from_slice(&succeeded(self.execute(restic, None)?)?).context("restic has printed invalid JSON")
    }

    fn execute(&mut self, mut restic: Command, target: Option<&Path>) -> anyhow::Result<Output> {
        restic.args(["--no-lock", "--", &self.request.snapshot]);
        let limits = self.limits;
        let check = move || limits.check();
        let ended = program::run_confined(restic, target, check, |request| {
            check()?;
            self.control_plane.send(Message::Request(request))
        })?;
        // A disk that has filled meanwhile is no fault of the backup.
        Space::measure(limits.root)?.require_reserve()?;
        Ok(ended)
    }
}

/// A restic that was killed, has crashed or has run out of inodes or quota has found nothing.
fn succeeded(ended: Output) -> anyhow::Result<Vec<u8>> {
    let errors = String::from_utf8_lossy(&ended.stderr);
    let lacks_room = errors.contains(": no space left on device") || errors.contains(": disk quota exceeded");
    if !lacks_room && ended.status.code().is_some_and(|code| program::DAMAGE_CODES.contains(&code)) {
        return Err(Unrestorable(program::failure(&ended).to_string()).into());
    }
    program::succeeded(ended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn only_a_finished_restic_with_room_finds_a_backup_unrestorable() {
        let is_unrestorable = |status: i32, errors: &str| {
            let ended = Output { status: ExitStatusExt::from_raw(status), stdout: Vec::new(), stderr: errors.into() };
            succeeded(ended).is_err_and(|error| error.is::<Unrestorable>())
        };
        assert!(is_unrestorable(1 << 8, "ciphertext verification failed"));
        assert!(!is_unrestorable(1 << 8, "open /a: no space left on device"));
        assert!(!is_unrestorable(9, "") && !is_unrestorable(2 << 8, "panic") && !is_unrestorable(0, ""));
    }
}
