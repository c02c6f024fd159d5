//! Serves a backup in parts, each of which is encoded when the client pulls it.

use super::blocking::run_blocking;
use super::call::PathCall;
use super::parts::Source;
use super::{Api, store_error};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::parts::PART_BYTES;
use kubus_proto::{ApiError, ApiResponse};
use kubus_storage::BackupPieces;

impl Api {
    /// Responds with a backup of the current state.
    pub(super) async fn backup(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        let pieces = self.store.backup_in_pieces().await.map_err(store_error)?;
        let parts = futures::stream::try_unfold(pieces, |mut pieces| {
            run_blocking("cannot encode the backup", move || next_part(&mut pieces).map(|part| (part, pieces)))
        });
        let flow = self.path_flow(call, &self.store.state());
        self.respond_in_parts(Source { parts: parts.boxed(), field: None, content_type: "", flow, shows: None })
    }
}

/// Joins pieces, which may have been compressed to very little, until they fill a part.
fn next_part(pieces: &mut BackupPieces) -> Option<Bytes> {
    let mut part = Vec::from(pieces.next()?);
    while part.len() < PART_BYTES
        && let Some(piece) = pieces.next()
    {
        part.extend_from_slice(&piece);
    }
    Some(part.into())
}
