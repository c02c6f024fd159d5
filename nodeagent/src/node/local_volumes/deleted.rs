//! The kept data on a node's disk. A deleted volume is `.deleted/UID/data`, by the uid of its PersistentVolume, and a deleted
//! snapshot is `.deleted/ID`. The modification time of an entry is that of the deletion. Old copies are in `.replaced/`.

use super::annotation;
use super::kept::{Kept, Record};
use crate::pod::volumes::{Cause, helper};
use crate::record_file;
use crate::runtime::Runtime;
use crate::weak_map::WeakMap;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kubus_api::kept_data::Kind;
use kubus_api::standby::VolumeStandby;
use kubus_proto::local_data::{DELETED_VOLUMES, PURGE_PREFIX};
use kubus_proto::sized_volumes::{Format, capacity_bytes, is_sized, is_thin};
use kubus_volumes::deleted::{DIRECTORY, PURGING, purge};
use kubus_volumes::old_copies::{self, OldCopy};
use kubus_volumes::{Snapshots, Space, rename_durably};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::SystemTime;

/// A disk is nearly full if less than a tenth of its inodes are free, and also fewer than this.
const RESERVE_INODES: u64 = 100_000;

const DATA: &str = "data";
const RECORD: &str = "volume.json";

/// One removal at a time on each node.
static SWEEPS: LazyLock<WeakMap<tokio::sync::Mutex<()>>> = LazyLock::new(WeakMap::default);

/// Held while another task creates an entry, which must not be taken for a leftover.
static CREATION: Mutex<()> = Mutex::new(());

/// The uids whose purge `node` requests, as release 0.4.0 does. Later ones ask the host's supervisor, if it has one.
pub fn purge_requests(node: &Node) -> Vec<&str> {
    let keys = node.metadata.annotations.iter().flat_map(BTreeMap::keys);
    keys.filter_map(|key| key.strip_prefix(PURGE_PREFIX)).collect()
}

/// What `node` lists now.
pub fn listed(node: &Node) -> Option<&str> {
    annotation(&node.metadata, DELETED_VOLUMES)
}

/// The kept data on a node's disk.
#[derive(Clone)]
pub struct Deleted {
    /// The directory of the local volumes.
    root: PathBuf,
}

impl Deleted {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    fn entry(&self, name: &str) -> PathBuf {
        self.root.join(DIRECTORY).join(name)
    }

    fn names(&self) -> impl Iterator<Item = String> + use<> {
        let entries = fs::read_dir(self.root.join(DIRECTORY)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok())
    }

    /// The kept data, oldest first.
    pub fn list(&self) -> Vec<Kept> {
        let deleted = self.names().filter(|name| !name.ends_with(PURGING)).filter_map(|uid| self.read(uid));
        let mut kept: Vec<Kept> = deleted.chain(old_copies::list(&self.root).iter().map(from_copy)).collect();
        kept.sort_by(|a, b| (a.since, &a.uid).cmp(&(b.since, &b.uid)));
        kept
    }

    fn read(&self, uid: String) -> Option<Kept> {
        let entry = self.entry(&uid);
        let since = Timestamp::try_from(entry.metadata().ok()?.modified().ok()?).ok()?;
        if let Some(source) = Snapshots::new(&self.root).deleted_source(&uid) {
            let record = Record::from_directory(&source);
            return Some(Kept { uid, kind: Kind::DeletedSnapshot, since, expires: true, record });
        }
        entry.join(DATA).symlink_metadata().ok()?;
        // Data whose record is damaged still expires.
        let record = record_file::read(&entry.join(RECORD)).ok().flatten().unwrap_or_default();
        Some(Kept { uid, kind: Kind::DeletedClaim, since, expires: true, record })
    }

    /// Changes when an entry is added or removed, also by another process.
    pub fn version(&self) -> [Option<SystemTime>; 2] {
        [DIRECTORY, old_copies::DIRECTORY].map(|name| self.root.join(name).metadata().ok()?.modified().ok())
    }

