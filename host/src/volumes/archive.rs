//! Lists a node's local volumes, and restores them from the tar archive of a full backup, which releases up to 0.5.0 wrote.
//! A sized volume is `NAME/files/` or `NAME/block.img` there.

pub use kubus_volumes::old_copies::OldCopy;

use super::unpacked::{arrange, lost_attributes, only_entry, refused_attributes};
use crate::config::spec::ClusterSpec;
use crate::processes::components::SIM_PROCESS;
use crate::{Home, Runtime, home, pipe};
use anyhow::{Context, ensure};
use kubus_volumes::{Capture, ReserveGuard, Users, Volume, set_aside};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The prefix of the directory that an archive is unpacked in. No volume's name starts with a dot.
const RESTORING: &str = ".restoring";
/// Where the node agent keeps deleted volumes.
const DELETED: &str = ".deleted";
const SELECTION_LIMIT_BYTES: u64 = 4 << 20;

/// The result of [`list`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Listing {
    pub directory: PathBuf,
    pub names: BTreeSet<String>,
    /// The names of deleted volumes that the node agent keeps, and moves back if their objects exist.
    pub deleted: BTreeSet<String>,
    #[serde(default)]
    pub old_copies: Vec<OldCopy>,
    /// For `names` and `deleted`, the second of each directory's last change. Its arrival and its deletion are changes.
    #[serde(default)]
    pub changed: BTreeMap<String, i64>,
    /// Whether the host can restore only full backups.
    #[serde(default)]
    pub lacks_restic: bool,
}

/// The result of [`write`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Written {
    pub directory: PathBuf,
    pub restored: Vec<String>,
    /// Volumes that the node had already, and that were left as they are.
    pub kept: Vec<String>,
    /// Why volumes of the archive were not put in place.
    #[serde(default)]
    pub refused: Vec<String>,
    /// Where the earlier contents of restored volumes are now.
    #[serde(default)]
    pub replaced: Vec<PathBuf>,
    /// How the files differ from the backup.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// Which volumes of an archive to restore, in place of any that the node has. It is the line before the archive.
#[derive(Debug, Serialize, Deserialize)]
pub struct Selection {
    pub names: BTreeSet<String>,
    /// Whether the archive is known to have them all. Otherwise all of it is unpacked, which takes more space.
    pub is_listed: bool,
    /// The name in the archive of each volume that has another one there.
    #[serde(default)]
    pub sources: BTreeMap<String, String>,
}

impl Selection {
    fn source<'a>(&'a self, name: &'a String) -> &'a String {
        self.sources.get(name).unwrap_or(name)
    }
}

/// Stops an archive before its files take the disk's reserve.
pub(super) struct Guarded<'a> {
    pub archive: &'a mut dyn Read,
    pub reserve: ReserveGuard,
}

impl Read for Guarded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.archive.read(buffer)?;
        self.reserve.admit(count as u64).map(|()| count)
    }
}

/// The data directory of a node's agent.
pub fn data_directory(spec: &ClusterSpec, home: &Home, node: &str) -> PathBuf {
    match spec.runtime {
        Runtime::Docker => home.data(&format!("nodeagent-{node}")),
        Runtime::Sim => home.data(SIM_PROCESS).join(node),
    }
}

/// The directory of a node's local volumes.
pub(crate) fn directory(spec: &ClusterSpec, home: &Home, node: &str) -> anyhow::Result<PathBuf> {
    ensure!(spec.nodes.iter().any(|own| own.name == node), "this host has no node {node:?}");
    let directory = data_directory(spec, home, node).join("local-volumes");
    std::fs::create_dir_all(&directory)?;
    Ok(directory.canonicalize()?)
}

/// The volume of a node whose directory has this name. It need not exist.
pub fn volume(spec: &ClusterSpec, home: &Home, node: &str, name: &str) -> anyhow::Result<Volume> {
    volume_in(&directory(spec, home, node)?, name)
}

fn volume_in(directory: &Path, name: &str) -> anyhow::Result<Volume> {
    ensure!(!name.is_empty() && !name.starts_with('.') && !name.contains('/'), "{name:?} is not a volume's directory");
    Ok(Volume::at(&directory.join(name)))
}

pub(super) fn tar(directory: &Path, action: &[&str]) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--file=-", "--numeric-owner", "--xattrs", "--xattrs-include=*"]).args(action).current_dir(directory);
    tar.env("LC_ALL", "C");
    tar
}

/// The volumes in a directory. A link is none: it would lead a pod to any path of the host, and tar does not follow it.
fn volume_names(directory: &Path) -> anyhow::Result<BTreeSet<String>> {
    let is_volume = |name: &String| {
        !name.starts_with('.') && directory.join(name).symlink_metadata().is_ok_and(|metadata| metadata.is_dir())
    };
    Ok(home::names(directory)?.into_iter().filter(is_volume).collect())
}

