//! Opens a replica's store, and moves a damaged one aside.

use super::start::{RaftOptions, StartError};
use super::watermark::{Mark, Watermark};
use super::{backup, rewrite, verify};
use crate::encryption::UnsealError;
use crate::state::Limits;
use crate::store::disk::{Disk, DiskError};
use crate::store::journal::{self, JournaledDisk};
use crate::store::layout::{self, LoadError};
use crate::store::{CHECK_INTERVAL, CompactingDisk, OpenError, SLACK_BYTES, SledDisk, StoreDirs};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

/// How long opening a store may take, plus a second per MiB. sled can loop forever on a damaged file.
const OPEN_TIMEOUT: Duration = Duration::from_secs(20);
/// New name of a damaged store's directory, followed by a timestamp.
const DAMAGED_DIRECTORY: &str = "store.damaged";
/// Marker file that records why the store was moved aside.
const DAMAGED_MARKER: &str = "DAMAGED";
/// Has the reason why the last start could not open a store that stays in place. `kubus status` prints it.
const ERROR_FILE: &str = "store.error";

/// What is read from disk before any task starts.
pub(super) struct Opened {
    pub disk: Arc<dyn Disk>,
    pub state: crate::state::State,
    pub applied: layout::Applied,
    pub watermark: Arc<Watermark>,
}

/// Why a store cannot be used.
pub(super) enum Damage {
    Open(OpenError),
    Load(LoadError),
    /// The store itself may be intact.
    Refused(StartError),
}

/// The commands that replace the store of member `id`.
pub(super) fn remedy(id: u64) -> String {
    format!(
        "if the other control planes have a quorum, run `kubus member repair {id}`; \
         otherwise restore a backup with `kubus recover --backup FILE` (`kubus status` names the last one)"
    )
}

/// Runs `read` over a store of `bytes` on a thread of its own, since sled may panic or hang on a damaged one.
pub fn guarded<T: Send + 'static>(
    bytes: u64,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RecvTimeoutError> {
    let (sender, result) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || _ = sender.send(read()));
    result.recv_timeout(OPEN_TIMEOUT + Duration::from_secs(bytes >> 20))
}

/// Opens and verifies the store.
pub(super) async fn run(options: &RaftOptions, watermark: PathBuf) -> Result<Opened, StartError> {
    let result = open_with_timeout(options, watermark).await;
    let file = options.data_dir.join(ERROR_FILE);
    // Without a store, the directory may be the mount point of a missing disk.
    let has_store = StoreDirs::within(&options.data_dir).file_bytes().is_ok();
    // The log has the error too.
    _ = match &result {
        Err(error) if has_store => std::fs::write(file, error.to_string()),
        _ => std::fs::remove_file(file),
    };
    result
}

async fn open_with_timeout(options: &RaftOptions, watermark: PathBuf) -> Result<Opened, StartError> {
    let (moved, dirs) = (options.clone(), StoreDirs::within(&options.data_dir));
    let backup_bytes = options.restore.as_ref().and_then(|file| file.metadata().ok()).map_or(0, |file| file.len());
    let bytes = dirs.file_bytes().unwrap_or(0) + backup_bytes;
    let opened = tokio::task::spawn_blocking(move || guarded(bytes, move || open_or_move(&moved, &watermark))).await;
    match opened.map_err(|error| StartError::Raft(error.to_string()))? {
        Ok(opened) => opened,
        Err(RecvTimeoutError::Disconnected) => Err(move_away(options, "sled panicked while reading it".to_owned())),
        Err(RecvTimeoutError::Timeout) => {
            let text =
                format!("reading it timed out, so it is damaged unless the disk is very slow; {}", remedy(options.id));
            Err(unusable(&dirs, ErrorKind::TimedOut, text))
        }
    }
}

/// Builds an error that leaves the store in place.
fn unusable(dirs: &StoreDirs, kind: ErrorKind, text: String) -> StartError {
    StartError::Open(OpenError::Io { folder: dirs.data_dir().to_owned(), source: std::io::Error::new(kind, text) })
}

