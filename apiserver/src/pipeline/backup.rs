//! Serves a backup in parts, each of which is encoded when the client pulls it.

use super::blocking::run_blocking;
use super::call::PathCall;
use super::parts::Source;
use super::{Api, store_error};
use bytes::Bytes;
use futures::StreamExt;
use kubus_proto::join::BACKUP_PATH;
use kubus_proto::parts::PART_BYTES;
use kubus_proto::{ApiError, ApiRequest, ApiResponse};
use kubus_storage::BackupPieces;

/// The query that asks for a backup that release 0.2.0 can read. It is built as a whole.
const OLD_FORMAT: &str = "format=2";

impl Api {
    /// Adapts the request of a client that cannot pull parts, and so is of release 0.2.0 or earlier.
    pub(crate) fn adapt_to_old_client(request: &mut ApiRequest) {
        if request.path == BACKUP_PATH {
            request.query = OLD_FORMAT.to_owned();
        }
    }

    /// Responds with a backup of the current state.
    pub(super) async fn backup(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        let pieces: BackupPieces = if call.query == OLD_FORMAT {
            Box::new(std::iter::once(self.store.backup().await.map_err(store_error)?))
        } else {
            self.store.backup_in_pieces().await.map_err(store_error)?
        };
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
