//! What a host's supervisor does to restore an incremental backup.

use super::conversation::{ControlPlane, Message};
use super::host::{RestoreRequest, Restored};
use super::{program, witness};
use crate::config::spec::ClusterSpec;
use crate::volumes::archive::volume;
use crate::volumes::unpacked::{FILES, arrange, lost_attributes, only_entry, refused_attributes};
use crate::{Home, pipe};
use anyhow::Context;
use kubus_proto::sized_volumes::Format;
use kubus_volumes::{Size, Space, Staging, Volume, rename_durably, set_aside};
use serde_json::{Value, json};
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;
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
    download.require_room()?;
    let snapshot = download.query(&["cat", "snapshot"])?;
    let mut loss = download.extract(staging.path())?;
    let top = only_entry(staging.path())?;
    let lacking =
        |files: &Path| witness::incomplete_file(&snapshot, files).map(|path| format!("such as those of {path:?}"));
    loss = lacking(&top).or(loss);
    let data = arrange(&top, staging.path(), &volume)?;

    // A Btrfs volume holds more attributes than ext4 does. It is the second choice, since reflinks may not fit into it.
    let mut image = None;
    if let Some(bytes) = request.btrfs_bytes.filter(|_| top.ends_with(FILES) && !volume.is_plain())
        && let Some(example) = loss.take()
    {
        match download.extract_into_image(&volume, bytes, lacking) {
            Ok(staged) => image = Some(staged),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => loss = Some(format!("{example}; {error}")),
            Err(error) => {
                let example = format!("{example}; in the claim's image: {error:#}");
                anyhow::bail!(io::Error::new(error.kind(), refused_attributes(&request.directory, &example)));
            }
        }
    }
    let data = image.as_ref().map_or(data.as_path(), Staging::path);
    nix::unistd::syncfs(File::open(data)?)?;

    let mut control_plane = download.control_plane;
    control_plane.send(Message::Complete)?;
    let replaced = set_aside(volume.directory())?;
    rename_durably(data, volume.directory()).context("cannot put the volume in place")?;
    let warnings = Vec::from_iter(loss.as_deref().map(lost_attributes));
    control_plane.finish(json!(Restored { root: root.to_owned(), replaced, warnings }))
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
    fn run(&mut self, mut restic: Command) -> anyhow::Result<Output> {
        // Without a lock, credentials that can only read are enough.
        restic.args(["--no-lock", "--", &self.request.snapshot]);
        let root = self.root;
        let check = || Space::measure(root)?.require_reserve();
        program::run_checked(restic, check, |request| {
            check()?;
            self.control_plane.send(Message::Request(request))
        })
    }

    fn query(&mut self, arguments: &[&str]) -> anyhow::Result<Value> {
        let mut restic = program::command(self.home, &self.request.password)?;
        restic.arg("--json").args(arguments);
        serde_json::from_slice(&program::succeeded(self.run(restic)?)?).context("restic has printed invalid JSON")
    }

    /// restic allocates a file at once, so a periodic check would come too late for the node's other volumes.
    fn require_room(&mut self) -> anyhow::Result<()> {
        let space = Space::measure(self.root)?;
        let mut bytes = self.size("--mode=restore-size")?;
        if self.restores_holes && space.require_copy(bytes).is_err() {
            // That size includes holes. This one is the least that the files can take.
            bytes = self.size("--mode=raw-data")?;
        }
        Ok(space.require_copy(bytes)?)
    }

    fn size(&mut self, mode: &str) -> anyhow::Result<u64> {
        self.query(&["stats", mode])?["total_size"].as_u64().context("restic has not printed the snapshot's size")
    }

    /// Returns restic's first message about an extended attribute that it could not set.
    fn extract(&mut self, target: &Path) -> anyhow::Result<Option<String>> {
        let mut restic = program::command(self.home, &self.request.password)?;
        restic.args(["restore", "--verify", "--target"]).arg(target).args(self.restores_holes.then_some("--sparse"));
        let ended = self.run(restic)?;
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
    ) -> io::Result<Staging> {
        volume.stage_mounted(Size { format: Format::Btrfs, bytes: Format::Btrfs.image_bytes(bytes) }, |top| {
            let loss = self.extract(top).map_err(io::Error::other)?.or_else(|| lacking(&top.join(FILES)));
            loss.map_or(Ok(()), |_| Err(io::Error::new(io::ErrorKind::InvalidData, "Btrfs cannot store them either")))
        })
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
