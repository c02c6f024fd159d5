//! Verifies a store before use: format, log and watermark. `layout::load` checks the objects' digest.

use super::log::entry_of;
use super::state_machine::decode_applied;
use super::types::LogId;
use super::watermark::Mark;
use crate::state::State;
use crate::store::disk::{Batch, Disk, DiskError};
use crate::store::format::{FORMAT, ROUND_FORMAT};
use crate::store::layout::{self, Applied, LoadError};
use openraft::entry::RaftEntry;

/// Returns an error message if a newer release wrote the store.
pub(super) fn newer_format(disk: &dyn Disk) -> Result<Option<String>, LoadError> {
    let found = layout::meta(disk, layout::FORMAT)?.unwrap_or(1);
    if found == ROUND_FORMAT {
        return Ok(None);
    }
    Ok(kubus_proto::format::check("store", found, FORMAT).err().map(|error| error.to_string()))
}

/// Reads the whole log and returns how far the store goes. Fails if entries are missing or the store is behind `watermark`.
pub(super) fn progress(disk: &dyn Disk, applied: &Applied, watermark: Option<Mark>) -> Result<Mark, LoadError> {
    let damaged = |reason: String| Err(DiskError::Damaged(reason).into());
    let (mut last, _) = decode_applied(&applied.raft)?;
    let purged: Option<LogId> = layout::meta(disk, layout::PURGED)?;
    let next = |id: Option<LogId>| id.map_or(0, |id| id.index + 1);
    let mut expected = next(purged);
    for row in disk.range(&layout::log_key(expected), &layout::log_end()) {
        let id = entry_of(&row?.1)?.log_id();
        // After a snapshot, the log continues where the state ends.
        if (id.index != expected && id.index != next(last)) || id.index > next(last) {
            return damaged(format!("log entries before {} are missing", id.index));
        }
        (expected, last) = (id.index + 1, last.max(Some(id)));
    }
    let store = Mark { store_id: layout::meta(disk, layout::STORE_ID)?, vote: layout::meta(disk, layout::VOTE)?, last };
    watermark.and_then(|watermark| watermark.loss(&store)).map_or(Ok(store), damaged)
}

/// Brings a verified store to the current format, and syncs it: after a crash, part of it may be only in the page cache.
pub(super) fn migrate(disk: &dyn Disk, state: &State, store_id: u64) -> Result<(), LoadError> {
    let is_current = layout::meta(disk, layout::FORMAT)? == Some(FORMAT) && layout::digest(disk)?.is_some();
    if !is_current || layout::meta(disk, layout::STORE_ID)? != Some(store_id) {
        let mut batch = Batch::default();
        layout::put_meta(&mut batch, layout::FORMAT, &FORMAT);
        layout::put_meta(&mut batch, layout::STORE_ID, &store_id);
        layout::mark_digest(&mut batch, state.revision(), state.digest());
        disk.write(batch)?;
    }
    Ok(disk.sync()?)
}