fn open(dirs: &StoreDirs, options: &RaftOptions, watermark: &Path) -> Result<Opened, Damage> {
    let keyring = &*options.keyring;
    let prepare = |source| Damage::Refused(StartError::Prepare { path: dirs.data_dir().to_owned(), source });
    let bad_watermark = |source| Damage::Refused(StartError::Prepare { path: watermark.to_owned(), source });
    let recorded = Mark::read(watermark).map_err(bad_watermark)?;
    if recorded.is_some() && dirs.file_bytes().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        let text =
            format!("it is missing. If its disk is not mounted, mount it. If it is lost: {}", remedy(options.id));
        return Err(Damage::Refused(unusable(dirs, ErrorKind::NotFound, text)));
    }
    let mut disk = SledDisk::open(&dirs.current().map_err(prepare)?).map_err(Damage::Open)?;
    if let Some(text) = verify::newer_format(&disk).map_err(Damage::Load)? {
        return Err(Damage::Refused(unusable(dirs, ErrorKind::Unsupported, text)));
    }
    let is_due = rewrite::is_due(&disk, keyring).map_err(Damage::Load)?;
    if layout::is_new(&disk).map_err(|error| Damage::Load(error.into()))? {
        // An older store gets none, so that its release can take over again even after a crash.
        journal::enable(dirs.data_dir()).map_err(prepare)?;
        if let Some(file) = &options.restore {
            backup::restore(file, &disk, options).map_err(|error| Damage::Refused(error.into()))?;
        }
    }
    let (state, applied) = layout::load(&disk, Limits::default(), keyring).map_err(Damage::Load)?;
    let found = verify::progress(&disk, &applied, recorded).map_err(Damage::Load)?;
    let store_id = found.store_id.or(recorded.and_then(|mark| mark.store_id)).unwrap_or_else(rand::random);
    verify::migrate(&disk, &state, store_id).map_err(Damage::Load)?;
    let watermark = Watermark::create(watermark, Mark { store_id: Some(store_id), ..found }).map_err(bad_watermark)?;
    // Removes what a crash left of a compaction. Not earlier: it could have been the only good copy.
    dirs.spare().map_err(prepare)?;
    if is_due {
        disk = rewrite::run(dirs, disk, &state, &applied, keyring)?;
    } else {
        layout::remove_other_generations(&disk, applied.generation).map_err(|error| Damage::Load(error.into()))?;
    }
    let disk = CompactingDisk::new(disk, dirs.clone(), SLACK_BYTES, CHECK_INTERVAL);
    let disk: Arc<dyn Disk> = match JournaledDisk::wrap(disk, dirs.data_dir()) {
        Ok(journaled) => Arc::new(journaled),
        Err(plain) => Arc::new(plain),
    };
    Ok(Opened { disk, state, applied, watermark })
}

/// Returns the description of the damage, or the error to report if the store is not damaged.
fn classify(id: u64, damage: Damage) -> Result<String, StartError> {
    match damage {
        Damage::Refused(error) => Err(error),
        Damage::Load(LoadError::Unseal(source @ UnsealError::Key { .. })) => Err(StartError::Keys { id, source }),
        Damage::Load(LoadError::Disk(source @ DiskError::Failed(_))) => Err(StartError::Disk { id, source }),
        Damage::Load(LoadError::Disk(DiskError::Damaged(reason))) => Ok(reason),
        Damage::Load(error) => Ok(error.to_string()),
        Damage::Open(OpenError::Damaged { reason, .. }) => Ok(reason),
        Damage::Open(error) => Err(StartError::Open(error)),
    }
}

/// Converts a failure into a start error. A damaged store is moved aside and a marker file is written.
pub(super) fn refuse(options: &RaftOptions, damage: Damage) -> StartError {
    match classify(options.id, damage) {
        Ok(reason) => move_away(options, reason),
        Err(error) => error,
    }
}

/// Opens the store, unless an earlier start found it damaged.
fn open_or_move(options: &RaftOptions, watermark: &Path) -> Result<Opened, StartError> {
    let (id, dirs, note) = (options.id, StoreDirs::within(&options.data_dir), options.data_dir.join(DAMAGED_MARKER));
    match std::fs::read_to_string(&note) {
        Ok(note) => return Err(StartError::WasDamaged { id, note: note.trim().to_owned() }),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(source) => return Err(StartError::Prepare { path: note, source }),
    }
    open(&dirs, options, watermark).map_err(|damage| refuse(options, damage))
}

fn move_away(options: &RaftOptions, reason: String) -> StartError {
    let (dirs, note) = (StoreDirs::within(&options.data_dir), options.data_dir.join(DAMAGED_MARKER));
    let moved_to = options.data_dir.join(format!("{DAMAGED_DIRECTORY}-{}", (options.clock)()));
    let text = format!("apiserver {}: {reason}; moved to {}\n", options.id, moved_to.display());
    // Write the marker first: without it, a missing store would be mistaken for that of a new member.
    let moved = dirs.current().and_then(|directory| {
        std::fs::write(&note, text)?;
        std::fs::File::open(&note)?.sync_all()?;
        std::fs::File::open(&options.data_dir)?.sync_all()?;
        std::fs::rename(directory, &moved_to)
    });
    match moved {
        Ok(()) => StartError::Damaged { id: options.id, reason, moved_to },
        Err(source) => StartError::Prepare { path: options.data_dir.clone(), source },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_damaged_store_is_moved_away() {
        let directory = || PathBuf::from("store");
        let full = || std::io::Error::from(ErrorKind::StorageFull);
        let table = [
            (false, Damage::Load(DiskError::Failed("no space left on device".to_owned()).into())),
            (true, Damage::Load(DiskError::Damaged("a part is missing".to_owned()).into())),
            (true, Damage::Load(LoadError::Key)),
            (true, Damage::Load(UnsealError::Damaged.into())),
            (false, Damage::Open(OpenError::Io { folder: directory(), source: full() })),
            (true, Damage::Open(OpenError::Damaged { folder: directory(), reason: "torn".to_owned() })),
            (false, Damage::Refused(StartError::Prepare { path: directory(), source: full() })),
        ];
        for (row, (is_moved, damage)) in table.into_iter().enumerate() {
            let result = classify(1, damage);
            assert_eq!(result.is_ok(), is_moved, "row {row}: {result:?}");
        }
    }
}
