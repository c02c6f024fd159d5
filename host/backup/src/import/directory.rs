//! The directories of the source's volumes on this host.

use super::locate::Directories;
use anyhow::{Context, ensure};
use kubus_host::import::shell;
use kubus_host::pipe;
use std::fs;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

/// The types of file systems that other machines write to as well.
const NETWORK_FILE_SYSTEMS: [&str; 9] =
    ["nfs", "nfs4", "cifs", "smb3", "ceph", "fuse.glusterfs", "fuse.rclone", "fuse.s3fs", "fuse.sshfs"];

pub struct ThisHost;

impl Directories for ThisHost {
    fn resolve(&self, path: &Path) -> Option<PathBuf> {
        path.canonicalize().ok().filter(|path| path.is_dir())
    }

    fn network_file_system(&self, path: &Path) -> Option<String> {
        let mounts = fs::read("/proc/self/mounts").ok()?;
        let mounts = String::from_utf8_lossy(&mounts);
        let containing = mounts.lines().filter_map(|line| {
            let mut fields = line.split(' ').skip(1);
            let point = fields.next()?.replace("\\040", " ");
            path.starts_with(&point).then_some((point.len(), fields.next()?))
        });
        let (_, kind) = containing.max_by_key(|(length, _)| *length)?;
        NETWORK_FILE_SYSTEMS.contains(&kind).then(|| kind.to_owned())
    }
}

/// Fails if the directory may not have the claim's final data.
pub fn check(directory: &Path) -> anyhow::Result<()> {
    let shown = directory.display();
    let mut entries = fs::read_dir(directory).with_context(|| format!("cannot read {shown}"))?;
    ensure!(entries.next().is_some(), "{shown} is empty; if that is right, pass --empty-claim");
    let own_mounts = fs::read_to_string("/proc/self/mountinfo")?;
    for process in fs::read_dir("/proc")?.flatten() {
        ensure!(
            !has_mounted(&process.path(), directory, &own_mounts),
            "a container still uses {shown} (process {}); stop it, since stopping k3s or the kubelet leaves it running",
            process.file_name().display()
        );
    }
    Ok(())
}

/// Whether a process has mounted the directory or a part of it, at a place where this process has no mount.
fn has_mounted(process: &Path, directory: &Path, own_mounts: &str) -> bool {
    let identity = |path: PathBuf| path.metadata().ok().map(|metadata| (metadata.dev(), metadata.ino()));
    let name = format!("/{}", directory.file_name().unwrap_or_default().display());
    let is_of_directory = |line: &str| {
        let mut fields = line.split(' ').skip(3);
        let (_, sub_path) = fields.next()?.rsplit_once(&name)?;
        let mount_point = fields.next().filter(|point| !own_mounts.contains(&format!("{name}{sub_path} {point} ")))?;
        let mounted = identity(process.join(format!("root{mount_point}")))?;
        Some(mounted == identity(directory.join(sub_path.trim_start_matches('/')))?)
    };
    fs::read_to_string(process.join("mountinfo"))
        .unwrap_or_default()
        .lines()
        .any(|line| is_of_directory(line) == Some(true))
}

/// The output of a script in the directory. Its last read fails if the script has.
pub fn run(directory: &Path, script: &str) -> anyhow::Result<Box<dyn Read>> {
    let (output, mut input) = io::pipe()?;
    let command = shell(script, directory);
    let script = Some(std::thread::spawn(move || pipe::drain(command, &mut input, &[0])));
    Ok(Box::new(ScriptOutput { output, script }))
}

struct ScriptOutput {
    output: io::PipeReader,
    script: Option<JoinHandle<anyhow::Result<()>>>,
}

impl Read for ScriptOutput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.output.read(buffer)?;
        if let Some(script) = self.script.take_if(|_| count == 0 && !buffer.is_empty()) {
            script
                .join()
                .map_err(|_| io::Error::other("the reading thread has panicked"))?
                .map_err(io::Error::other)?;
        }
        Ok(count)
    }
}
