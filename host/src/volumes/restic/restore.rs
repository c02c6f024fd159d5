//! What a host's supervisor does to restore an incremental backup.

use super::conversation::{ControlPlane, Message};
use super::host::{RestoreRequest, Restored};
use super::{confinement, program, witness};
use crate::config::spec::ClusterSpec;
use crate::volumes::archive::volume;
use crate::volumes::unpacked::{FILES, arrange, lost_attributes, only_entry, refused_attributes};
use crate::{Home, pipe};
use anyhow::Context;
use kubus_volumes::{Size, Space, Staging, Volume, rename_durably, set_aside};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

pub fn restore(
    spec: &ClusterSpec,
    home: &Home,
    request: &RestoreRequest,
    input: &mut dyn Read,
    output: &mut dyn Write,
) -> anyhow::Result<()> {
    let _waiting = pipe::waiting();
    let volume = volume(spec, home, &request.node, &request.directory)?;
    let root = volume.root();
    let control_plane = ControlPlane { input, output };
    let mut download = Download { home, request, root, control_plane, restores_holes: program::restores_holes() };
    // First, since it frees the space of killed restores.
    let staging = Staging::new(root)?;
    let restored_bytes = download.require_room()?;
    let snapshot = download.query(&["cat", "snapshot"])?;
    let lacking =
        |files: &Path| witness::incomplete_file(&snapshot, files).map(|path| format!("such as those of {path:?}"));
    let is_of_image = snapshot["paths"][0].as_str().is_some_and(|path| Path::new(path).ends_with(FILES));
    let btrfs_bytes = request.btrfs_bytes.filter(|_| is_of_image);

    // The way over the node's disk takes the space twice. It is for files that fit only once they share blocks again.
    let direct_bytes = btrfs_bytes.filter(|bytes| restored_bytes / 2 <= *bytes);
    let mut extracted = match direct_bytes {
        Some(bytes) => download.extract_into_image(&volume, bytes, lacking)?,
        None => {
            let loss = download.extract(staging.path())?;
            let top = only_entry(staging.path())?;
            let loss = lacking(&top).or(loss);
            Extracted { directory: arrange(&top, staging.path(), &volume)?, loss, _staging: staging }
        }
    };
    // A Btrfs volume holds more attributes than ext4 does.
    if let Some((bytes, example)) = btrfs_bytes.zip(extracted.loss.clone()).filter(|_| direct_bytes.is_none()) {
        extracted = download.extract_into_image(&volume, bytes, lacking).map_err(|error| {
            let example = format!("{example}; in the claim's image: {error:#}");
            io::Error::new(error.kind(), refused_attributes(&request.directory, &example))
        })?;
    }
    let data = &extracted.directory;
    nix::unistd::syncfs(File::open(data)?)?;

    let mut control_plane = download.control_plane;
    control_plane.send(Message::Complete)?;
    let replaced = set_aside(volume.directory())?;
    rename_durably(data, volume.directory()).context("cannot put the volume in place")?;
    let warnings = Vec::from_iter(extracted.loss.as_deref().map(lost_attributes));
    control_plane.finish(json!(Restored { root: root.to_owned(), replaced, warnings }))
}

/// A directory that can become the volume.
struct Extracted {
    directory: PathBuf,
    /// An example of the extended attributes that its files lack.
    loss: Option<String>,
    _staging: Staging,
}

struct Download<'a> {
    home: &'a Home,
    request: &'a RestoreRequest,
    /// The directory of the node's local volumes.
    root: &'a Path,
    control_plane: ControlPlane<'a>,
    restores_holes: bool,
}

