//! A host with two nodes on an ext4 disk, and every way in which it copies a volume.

use super::control_plane::Repository;
use super::tree::run;
use crate::config::spec::{ClusterSpec, NodeSpec};
use crate::volumes::restic::{conversation, group, host as restic, program, trial};
use crate::volumes::{archive, passes};
use crate::{Home, pipe};
use kubus_proto::local_snapshots;
use kubus_proto::sized_volumes::Format;
use kubus_volumes::{Size, Snapshots, Volume};
use serde_json::{from_value, json};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

pub const SOURCE: &str = "source";
pub const TARGET: &str = "target";
const SIZE: Size = Size { format: Format::Btrfs, bytes: 256 << 20, is_thin: false };
const DISK_BYTES: u64 = 4 << 30;
const ID: &str = "00000000-0000-4000-8000-000000000000";
const PASSWORD: &str = "password";

pub struct Host {
    spec: ClusterSpec,
    home: Home,
    repository: Repository,
    _directory: tempfile::TempDir,
}

impl Drop for Host {
    fn drop(&mut self) {
        _ = nix::mount::umount2(self.home.root(), nix::mount::MntFlags::MNT_DETACH);
    }
}

/// Lets a pod act whenever the sender has read a piece.
struct Interleaved<F>(Vec<u8>, F);

