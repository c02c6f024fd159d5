//! Rewrites a store at startup when the encrypted resources or their keys have changed.
//!
//! sled keeps overwritten data in its file until it reuses the space, so the rows are copied to a new database and the
//! old one is deleted. A file that is merely too large is compacted later (`store/compaction.rs`), to keep startup fast
//! after a power failure.

use super::open::Damage;
use super::start::StartError;
use super::types::{Entry, ProposalError};
use crate::encryption::Keyring;
use crate::state::State;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::layout::{self, Applied, LoadError, Sealing};
use crate::store::staging::Staged;
use crate::store::{SledDisk, StoreDirs, records};
use openraft::EntryPayload;
use std::sync::Arc;

/// Batch size for copying the log, in bytes.
const BATCH_BYTES: usize = 4 << 20;

/// Whether the store must be rewritten for `keyring`. Fails if a key is missing or there is not enough free space.
pub(super) fn is_due(disk: &SledDisk, keyring: &Keyring) -> Result<bool, LoadError> {
    if !sealing_differs(disk, keyring)? {
        return Ok(false);
    }
    let needed_bytes = 2 * disk.row_bytes()?;
    require_space(disk.has_room_for(needed_bytes), needed_bytes)?;
    Ok(true)
}

/// Without enough space the rewrite does not start, since a full disk also harms other processes.
fn require_space(has_room: bool, needed_bytes: u64) -> Result<(), DiskError> {
    if has_room {
        return Ok(());
    }
    let needed_mib = needed_bytes.div_ceil(1 << 20);
    Err(DiskError::Failed(format!("re-encrypting it needs {needed_mib} MiB of free space in addition to the reserve")))
}

/// Whether the store's encryption differs from `keyring`. An empty store adopts `keyring`.
fn sealing_differs(disk: &SledDisk, keyring: &Keyring) -> Result<bool, LoadError> {
    let (found, wanted) = (layout::sealing(disk)?, Sealing::of(keyring));
    keyring.require(&found.keys)?;
    if found == wanted {
        return Ok(false);
    }
    let is_empty = disk.range(&[], &[u8::MAX]).next().is_none();
    if is_empty {
        let mut batch = Batch::default();
        layout::mark_sealing(&mut batch, &wanted);
        disk.write(batch)?;
    }
    Ok(!is_empty)
}

/// Copies the store into the spare directory, switches to the copy and returns it.
pub(super) fn run(
    dirs: &StoreDirs,
    old: SledDisk,
    state: &State,
    applied: &Applied,
    keyring: &Keyring,
) -> Result<SledDisk, Damage> {
    tracing::info!(objects = state.len(), "the encryption configuration changed; rewriting the store");
    let prepare = |source| Damage::Refused(StartError::Prepare { path: dirs.data_dir().to_owned(), source });
    // An error in the new store leaves the old one intact.
    let fresh = SledDisk::open(&dirs.spare().map_err(prepare)?);
    let fresh = fresh.map_err(|error| Damage::Refused(StartError::Open(error)))?;
    if let Err(error) = copy(&old, &fresh, state, applied, keyring) {
        drop(fresh);
        // Free the space of the partial copy. If that fails, the next start removes it.
        _ = dirs.spare();
        return Err(Damage::Load(error));
    }
    dirs.prepare().and_then(|switch| switch.commit()).map_err(prepare)?;
    drop(old);
    dirs.spare().map_err(prepare)?;
    Ok(fresh)
}

fn copy(
    old: &SledDisk,
    fresh: &SledDisk,
    state: &State,
    applied: &Applied,
    keyring: &Keyring,
) -> Result<(), LoadError> {
    let mut batch = Batch::default();
    for name in [layout::VOTE, layout::PURGED, layout::FORMAT, layout::STORE_ID] {
        let key = layout::meta_key(name);
        if let Some(row) = old.get(&key)? {
            batch.put(key, row);
        }
    }
    for row in old.range(&layout::log_key(0), &layout::log_end()) {
        let (key, row) = row?;
        batch.put(key, sealed(row, keyring)?);
        if batch.bytes >= BATCH_BYTES {
            fresh.write(std::mem::take(&mut batch))?;
        }
    }
    layout::mark_sealing(&mut batch, &Sealing::of(keyring));
    fresh.write(batch)?;
    let records = records::of_state(Arc::new(state.clone()), old as &dyn Disk, keyring);
    Staged::write(fresh, applied.generation, records, keyring)?.commit(fresh, applied, keyring)?;
    Ok(fresh.sync()?)
}

/// Re-encrypts a log row with `keyring`.
fn sealed(row: Vec<u8>, keyring: &Keyring) -> Result<Vec<u8>, LoadError> {
    let entry = super::log::entry_of(&row)?;
    let EntryPayload::Normal(proposal) = &entry.payload else { return Ok(row) };
    let proposal = proposal.renew(keyring).map_err(|error| match error {
        ProposalError::Unseal(error) => LoadError::Unseal(error),
        ProposalError::Decode(error) => LoadError::Row(error),
        ProposalError::Encode(error) => LoadError::Encode(error),
    })?;
    let entry = Entry { payload: EntryPayload::Normal(proposal), ..entry };
    Ok(rmp_serde::to_vec(&entry)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::Limits;
    use crate::store::{SLACK_BYTES, is_bloated};

    #[test]
    fn what_must_be_written_anew_needs_space() {
        for (has_room, expected) in [(true, Some(())), (false, None)] {
            assert_eq!(require_space(has_room, 600 << 20).ok(), expected, "has room {has_room}");
        }
    }

    #[test]
    fn a_file_that_is_mostly_empty_shrinks() {
        let home = tempfile::tempdir().expect("a directory");
        let dirs = StoreDirs::within(home.path());
        let disk = SledDisk::open(&dirs.current().expect("a directory")).expect("opens");
        let keyring = Keyring::default();
        let row = |i: u64| layout::log_key(i);
        for remove in [false, true] {
            for i in (0..6_000).step_by(100) {
                let mut batch = Batch::default();
                (i..i + 100)
                    .for_each(|i| if remove { batch.remove(row(i)) } else { batch.put(row(i), vec![i as u8; 10_000]) });
                disk.write(batch).expect("writes");
            }
            disk.sync().expect("syncs");
            assert_eq!(is_bloated(&disk, SLACK_BYTES).expect("reads"), remove);
            assert!(!is_due(&disk, &keyring).expect("reads"), "its replica need not wait for that");
        }
        let mut batch = Batch::default();
        batch.put(layout::meta_key(layout::VOTE), vec![1, 2, 3]);
        disk.write(batch).expect("writes");
        let (state, applied) = layout::load(&disk, Limits::default(), &keyring).expect("loads");
        let Ok(disk) = run(&dirs, disk, &state, &applied, &keyring) else { panic!("the rewrite failed") };
        let file = disk.file_bytes().expect("reads");
        assert!(!is_bloated(&disk, SLACK_BYTES).expect("reads") && file < 16 << 20, "{file}");
        assert_eq!(disk.get(&layout::meta_key(layout::VOTE)).expect("reads"), Some(vec![1, 2, 3]));
    }
}