impl Download<'_> {
    fn run(&mut self, mut restic: Command, target: Option<&Path>) -> anyhow::Result<Output> {
        // Without a lock, credentials that can only read are enough.
        restic.args(["--no-lock", "--", &self.request.snapshot]);
        let root = self.root;
        let check = || Space::measure(root)?.require_reserve();
        program::run_confined(restic, target, check, |request| {
            check()?;
            self.control_plane.send(Message::Request(request))
        })
    }

    fn query(&mut self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut restic = program::command(self.home, &self.request.password)?;
        restic.arg("--json").args(arguments);
        serde_json::from_slice(&program::succeeded(self.run(restic, None)?)?).context("restic has printed invalid JSON")
    }

    /// restic allocates a file at once, so a periodic check would come too late for the node's other volumes.
    /// Returns the size of the files.
    fn require_room(&mut self) -> anyhow::Result<u64> {
        let space = Space::measure(self.root)?;
        let restored_bytes = self.size("--mode=restore-size")?;
        let mut bytes = restored_bytes;
        if self.restores_holes && space.require_copy(bytes).is_err() {
            // That size includes holes. This one is the least that the files can take.
            bytes = self.size("--mode=raw-data")?;
        }
        Ok(space.require_copy(bytes).map(|()| restored_bytes)?)
    }

    fn size(&mut self, mode: &str) -> anyhow::Result<u64> {
        self.query(&["stats", mode])?["total_size"].as_u64().context("restic has not printed the snapshot's size")
    }

    /// Returns restic's first message about an extended attribute that it could not set.
    fn extract(&mut self, target: &Path) -> anyhow::Result<Option<String>> {
        if !confinement::is_available() {
            let mut restic = program::command(self.home, &self.request.password)?;
            restic.arg("ls");
            confinement::refuse_repeated_path(&program::succeeded(self.run(restic, None)?)?)?;
        }
        let mut restic = program::command(self.home, &self.request.password)?;
        restic.args(["restore", "--verify", "--target"]).arg(target).args(self.restores_holes.then_some("--sparse"));
        let ended = self.run(restic, Some(target))?;
        if ended.status.success() {
            return Ok(None);
        }
        let errors = String::from_utf8_lossy(&ended.stderr);
        let refused = refused_attribute(&errors, target).ok_or_else(|| program::failure(&ended))?;
        Ok(Some(refused.to_owned()))
    }

    fn extract_into_image(
        &mut self,
        volume: &Volume,
        bytes: u64,
        lacking: impl Fn(&Path) -> Option<String>,
    ) -> io::Result<Extracted> {
        let mut loss = None;
        // If the volume reserves its size, its node does that afterwards.
        let staging = volume.stage_mounted(Size::converted(bytes), |top| {
            let files = top.join(FILES);
            let subvolume = files.symlink_metadata()?.dev();
            loss = self.extract(top).map_err(io::Error::other)?;
            // Another host has made the backup. It must bring neither a link nor anything beside the files.
            only_entry(top).map_err(io::Error::other)?;
            if !files.symlink_metadata().is_ok_and(|found| found.is_dir() && found.dev() == subvolume) {
                return Err(io::Error::other("the backup is of another kind of volume"));
            }
            loss = lacking(&files).or(loss.take());
            Ok(())
        })?;
        Ok(Extracted { directory: staging.path().to_owned(), loss, _staging: staging })
    }
}

/// The first error of a restore that has run to its end, if all are about extended attributes.
pub(super) fn refused_attribute<'a>(errors: &'a str, target: &Path) -> Option<&'a str> {
    // No file's name can imitate this, since the target's is random.
    let operation = format!(": xattr.LSet {}/", target.display());
    let (_, summary) = errors.rsplit_once("Fatal: There were ")?;
    let count: usize = summary.trim_end().strip_suffix(" errors")?.parse().ok()?;
    let first = errors.split_once(&operation)?.1.lines().next();
    first.filter(|_| errors.matches(&operation).count() == count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_restore_counts_only_if_all_its_errors_are_about_attributes() {
        let attribute = "ignoring error for /v/a: xattr.LSet /work/v/a user.b: no space left on device\n";
        let data = "ignoring error for /v/b: write /work/v/b: no space left on device\n";
        let counts = |errors: &str| refused_attribute(errors, Path::new("/work")).is_some();
        assert!(counts(&format!("{attribute}Fatal: There were 1 errors\n")));
        assert!(!counts(&format!("{attribute}{data}Fatal: There were 2 errors\n")));
        assert!(!counts(attribute));
    }
}
