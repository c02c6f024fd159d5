//! The replicas on a node: which round each has, and what becomes of them.

use super::RoundId;
use super::frames::Synced;
use super::lineage;
use super::replica_room::Reception;
use super::subvolumes::{Top, in_namespace};
use crate::image::{FILES, btrfs};
use crate::old_copies::{hold, set_aside_replica, set_aside_until_purged};
use crate::room;
use crate::staging::{Staging, lock, rename_durably};
use crate::volume::Volume;
use kubus_api::lineage::Lineage;
use kubus_proto::sized_volumes::{Format, Size};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

const DIRECTORY: &str = ".standbys";
/// One file for all replicas, so that one rename commits a round of several.
const LEDGER: &str = "rounds.json";

/// A volume that this node has or gets a replica of.
#[derive(Clone, Debug)]
pub struct Target {
    /// The name of its directory.
    pub directory: String,
    /// The size of its claim.
    pub bytes: u64,
}

impl Target {
    /// A replica takes the disk as it fills, whatever its class does.
    pub(super) fn size(&self) -> Size {
        Size { format: Format::Btrfs, bytes: Format::Btrfs.image_bytes(self.bytes), is_thin: true }
    }
}

/// What is only in memory.
#[derive(Default)]
pub(super) struct Session {
    /// Keeps the image mounted between rounds, so that Btrfs can free the deleted snapshots.
    pub mount: Option<File>,
    /// How many differences in a row `btrfs receive` has refused.
    pub refusals: u32,
    pub reception: Option<Reception>,
}

/// The caller works on a replica with one thread at a time.
pub struct Replicas {
    root: PathBuf,
    /// By the names of the directories. It has only what is on the disk.
    ledger: Mutex<BTreeMap<String, Synced>>,
    /// Held while the ledger is written, which must not keep its readers waiting.
    writer: Mutex<()>,
    sessions: Mutex<BTreeMap<String, Session>>,
}

fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read_ledger(root: &Path) -> io::Result<BTreeMap<String, Synced>> {
    Ok(serde_json::from_slice(&fs::read(root.join(DIRECTORY).join(LEDGER))?)?)
}

/// Without the ledger, nothing tells a replica's complete round from a partial one, or shows that another node has it.
fn hold_all(root: &Path, cause: &io::Error) {
    let entries = fs::read_dir(root.join(DIRECTORY)).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.path().is_dir()) {
        let replica = entry.path();
        match hold(&replica, &root.join(entry.file_name()), None) {
            Ok(()) => tracing::warn!(?replica, %cause, "cannot read the standbys' ledger; keeping a replica aside"),
            Err(error) => tracing::error!(?replica, %cause, %error, "cannot keep a replica aside that has no ledger"),
        }
    }
}

