//! A node's snapshots. Each is a whole copy outside its volume, so it takes none of the volume's space and outlives it.

use crate::deleted;
use crate::image::{FILES, Image};
use crate::space::Space;
use crate::staging::{Staging, rename_durably};
use crate::volume::Volume;
use kubus_proto::local_snapshots::{DIRECTORY, SNAPSHOT_LIMIT, State};
use kubus_proto::sized_volumes::Format;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The file with a snapshot's [`State`].
const RECORD: &str = "snapshot.json";
/// The field of that file with the name of the volume's directory. Release 0.4.0 did not write it.
const SOURCE: &str = "source";

/// The snapshots on a node's disk.
#[derive(Clone, Debug)]
pub struct Snapshots {
    /// The directory of the local volumes.
    root: PathBuf,
}

impl Snapshots {
    /// Those among the local volumes in `root`.
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    fn directory(&self, id: &str) -> PathBuf {
        self.root.join(DIRECTORY).join(id)
    }

    /// The snapshots that are ready, by ID.
    pub fn list(&self) -> BTreeMap<String, State> {
        let mut ready = BTreeMap::new();
        for entry in fs::read_dir(self.root.join(DIRECTORY)).into_iter().flatten().flatten() {
            let record = fs::read(entry.path().join(RECORD)).unwrap_or_default();
            if let (Ok(id), Ok(state)) = (entry.file_name().into_string(), serde_json::from_slice(&record)) {
                ready.insert(id, state);
            }
        }
        ready
    }

    /// Takes a snapshot of `source`, unless this one exists. If the volume's format has no point in time, `has_been_used`
    /// must tell whether a pod has had the volume at any moment since this call began.
    pub fn take(&self, id: &str, source: &Volume, has_been_used: impl Fn() -> bool + Sync) -> io::Result<()> {
        if self.directory(id).exists() {
            return Ok(());
        }
        // A recovery may have brought back a request from before the snapshot's deletion.
        if self.deleted_source(id).is_some() {
            return self.undelete(id);
        }
        self.copy(id, source, has_been_used).inspect_err(|error| {
            if error.kind() == io::ErrorKind::StorageFull {
                self.purge_oldest_deleted();
            }
        })
    }

    /// Makes room for the next attempt. A rotation of snapshots must not fail because of those that it has deleted.
    fn purge_oldest_deleted(&self) {
        let with_time = |entry: fs::DirEntry| {
            let id = entry.file_name().into_string().ok()?;
            self.deleted_source(&id)?;
            Some((entry.metadata().ok()?.modified().ok()?, id))
        };
        let entries = fs::read_dir(self.root.join(deleted::DIRECTORY)).into_iter().flatten().flatten();
        if let Some((_, id)) = entries.filter_map(with_time).min()
            && deleted::purge(&self.root, &id).is_ok()
        {
            tracing::warn!(snapshot = id, "purging a deleted snapshot early, to make room for a new one");
        }
    }

    fn copy(&self, id: &str, source: &Volume, has_been_used: impl Fn() -> bool + Sync) -> io::Result<()> {
        if self.list().len() >= SNAPSHOT_LIMIT {
            return Err(io::Error::other(format!("the node has {SNAPSHOT_LIMIT} snapshots; delete some")));
        }
        let inode = || source.directory().symlink_metadata().ok().filter(fs::Metadata::is_dir).map(|found| found.ino());
        let Some(first_inode) = inode() else {
            return Err(io::Error::other("the volume has no data on its node: no pod has used it yet, or it is lost"));
        };
        let view = source.view()?;
        let time =
            SystemTime::UNIX_EPOCH.elapsed().map_or(0, |time| i64::try_from(time.as_nanos()).unwrap_or(i64::MAX));
        let check = || {
            if !view.is_stable() && has_been_used() {
                let problem = "a pod uses the volume, so a copy would not be one point in time";
                return Err(io::Error::other(format!("{problem}; {}", remedy(view.is_block()))));
            }
            if !view.is_stable() && inode() != Some(first_inode) {
                return Err(io::Error::other("the volume was deleted or replaced while it was copied"));
            }
            Space::measure(&self.root)?.require_reserve()
        };
        check()?;
        let staging = Staging::new(&self.root)?;
        if view.is_block() {
            view.copy_to(&Image::new(staging.path(), Format::Block).path, check)?;
        } else {
            fs::create_dir(staging.path().join(FILES))?;
            view.copy_to(&staging.path().join(FILES), check)?;
        }
        check()?;
        let mut record = serde_json::to_value(State::Ready { time, block: view.is_block() })?;
        record[SOURCE] = source.directory().file_name().unwrap_or_default().to_string_lossy().into();
        fs::write(staging.path().join(RECORD), record.to_string())?;
        drop(view);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.root.join(DIRECTORY))?;
        staging.commit(&self.directory(id))
    }

    fn deleted_directory(&self, id: &str) -> PathBuf {
        self.root.join(deleted::DIRECTORY).join(id)
    }

    /// If the node keeps this deleted snapshot, the name of the directory that it was taken of. That may be empty.
    pub fn deleted_source(&self, id: &str) -> Option<String> {
        let record = fs::read(self.deleted_directory(id).join(RECORD)).ok()?;
        let record: serde_json::Value = serde_json::from_slice(&record).unwrap_or_default();
        Some(record[SOURCE].as_str().unwrap_or_default().to_owned())
    }

    /// Brings a deleted snapshot back. It may be repeated.
    pub fn undelete(&self, id: &str) -> io::Result<()> {
        if self.directory(id).exists() {
            return Ok(());
        }
        rename_durably(&self.deleted_directory(id), &self.directory(id))
    }

    fn keep_deleted(&self, id: &str) -> io::Result<()> {
        deleted::create_directory(&self.root)?;
        // Its lifetime is counted from this time.
        File::open(self.directory(id))?.set_modified(SystemTime::now())?;
        rename_durably(&self.directory(id), &self.deleted_directory(id))
    }

    /// Moves a snapshot to the kept data, after the copies that read it. A missing one is not an error.
    pub fn delete(&self, id: &str) -> io::Result<()> {
        let directory = self.directory(id);
        if !directory.exists() {
            return Ok(());
        }
        let _no_new_reader = crate::staging::lock(&directory)?;
        let _no_reader =
            File::open(directory.join(FILES)).ok().map(|files| files.lock().map(|()| files)).transpose()?;
        match self.keep_deleted(id) {
            Err(error) if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                tracing::warn!(snapshot = id, "the disk is full, so a deleted snapshot is not kept");
            }
            result => return result,
        }
        // First, so that no part of it is ever listed. This needs no free space.
        match fs::remove_file(directory.join(RECORD)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => fs::remove_dir_all(&directory),
        }
    }
}

/// How to get a copy of a volume that has no point in time while pods use it.
pub(crate) fn remedy(is_block: bool) -> String {
    let needs = if is_block {
        "a node that keeps its local volumes on XFS or Btrfs"
    } else {
        "a Btrfs claim, as from `kubus volume convert`"
    };
    format!("stop its pods, or use {needs}")
}