    /// Moves the directory `path` of a deleted volume here. It may be repeated.
    pub async fn keep(&self, runtime: &dyn Runtime, volume: &PersistentVolume, path: &Path) -> Result<(), Cause> {
        if path.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(());
        }
        let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
        let record = Record {
            volume: volume.metadata.name.clone().unwrap_or_default(),
            path: path.to_owned(),
            namespace: claim.namespace.unwrap_or_default(),
            claim: claim.name.unwrap_or_default(),
            claim_uid: claim.uid.unwrap_or_default(),
            format: Format::from_volume(volume).map(|format| format.name().to_owned()),
            bytes: is_sized(volume).then(|| capacity_bytes(volume)),
            thin: is_thin(volume),
            is_newer: false,
            data_time: None,
        };
        let entry = self.entry(volume.metadata.uid.as_deref().unwrap_or(&record.volume));
        let prepared = entry.clone();
        let prepare = move || write_record(&prepared, &record);
        let prepared: io::Result<()> = tokio::task::spawn_blocking(prepare).await.map_err(io::Error::other)?;
        let moved = match prepared {
            Ok(()) => helper::rename(runtime, &self.root, path, &entry.join(DATA)).await,
            Err(error) => Err(Cause::Io(error)),
        };
        match moved {
            // Deleting a claim must still free a disk that has no room for the record.
            Err(Cause::Io(error)) if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) => {
                tracing::warn!(path = %path.display(), "the disk is full, so a deleted volume is not kept");
                helper::remove(runtime, path).await
            }
            other => other,
        }
    }

    /// Moves the replica of a deleted claim here, as if this node had been its primary. It may be repeated.
    pub fn keep_replica(&self, object: &VolumeStandby, replica: &Path, is_newer: bool) -> io::Result<()> {
        let spec = &object.spec;
        let record = Record {
            volume: object.name().to_owned(),
            path: self.root.join(&spec.directory),
            namespace: spec.claim.namespace.clone(),
            claim: spec.claim.name.clone(),
            claim_uid: object.name().trim_start_matches("pvc-").to_owned(),
            format: Some(Format::Btrfs.name().to_owned()),
            bytes: Some(spec.bytes),
            thin: true,
            is_newer,
            data_time: None,
        };
        let entry = self.entry(&format!("{}-{}", object.uid(), spec.epoch));
        let _creation = CREATION.lock().unwrap_or_else(PoisonError::into_inner);
        write_record(&entry, &record)?;
        rename_durably(replica, &entry.join(DATA))
    }

    /// Where the directory of a deleted claim is.
    pub fn data(&self, kept: &Kept) -> PathBuf {
        self.entry(&kept.uid).join(DATA)
    }

    /// Moves a kept directory back to its volume's path.
    pub async fn put_back(&self, runtime: &dyn Runtime, kept: &Kept) -> Result<(), Cause> {
        helper::rename(runtime, &self.root, &self.data(kept), &kept.record.path).await
    }

    /// Gives a volume up. [`Self::sweep`] removes its files.
    pub fn discard(&self, uid: &str) {
        if let Err(error) = purge(&self.root, uid) {
            tracing::warn!(uid, %error, "cannot purge kept data");
        }
    }

    /// Discards the entries without data, which an undo or an interrupted [`Self::keep`] leaves.
    pub fn discard_leftovers(&self) {
        let Ok(_creation) = CREATION.try_lock() else { return };
        let is_empty = |name: &String| {
            self.entry(name).join(DATA).symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
                && Snapshots::new(&self.root).deleted_source(name).is_none()
        };
        self.names().filter(|name| !name.ends_with(PURGING) && is_empty(name)).for_each(|name| self.discard(&name));
    }

    /// Whether any files of this volume are left.
    pub fn has_files_of(&self, uid: &str) -> bool {
        self.names().any(|name| name.trim_end_matches(PURGING) == uid)
    }

    pub fn needs_sweep(&self) -> bool {
        self.names().any(|name| name.ends_with(PURGING))
    }

    /// Removes the files of discarded volumes. Returns false if some are left.
    pub async fn sweep(&self, runtime: &dyn Runtime) -> bool {
        let _only = SWEEPS.get(&self.root.to_string_lossy(), Default::default).lock_owned().await;
        let mut is_done = true;
        for name in self.names().filter(|name| name.ends_with(PURGING)).collect::<Vec<_>>() {
            if let Err(error) = helper::remove(runtime, &self.entry(&name)).await {
                tracing::warn!(%error, "cannot purge a deleted volume; retrying");
                is_done = false;
            }
        }
        is_done
    }

    /// Whether the disk of the volumes is nearly full. Eviction may be off, or watch another disk.
    pub fn is_short_of_space(&self) -> bool {
        let lacks_inodes = nix::sys::statvfs::statvfs(&self.root)
            .is_ok_and(|disk| disk.files_free() < RESERVE_INODES.min(disk.files() / 10));
        lacks_inodes || Space::measure(&self.root).is_ok_and(Space::needs_purge)
    }
}

fn write_record(entry: &Path, record: &Record) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(entry)?;
    let mut file = fs::File::create(entry.join(RECORD))?;
    file.write_all(&serde_json::to_vec(record)?)?;
    file.sync_all()
}

fn from_copy(copy: &OldCopy) -> Kept {
    let since = Timestamp::from_millisecond(copy.time_ms).unwrap_or_default();
    let data_time = copy.moved_ms.and_then(|time| Timestamp::from_millisecond(time).ok());
    let record = Record { bytes: copy.image_bytes(), data_time, ..Record::from_directory(&copy.name) };
    Kept { uid: copy.id(), kind: Kind::OldCopy, since, expires: copy.expires, record }
}