impl Replicas {
    /// Those among the local volumes in `root`. The ledger is written before the first replica is created.
    pub fn open(root: &Path) -> Self {
        let mut ledger = read_ledger(root).inspect_err(|error| hold_all(root, error)).unwrap_or_default();
        ledger.retain(|directory, _| root.join(DIRECTORY).join(directory).is_dir());
        Self { root: root.to_owned(), ledger: Mutex::new(ledger), writer: Mutex::default(), sessions: Mutex::default() }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn replica(&self, directory: &str) -> Volume {
        Volume::within(&self.root, &self.root.join(DIRECTORY).join(directory))
    }

    pub fn exists(&self, directory: &str) -> bool {
        self.replica(directory).directory().is_dir()
    }

    /// The newest synced round of a replica.
    pub fn round(&self, directory: &str) -> Option<RoundId> {
        self.synced(directory).map(|synced| synced.round)
    }

    /// The lineage of that round.
    pub fn lineage(&self, directory: &str) -> Lineage {
        self.synced(directory).map(|synced| synced.lineage).unwrap_or_default()
    }

    pub(super) fn synced(&self, directory: &str) -> Option<Synced> {
        guard(&self.ledger).get(directory).filter(|_| self.exists(directory)).cloned()
    }

    pub(super) fn session<T>(&self, directory: &str, change: impl FnOnce(&mut Session) -> T) -> T {
        change(guard(&self.sessions).entry(directory.to_owned()).or_default())
    }

    pub(super) fn record(&self, change: impl FnOnce(&mut BTreeMap<String, Synced>)) -> io::Result<()> {
        let _writer = guard(&self.writer);
        let mut ledger = guard(&self.ledger).clone();
        change(&mut ledger);
        let directory = self.root.join(DIRECTORY);
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
        let next = directory.join(LEDGER).with_extension("next");
        let mut file = File::create(&next)?;
        file.write_all(&serde_json::to_vec(&ledger)?)?;
        file.sync_data()?;
        rename_durably(&next, &directory.join(LEDGER))?;
        *guard(&self.ledger) = ledger;
        Ok(())
    }

    pub(super) fn forget(&self, directory: &str) -> io::Result<()> {
        // Unmounting takes a while.
        let session = guard(&self.sessions).remove(directory);
        drop(session);
        self.record(|ledger| _ = ledger.remove(directory))
    }

    /// Gives a replica the files of its round.
    fn unpack(&self, target: &Target, synced: Synced) -> io::Result<()> {
        let snapshot = synced.snapshot;
        // The former primary may have counted further rounds on the last branch.
        let lineage = synced.lineage.branch(RoundId::new(snapshot.random).to_string());
        let replica = self.replica(&target.directory);
        in_namespace(&self.root, |namespace| {
            let top = namespace.mount(&replica)?;
            remove_all_but(&top, Some(snapshot))?;
            btrfs(&["subvolume", "snapshot"], &[&top.snapshot_path(snapshot), &top.path.join(FILES)])?;
            top.record_lineage(&lineage)?;
            top.sync()?;
            // The node's upkeep tries again once a pod has it.
            if let Err(error) = room::fit(&replica, &top.image, target.size()) {
                tracing::warn!(directory = target.directory, %error, "cannot resize a replica");
            }
            Ok(())
        })
    }

    /// Makes a replica the volume. Its snapshot stays, so that the former primary can get a difference.
    pub fn promote(&self, target: &Target) -> io::Result<()> {
        let synced = self.synced(&target.directory).ok_or_else(|| io::Error::other("the replica has no round"))?;
        self.unpack(target, synced)?;
        let directory = self.root.join(&target.directory);
        set_aside_until_purged(&directory)?;
        rename_durably(self.replica(&target.directory).directory(), &directory)?;
        self.forget(&target.directory)
    }

    /// Makes a volume the replica. If it has writes that are in no round, it is kept aside instead.
    pub fn demote(&self, target: &Target) -> io::Result<()> {
        let volume = Volume::at(&self.root.join(&target.directory));
        let synced = in_namespace(&self.root, |namespace| {
            let top = namespace.mount(&volume)?;
            top.sync()?;
            let listing = top.list()?;
            let lineage = top.lineage()?;
            let round = listing.oldest_round().filter(|round| listing.is_unchanged_since(*round));
            Ok(round.map(|round| Synced { round, snapshot: round, lineage }))
        })?;
        let Some(synced) = synced else { return self.keep_aside(target) };
        self.set_aside(target, false)?;
        self.record(|ledger| _ = ledger.insert(target.directory.clone(), synced))?;
        let _lock = lock(volume.directory())?;
        rename_durably(volume.directory(), self.replica(&target.directory).directory())
    }

    /// Makes a former primary's volume an old copy that only a purge removes. It has at least the data of its last round, so
    /// a restore of the claim may use it.
    pub fn keep_aside(&self, target: &Target) -> io::Result<()> {
        let volume = Volume::at(&self.root.join(&target.directory));
        // An image that does not mount is kept too.
        let round = in_namespace(&self.root, |namespace| namespace.mount(&volume)?.list()).ok();
        let time = round.and_then(|listing| listing.oldest_round()).map(RoundId::time);
        if let Err(error) = volume.trim() {
            tracing::debug!(directory = target.directory, %error, "an old copy keeps its reserved blocks");
        }
        hold(volume.directory(), volume.directory(), time)
    }

    /// Makes a replica an old copy, which expires. With `is_current`, a restore of the claim may use it.
    pub fn set_aside(&self, target: &Target, is_current: bool) -> io::Result<()> {
        let time = self.round(&target.directory).map(RoundId::time);
        let directory = self.root.join(&target.directory);
        self.hand_over(target, |replica| set_aside_replica(replica, &directory, if is_current { time } else { None }))
    }

    /// Makes a replica a volume's directory, which `take` moves elsewhere. One without a round has nothing to keep.
    pub fn hand_over(&self, target: &Target, take: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let Some(synced) = self.synced(&target.directory) else { return self.discard(&target.directory) };
        self.unpack(target, synced)?;
        let replica = self.replica(&target.directory);
        if let Err(error) = replica.trim() {
            tracing::debug!(directory = target.directory, %error, "an old copy keeps its reserved blocks");
        }
        take(replica.directory())?;
        self.forget(&target.directory)
    }

    pub fn discard(&self, directory: &str) -> io::Result<()> {
        self.forget(directory)?;
        if !self.exists(directory) {
            return Ok(());
        }
        // It is removed when this is dropped, or after a crash.
        let staging = Staging::new(&self.root)?;
        fs::rename(self.replica(directory).directory(), staging.path())
    }
}

/// Deletes every subvolume of a replica but one snapshot. A broken stream leaves a partial one, under any name.
pub(super) fn remove_all_but(top: &Top, snapshot: Option<RoundId>) -> io::Result<()> {
    let kept = snapshot.map(RoundId::snapshot);
    let names =
        fs::read_dir(&top.path)?.map(|entry| entry.map(|entry| entry.file_name().to_string_lossy().into_owned()));
    if names
        .collect::<io::Result<Vec<_>>>()?
        .iter()
        .all(|name| Some(name) == kept.as_ref() || name == crate::view::VIEWS || name == lineage::LINK)
    {
        return Ok(());
    }
    top.sync()?;
    let listing = top.list()?;
    top.delete(listing.0.iter().map(|subvolume| &subvolume.path).filter(|path| Some(*path) != kept.as_ref()))
}
