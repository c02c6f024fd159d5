//! What a host's supervisor does for an incremental backup, and for its restore.

use super::conversation::{ControlPlane, Message};
use super::group::Report;
use super::program;
pub use super::restore::restore;
use crate::Home;
use anyhow::bail;
use kubus_volumes::{Changes, Inspection, LastPass, Users, View, Volume};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::process::{Command, Output};
use std::time::SystemTime;

/// restic's exit code if it has made a snapshot without some files.
const INCOMPLETE: i32 = 3;
/// How often a volume is read, if each snapshot has a [`Outcome::BrokenLink`].
const ATTEMPTS: u32 = 5;
/// restic allocates for each file. From this many on, early garbage collection costs more time than its memory is worth.
const MANY_FILES: u64 = 10_000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupRequest {
    pub node: String,
    /// The name of the volume's directory.
    pub directory: String,
    pub password: String,
    /// The snapshot whose unchanged files need not be read again.
    pub parent: Option<String>,
    /// Where a hand-made volume is. A host of release 0.6.0 ignores it, and fails for lack of `directory`.
    #[serde(default)]
    pub path: Option<PathBuf>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RestoreRequest {
    pub node: String,
    pub directory: String,
    pub password: String,
    pub snapshot: String,
    /// The capacity of the volume, if it is a sized one with Btrfs.
    #[serde(default)]
    pub btrfs_bytes: Option<u64>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Restored {
    /// The directory of the node's local volumes.
    pub root: PathBuf,
    /// Where the volume's earlier contents are now.
    pub replaced: Option<PathBuf>,
    /// How the files differ from the backup.
    #[serde(default)]
    pub warnings: Vec<String>,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// The snapshot lacks only what pods have removed meanwhile.
    Whole,
    /// Since 0.17.1, restic stores a symbolic link that vanishes without its target. Such a snapshot passes every check, but
    /// fails its restore.
    BrokenLink,
    Failed,
}

fn outcome(backup: &Output, is_stable: bool) -> Outcome {
    let errors = String::from_utf8_lossy(&backup.stderr);
    let mut lines = errors.lines().filter(|line| !line.is_empty() && !line.starts_with("Warning: "));
    let is_broken_link = |line: &str| line.contains("incomplete metadata") && line.contains(": readlink ");
    match backup.status.code() {
        Some(0) => Outcome::Whole,
        _ if is_stable => Outcome::Failed,
        Some(INCOMPLETE) if errors.lines().any(is_broken_link) => Outcome::BrokenLink,
        Some(INCOMPLETE) if lines.all(|line| line.ends_with("no such file or directory")) => Outcome::Whole,
        _ => Outcome::Failed,
    }
}

/// Adds a snapshot of the view to the repository. `since` is that of its [`kubus_volumes::Capture`].
/// With `pausable`, the files that change meanwhile are read again while the volume's pods are paused.
pub(super) fn read_view(
    home: &Home,
    request: &BackupRequest,
    volume: &Volume,
    view: &View,
    since: SystemTime,
    pausable: Option<&Users>,
    control_plane: &mut ControlPlane<'_>,
) -> anyhow::Result<Report> {
    let mut inspection = Inspection::new(volume, view);
    let parent = run_restic(home, request, view, &inspection, control_plane)?;
    let mut report =
        Report { is_stable: view.is_stable(), omissions: inspection.omissions.clone(), ..Report::default() };
    if view.is_block() {
        report.was_idle = view.is_block_unchanged(volume);
        return Ok(report);
    }
    let changes = Changes::mark(volume, since)?;
    report.was_idle = !changes.has_changed;
    if changes.has_changed
        && !view.is_stable()
        && let Some(users) = pausable
        && let Some(pass) = LastPass::begin(volume, view, users, &changes)?
    {
        // It is from before the changes, and the paused pods should not wait for another walk.
        inspection.outline = None;
        run_restic(home, &BackupRequest { parent, ..request.clone() }, view, &inspection, control_plane)?;
        let (is_unchanged, pause) = pass.end()?;
        report.was_idle = is_unchanged;
        report.pause_ms = pause.and_then(|pause| pause.as_millis().try_into().ok());
        // The next backup compares the files with this second snapshot.
        Changes::mark(volume, since)?;
    }
    Ok(report)
}

/// Returns the ID of the new snapshot.
fn run_restic(
    home: &Home,
    request: &BackupRequest,
    view: &View,
    inspection: &Inspection,
    control_plane: &mut ControlPlane<'_>,
) -> anyhow::Result<Option<String>> {
    let mut snapshot = None;
    for _ in 0..ATTEMPTS {
        let restic = backup_command(home, request, view, inspection)?;
        let ended = program::run_checked(
            restic,
            || view.check(),
            |request| {
                if request.method == "POST"
                    && let Some(id) = request.path.strip_prefix("snapshots/")
                {
                    snapshot = Some(id.to_owned());
                }
                control_plane.send(Message::Request(request))
            },
        )?;
        view.check_identity()?;
        match outcome(&ended, view.is_stable()) {
            // The control plane takes the last snapshot, and later prunes the others.
            Outcome::Whole => return Ok(snapshot),
            Outcome::BrokenLink => {}
            Outcome::Failed => return Err(program::failure(&ended)),
        }
    }
    bail!("its pods keep removing symbolic links while restic reads them; run `kubus volume convert` on the claim")
}

fn backup_command(
    home: &Home,
    request: &BackupRequest,
    view: &View,
    inspection: &Inspection,
) -> anyhow::Result<Command> {
    let mut restic = program::command(home, &request.password)?;
    if inspection.file_count >= MANY_FILES {
        restic.env_remove("GOGC");
    }
    // The view is in no mount table, so only `PWD` tells restic where it is.
    restic.current_dir(view.parent()).env("PWD", view.parent());
    restic.args(["backup", "--host", &request.node]);
    match request.parent.as_ref().filter(|_| !view.is_block()) {
        Some(parent) => restic.arg(format!("--parent={parent}")),
        // A loop device need not update its image's time.
        None => restic.arg("--force"),
    };
    restic.args(super::witness::outline_tag(inspection));
    restic.args(super::witness::tag(inspection)).arg("--").arg(view.name());
    Ok(restic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt;

    #[test]
    fn an_incomplete_snapshot_counts_only_if_files_have_vanished_and_it_restores() {
        for (error, expected) in [
            // restic 0.14
            ("lstat v/a: no such file or directory", Outcome::Whole),
            ("open v/a: permission denied", Outcome::Failed),
            // restic 0.19
            ("incomplete metadata for v/a: xattr.list v/a: no such file or directory", Outcome::Whole),
            ("incomplete metadata for v/a: readlink v/a: no such file or directory", Outcome::BrokenLink),
        ] {
            let stderr = format!("error: {error}\nWarning: at least one source file could not be read\n").into();
            let backup = Output { status: ExitStatusExt::from_raw(INCOMPLETE << 8), stdout: Vec::new(), stderr };
            assert_eq!([outcome(&backup, false), outcome(&backup, true)], [expected, Outcome::Failed], "{error}");
        }
    }
}