pub fn list(spec: &ClusterSpec, home: &Home, node: &str) -> anyhow::Result<Listing> {
    let directory = directory(spec, home, node)?;
    let deleted_name = |entry: &String| {
        let entry = directory.join(DELETED).join(entry);
        let record: serde_json::Value = serde_json::from_slice(&std::fs::read(entry.join("volume.json")).ok()?).ok()?;
        let name = Path::new(record["path"].as_str()?).file_name()?.to_str()?;
        let second = entry.join("data").metadata().ok()?.ctime();
        entry.extension().is_none().then(|| (name.to_owned(), second))
    };
    // First, so that a directory that moves back meanwhile is in one of the two.
    let mut changed: BTreeMap<String, i64> =
        home::names(&directory.join(DELETED))?.iter().filter_map(deleted_name).collect();
    let deleted = changed.keys().cloned().collect();
    let names = volume_names(&directory)?;
    let with_time = |name: &String| Some((name.clone(), directory.join(name).metadata().ok()?.ctime()));
    changed.extend(names.iter().filter_map(with_time));
    let old_copies = kubus_volumes::old_copies::list(&directory);
    let lacks_restic = super::restic::program::find().is_err();
    Ok(Listing { directory, names, deleted, changed, old_copies, lacks_restic })
}

fn volumes(directory: &Path) -> anyhow::Result<Vec<Volume>> {
    Ok(volume_names(directory)?.iter().map(|name| Volume::at(&directory.join(name))).collect())
}

/// See [`Capture::resume`].
pub fn resume_pods(home: &Home) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    for node in &spec.nodes {
        let data = data_directory(&spec, home, &node.name);
        Capture::resume(&volumes(&data.join("local-volumes"))?, &Users::new(&data));
    }
    Ok(())
}

/// Restores the volumes of the archive that the node does not have.
pub fn write(spec: &ClusterSpec, home: &Home, node: &str, input: &mut dyn Read) -> anyhow::Result<Written> {
    unpack(directory(spec, home, node)?, None, input)
}

/// Restores a [`Selection`] of the archive that follows it.
pub fn write_selected(spec: &ClusterSpec, home: &Home, node: &str, input: &mut dyn Read) -> anyhow::Result<Written> {
    let mut input = BufReader::new(input);
    let mut line = String::new();
    input.by_ref().take(SELECTION_LIMIT_BYTES).read_line(&mut line)?;
    let selection = serde_json::from_str(&line).context("the list of volumes is too long")?;
    unpack(directory(spec, home, node)?, Some(&selection), &mut input)
}

/// A new directory to unpack in, locked while it is used. Those of killed restores are removed. One whose sender is gone
/// keeps its lock until the transfer times out, and must not hold up the next.
fn staging_directory(parent: &Path) -> anyhow::Result<(tempfile::TempDir, Flock<File>)> {
    let lock = |path: &Path, how| anyhow::Ok(Flock::lock(File::open(path)?, how).map_err(|(_, error)| error)?);
    let _creation = lock(parent, FlockArg::LockExclusive)?;
    for name in home::names(parent)?.iter().filter(|name| name.starts_with(RESTORING)) {
        if lock(&parent.join(name), FlockArg::LockExclusiveNonblock).is_ok() {
            home::remove(&parent.join(name))?;
        }
    }
    let staging = tempfile::Builder::new().prefix(RESTORING).tempdir_in(parent)?;
    let in_use = lock(staging.path(), FlockArg::LockExclusive)?;
    Ok((staging, in_use))
}

