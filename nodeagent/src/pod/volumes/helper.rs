//! Volume operations for a node agent that is not root. A short-lived container runs this binary as root, with only the
//! affected directories mounted writable.

use super::error::{Cause, blocking};
use super::ownership::{self, Ownership};
use super::{Backing, host_path, volume_directory, write};
use crate::runtime::Runtime;
use crate::runtime::docker::{self, DockerRuntime};
use clap::Parser;
use kubus_volumes::{Space, copy_exactly};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The first argument of `kubus-nodeagent` that selects these operations.
pub const COMMAND: &str = "volume-helper";

/// Internal operations on volume directories
#[derive(Parser)]
pub enum Operation {
    /// Remove a directory, through a helper container if necessary
    Remove { directory: PathBuf },
    /// Remove the contents of a directory
    Empty { directory: PathBuf },
    /// Copy the contents of a directory into another
    Copy { source: PathBuf, target: PathBuf },
    /// Rename a path within a directory
    Rename { from: PathBuf, to: PathBuf, directory: PathBuf },
    /// Make new files in these directories belong to a group
    Inherit { group: u32, directories: Vec<PathBuf> },
    /// Apply an fsGroup to these volumes
    Own {
        #[arg(long)]
        on_root_mismatch: bool,
        group: u32,
        directories: Vec<PathBuf>,
    },
}

impl Operation {
    /// Carries out the operation in this process.
    pub async fn run(self) -> anyhow::Result<()> {
        match self {
            Self::Remove { directory } => {
                let runtime = DockerRuntime::new(docker::connect(None).await?, "", "", &directory);
                remove(&runtime, &directory).await?;
            }
            Self::Empty { directory } => empty(&directory)?,
            Self::Copy { source, target } => {
                copy_exactly(&source, &target, || Space::measure(&target)?.require_reserve())?
            }
            Self::Rename { from, to, directory } => fs::rename(directory.join(from), directory.join(to))?,
            Self::Inherit { group, directories } => {
                directories.iter().try_for_each(|path| write::inherit_group(path, group))?
            }
            Self::Own { on_root_mismatch, group, directories } => {
                let ownership = Ownership { group, trusts_top: on_root_mismatch };
                directories.iter().try_for_each(|path| ownership::give(path, ownership))?;
            }
        }
        Ok(())
    }
}

fn empty(directory: &Path) -> io::Result<()> {
    fs::read_dir(directory)?.try_for_each(|entry| {
        let entry = entry?;
        if entry.file_type()?.is_dir() { fs::remove_dir_all(entry.path()) } else { fs::remove_file(entry.path()) }
    })
}

/// Whether this process needs the helper container.
pub fn is_needed() -> bool {
    !nix::unistd::Uid::effective().is_root()
}

pub(super) async fn run(runtime: &dyn Runtime, operation: &str, directories: &[PathBuf]) -> Result<(), Cause> {
    if directories.is_empty() {
        return Ok(());
    }
    let arguments = [COMMAND].into_iter().chain(operation.split_whitespace()).map(str::to_owned).collect();
    Ok(runtime.run_helper(arguments, directories).await?)
}

/// Removes a directory, including files that containers created as other users. A missing directory is not an error.
pub async fn remove(runtime: &dyn Runtime, directory: &Path) -> Result<(), Cause> {
    if !is_needed() {
        let directory = directory.to_owned();
        blocking(move || crate::mounts::unmount_inside(&directory)).await?;
    }
    let removed = match tokio::fs::remove_dir_all(directory).await {
        // Docker would follow a symbolic link and mount its target.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && is_needed() && !directory.is_symlink() => {
            run(runtime, "empty", &[directory.to_owned()]).await?;
            tokio::fs::remove_dir(directory).await
        }
        other => other,
    };
    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Cause::Remove { path: directory.to_owned(), error }),
        _ => Ok(()),
    }
}

/// Renames a path within `root` durably. Moving a directory to another parent needs the permission to write to it, which a
/// container may have taken away.
pub async fn rename(runtime: &dyn Runtime, root: &Path, from: &Path, to: &Path) -> Result<(), Cause> {
    match tokio::fs::rename(from, to).await {
        Err(error) if error.kind() == ErrorKind::PermissionDenied && is_needed() => {
            let relative =
                |path: &Path| Path::new(".").join(path.strip_prefix(root).unwrap_or(path)).display().to_string();
            let arguments = vec![COMMAND.to_owned(), "rename".to_owned(), relative(from), relative(to)];
            runtime.run_helper(arguments, &[root.to_owned()]).await?;
        }
        other => other?,
    }
    let root = root.to_owned();
    blocking(move || fs::File::open(root)?.sync_all()).await
}

/// Does the part of `plan` that needs root because of an fsGroup, and takes it out of `plan`.
pub async fn apply_ownership(
    runtime: &dyn Runtime,
    pod_dir: &Path,
    plan: &mut BTreeMap<String, Backing>,
    Ownership { group, trusts_top }: Ownership,
) -> Result<(), Cause> {
    let (mut inheriting, mut owned) = (Vec::new(), Vec::new());
    for (name, backing) in plan.iter_mut() {
        let directory = volume_directory(pod_dir, name);
        match backing {
            // Files inherit the group from then on, so token rotation needs no helper.
            Backing::Files(_) => {
                fs::create_dir_all(&directory)?;
                inheriting.push(directory);
            }
            Backing::Scratch => {
                if !directory.exists() {
                    write::scratch(&directory, None)?;
                }
                owned.push(directory);
            }
            Backing::Host { path, kind, open, given } if *given => {
                host_path::check(path, kind, *open)?;
                owned.push(path.clone());
                *given = false;
            }
            Backing::Host { .. } | Backing::Memory => {}
        }
    }
    plan.retain(|_, backing| *backing != Backing::Scratch);
    run(runtime, &format!("inherit {group}"), &inheriting).await?;
    run(runtime, &format!("own {} {group}", if trusts_top { "--on-root-mismatch" } else { "" }), &owned).await
}
