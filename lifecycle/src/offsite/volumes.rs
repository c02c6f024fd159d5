//! A node's local volumes as a tar archive. GNU tar keeps owners, links, holes and attributes, and copes with files that
//! change.

use crate::spec::ClusterSpec;
use crate::{Home, home, pipe};
use anyhow::ensure;
use serde::{Deserialize, Serialize};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Tar's exit code if a file changed while it was read.
const CHANGED: i32 = 1;

/// The result of [`write`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Written {
    pub directory: PathBuf,
    pub restored: Vec<String>,
    /// Volumes that the node had already, and that were left as they are.
    pub kept: Vec<String>,
}

fn directory(spec: &ClusterSpec, home: &Home, node: &str) -> anyhow::Result<PathBuf> {
    ensure!(spec.nodes.iter().any(|own| own.name == node), "this host has no node {node:?}");
    let directory = home.data(&format!("nodeagent-{node}")).join("local-volumes");
    std::fs::create_dir_all(&directory)?;
    Ok(directory.canonicalize()?)
}

fn tar(directory: &Path, action: &[&str]) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--file=-", "--numeric-owner", "--xattrs", "--xattrs-include=*"]).args(action).current_dir(directory);
    tar
}

pub fn read(spec: &ClusterSpec, home: &Home, node: &str, output: &mut dyn Write) -> anyhow::Result<()> {
    let tar = tar(&directory(spec, home, node)?, &["--create", "--sparse", "--exclude=./.restoring*", "."]);
    pipe::drain(tar, output, &[0, CHANGED])
}

/// A volume appears only when all of it is there, since its pod starts as soon as it does.
pub fn write(spec: &ClusterSpec, home: &Home, node: &str, input: &mut dyn Read) -> anyhow::Result<Written> {
    let mut written = Written { directory: directory(spec, home, node)?, ..Written::default() };
    let unpacked = tempfile::Builder::new().prefix(".restoring").tempdir_in(&written.directory)?;
    pipe::feed(tar(unpacked.path(), &["--extract", "--preserve-permissions"]), input)?;
    // The end of the input shows that it was not cut off.
    std::io::copy(input, &mut std::io::sink())?;
    nix::unistd::syncfs(std::fs::File::open(unpacked.path())?)?;
    for name in home::names(unpacked.path())? {
        let (from, to) = (unpacked.path().join(&name), written.directory.join(&name));
        // A link would lead a pod to any path of the host.
        if !from.symlink_metadata()?.is_dir() {
            continue;
        } else if to.exists() {
            written.kept.push(name);
        } else {
            std::fs::rename(from, to)?;
            written.restored.push(name);
        }
    }
    Ok(written)
}