/// A volume appears only when all of it is there, since its pod starts as soon as it does.
fn unpack(directory: PathBuf, selection: Option<&Selection>, input: &mut dyn Read) -> anyhow::Result<Written> {
    let (unpacked, _lock) = staging_directory(&directory)?;
    let mut extract = tar(unpacked.path(), &["--extract", "--preserve-permissions", "--warning=no-timestamp"]);
    let mut members = tempfile::NamedTempFile::new()?;
    if let Some(selection) = selection.filter(|selection| selection.is_listed) {
        selection.names.iter().try_for_each(|name| write!(members, "./{}\0", selection.source(name)))?;
        extract.args(["--null", "--files-from"]).arg(members.path());
    }
    let messages = pipe::feed(extract, &mut Guarded { archive: &mut *input, reserve: ReserveGuard::new(&directory) })?;
    // tar succeeds without the attributes that the disk refuses.
    let losses: Vec<&str> = messages.lines().filter(|line| line.contains("Cannot set")).collect();
    let warnings = Vec::from_iter(losses.first().copied().map(lost_attributes));
    // The end of the input shows that it was not cut off, and that it matches its signature.
    std::io::copy(input, &mut std::io::sink())?;
    nix::unistd::syncfs(File::open(unpacked.path())?)?;

    let mut written = Written { directory, warnings, ..Written::default() };
    let archived = volume_names(unpacked.path())?;
    for name in selection.map_or(&archived, |selection| &selection.names).clone() {
        let Some(source) = archived.get(selection.map_or(&name, |selection| selection.source(&name))) else { continue };
        let volume = volume_in(&written.directory, &name)?;
        let target = volume.directory().to_owned();
        let mut data = unpacked.path().join(source);
        let wrapper = tempfile::tempdir_in(unpacked.path())?;
        match (Volume::at(&data).has_sized_name(), volume.has_sized_name()) {
            (false, true) => data = arrange(&data, wrapper.path(), &volume)?,
            (true, false) => data = arrange(&only_entry(&data)?, wrapper.path(), &volume)?,
            _ => {}
        }
        if target.symlink_metadata().is_ok() && selection.is_none() {
            written.kept.push(name);
            continue;
        }
        // Its own file system could hold them, but the files get there by way of the node's disk.
        let is_own_loss = |line: &&&str| line.contains(&format!("/{source}/")) && !line.contains("security.selinux");
        if volume.has_sized_name()
            && let Some(loss) = losses.iter().find(is_own_loss)
        {
            written.refused.push(refused_attributes(&name, loss));
            continue;
        }
        written.replaced.extend(set_aside(&target)?);
        std::fs::rename(data, target)?;
        written.restored.push(name);
    }
    File::open(&written.directory)?.sync_all()?;
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::spec::NodeSpec;

    fn archive_of(volumes: &Path) -> Vec<u8> {
        let mut archive = Vec::new();
        pipe::drain(tar(volumes, &["--create", "."]), &mut archive, &[0]).expect("archives");
        archive
    }

    #[test]
    fn plain_and_sized_volumes_are_restored_with_their_files() {
        let root = tempfile::tempdir().expect("a directory");
        let home = Home::at(root.path().to_owned());
        let spec = ClusterSpec { nodes: vec![NodeSpec::new("n")], ..ClusterSpec::new("c".to_owned()) };
        let volumes = directory(&spec, &home, "n").expect("creates");
        for name in ["restored.sized/files/inner", "plain/inner.sized"] {
            std::fs::create_dir_all(volumes.join(name)).expect("creates");
        }
        let archive = archive_of(&volumes);
        home::remove(&volumes).expect("removes");
        assert_eq!(
            write(&spec, &home, "n", &mut &archive[..]).expect("restores").restored,
            ["plain", "restored.sized"]
        );
        assert!(volumes.join("restored.sized/files/inner").is_dir() && volumes.join("plain/inner.sized").is_dir());
    }

    #[test]
    fn a_selection_restores_only_its_volumes_and_keeps_what_it_replaces() {
        let root = tempfile::tempdir().expect("a directory");
        let home = Home::at(root.path().to_owned());
        let spec = ClusterSpec { nodes: vec![NodeSpec::new("n")], ..ClusterSpec::new("c".to_owned()) };
        let volumes = directory(&spec, &home, "n").expect("creates");
        let set = |name: &str, content: &str| {
            std::fs::create_dir_all(volumes.join(name)).expect("creates");
            std::fs::write(volumes.join(name).join(".file"), content).expect("writes");
        };
        let content = |path: PathBuf| std::fs::read_to_string(path.join(".file")).unwrap_or_default();
        ["a", "b", "c"].iter().for_each(|name| set(name, "old"));
        let archive = archive_of(&volumes);

        let (abandoned, _lock) = staging_directory(&volumes).expect("creates");
        for is_listed in [true, false] {
            ["a", ".restoring-interrupted"].iter().for_each(|name| set(name, "new"));
            ["b", "c"].iter().for_each(|name| home::remove(&volumes.join(name)).expect("removes"));
            let selection =
                Selection { names: ["a", "b"].map(str::to_owned).into(), is_listed, sources: BTreeMap::new() };
            let line = format!("{}\n", serde_json::json!(selection));
            let written =
                write_selected(&spec, &home, "n", &mut line.as_bytes().chain(&archive[..])).expect("restores");
            let found = ["a", "b", "c", ".restoring-interrupted"].map(|name| content(volumes.join(name)));
            assert_eq!(found, ["old", "old", "", ""]);
            assert_eq!(written.replaced.into_iter().map(content).collect::<String>(), "new");
        }
        assert!(abandoned.path().exists());
        set("a", "new");
        assert_eq!(write(&spec, &home, "n", &mut &archive[..]).expect("restores").restored, ["c"]);
        assert_eq!(content(volumes.join("a")), "new");
    }
}