impl<F: FnMut()> Write for Interleaved<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1();
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Host {
    pub fn new() -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let disk = directory.path().join("disk");
        let root = directory.path().join("home");
        File::create(&disk)?.set_len(DISK_BYTES)?;
        fs::create_dir(&root)?;
        run(Command::new("mkfs.ext4").arg(&disk));
        run(Command::new("mount").arg("-oloop").arg(&disk).arg(&root));
        let spec =
            ClusterSpec { nodes: [SOURCE, TARGET].map(NodeSpec::new).into(), ..ClusterSpec::new("c".to_owned()) };
        Ok(Self { spec, home: Home::at(root), repository: Repository::default(), _directory: directory })
    }

    fn volume(&self, node: &str, name: &str) -> anyhow::Result<Volume> {
        archive::volume(&self.spec, &self.home, node, name)
    }

    /// Where a pod would find the volume's files.
    pub fn mount(&self, node: &str, name: &str) -> anyhow::Result<PathBuf> {
        let volume = self.volume(node, name)?;
        if volume.is_plain() {
            return Ok(volume.directory().to_owned());
        }
        let point = tempfile::tempdir_in(self.home.root())?.keep();
        volume.prepare(SIZE)?;
        volume.with_files(|files| Ok(run(Command::new("mount").arg("--bind").arg(files).arg(&point))))?;
        Ok(point)
    }

    pub fn create(&self, name: &str, source: Option<&Volume>) -> anyhow::Result<PathBuf> {
        let volume = self.volume(SOURCE, name)?;
        let fill = |files: &Path| source.map_or(Ok(()), |source| source.view()?.copy_to(files, || Ok(())));
        if volume.is_plain() {
            fs::create_dir(volume.directory())?;
            fill(volume.directory())?;
        } else {
            volume.create(SIZE, fill)?;
        }
        self.mount(SOURCE, name)
    }

    pub fn clone_volume(&self, name: &str) -> anyhow::Result<PathBuf> {
        self.create(&format!("clone-{name}"), Some(&self.volume(SOURCE, name)?))
    }

    pub fn snapshot_and_restore(&self, name: &str) -> anyhow::Result<PathBuf> {
        let volume = self.volume(SOURCE, name)?;
        Snapshots::new(volume.root()).take(ID, &volume, || false)?;
        let snapshot = Volume::at(&volume.root().join(local_snapshots::DIRECTORY).join(ID));
        self.create(&format!("snapshot-{name}"), Some(&snapshot))
    }

    pub fn pass(&self, name: &str, number: u32, is_last: bool, pod: impl FnMut()) -> anyhow::Result<()> {
        let format = (!self.volume(SOURCE, name)?.is_plain()).then_some(SIZE.format.name());
        let request = |node: &str| {
            from_value(json!({"node": node, "directory": name, "attempt": ID, "number": number, "is_last": is_last,
                "format": format, "bytes": SIZE.bytes, "is_target_current": true}))
        };
        let mut stream = Interleaved(Vec::new(), pod);
        passes::send(&self.spec, &self.home, &request(SOURCE)?, &mut stream)?;
        passes::receive(&self.spec, &self.home, &request(TARGET)?, &mut stream.0.as_slice()).map(drop)
    }

    /// Restores `files` from a full backup that has them as the sized volume `name`. Returns the copy and the warnings.
    pub fn restore_full_backup(&self, files: &Path, name: &str, into: &str) -> anyhow::Result<(PathBuf, String)> {
        let mut stream = Vec::new();
        let rename = format!("--transform=s,^[.],./{name}/files,S");
        pipe::drain(archive::tar(files, &["--create", &rename, "."]), &mut stream, &[0])?;
        let line = format!("{}\n", json!({"names": [into], "is_listed": true, "sources": {into: name}}));
        let written = archive::write_selected(&self.spec, &self.home, TARGET, &mut line.as_bytes().chain(&stream[..]))?;
        anyhow::ensure!(written.refused.is_empty(), "{:?}", written.refused);
        Ok((self.mount(TARGET, into)?, written.warnings.join("; ")))
    }

    /// Returns what the incremental backup reports.
    pub fn back_up(&mut self, name: &str) -> anyhow::Result<String> {
        let parent = self.repository.last_snapshot.clone();
        if self.repository.is_empty() {
            let mut init = program::command(&self.home, PASSWORD)?;
            init.arg("init");
            program::succeeded(program::run(init, |request| Ok(self.repository.respond(request)))?)?;
        }
        let requests = json!([{"node": SOURCE, "directory": name, "password": PASSWORD, "parent": parent}]);
        let mut opening = Vec::new();
        conversation::write(&mut opening, &(), requests.to_string().as_bytes())?;
        let report = self.repository.serve(|input, output| {
            group::back_up(&self.spec, &self.home, SOURCE, &mut opening.as_slice().chain(input), output)
        })?;
        anyhow::ensure!(report["Err"].is_null(), "{report}");
        Ok(report.to_string())
    }

    /// Runs restic alone on the last incremental backup, as a restore does.
    pub fn extract(&mut self, target: &Path) -> anyhow::Result<()> {
        let mut restic = program::command(&self.home, PASSWORD)?;
        restic.args(["restore", "--no-lock", "latest", "--target"]).arg(target);
        let respond = |request| Ok(self.repository.respond(request));
        program::run_confined(restic, Some(target), || Ok(()), respond).map(drop)
    }

    /// Returns the verdict of a test restore of the last incremental backup, on a disk with only `free_bytes` to offer.
    pub fn test_restore(&mut self, name: &str, free_bytes: u64) -> anyhow::Result<String> {
        let root = self.volume(SOURCE, name)?.root().to_owned();
        let excess_bytes = kubus_volumes::Space::measure(&root)?.offered_bytes(0) - free_bytes;
        run(Command::new("fallocate").arg(format!("--length={excess_bytes}")).arg(self.home.root().join("filler")));
        let request = from_value(json!({"node": SOURCE, "directory": name, "password": PASSWORD,
            "snapshot": self.repository.last_snapshot, "is_point_in_time": true}))?;
        let verdict =
            self.repository.serve(|input, output| trial::run(&self.spec, &self.home, &request, input, output))?;
        Ok(verdict.to_string())
    }

    /// Returns the files of the last incremental backup, and the restore's warnings.
    pub fn restore(&mut self, into: &str) -> anyhow::Result<(PathBuf, String)> {
        let btrfs_bytes = self.volume(TARGET, into)?.has_sized_name().then_some(SIZE.bytes);
        let request = from_value(json!({"node": TARGET, "directory": into, "password": PASSWORD,
            "snapshot": self.repository.last_snapshot, "btrfs_bytes": btrfs_bytes}))?;
        let result =
            self.repository.serve(|input, output| restic::restore(&self.spec, &self.home, &request, input, output))?;
        Ok((self.mount(TARGET, into)?, result["warnings"].to_string()))
    }
}
