//! get: one object.

use super::call::Call;
use super::options::Freshness;
use super::response::{self, Accept};
use super::{Api, RETRY_AFTER_SECONDS, store_error, table};
use crate::tasks::node_leases;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, ApiResponse, Reason, clock};
use kubus_storage::state::State;
use serde_json::json;
use std::sync::Arc;

impl Api {
    /// Serves a GET of one object in the requested format.
    pub(super) async fn get(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let state = self.state(Freshness::of_get(&call.query)?).await?;
        call.authorize(&state)?;
        let mut object = state.stored(&call.key()).ok_or_else(|| call.not_found())?.load();
        if node_leases::may_include(call.row(), &call.path.namespace) {
            object = node_leases::renewed(object, &self.usage);
        }
        let items = self.convert_for_request(call, vec![object.bytes.clone()], object.revision).await?;
        let Some(bytes) = items.first() else { return Err(call.not_found()) };
        match call.accept {
            Accept::Objects | Accept::Stream => Ok(response::bytes(200, bytes.clone())),
            Accept::Metadata => table::partial_one(bytes),
            Accept::Table(include) => {
                let metadata = json!({"resourceVersion": object.revision.to_string()});
                table::table(call.row(), &items, &metadata, include, clock::now())
            }
        }
    }

    /// The state to serve a read from. Fails with 504 for a revision that the cluster has not reached.
    pub(super) async fn state(&self, freshness: Freshness) -> Result<Arc<State>, ApiError> {
        let state = self.store.state();
        if is_enough(freshness, state.revision()) {
            return Ok(state);
        }
        self.store.barrier().await.map_err(store_error)?;
        let state = self.store.state();
        let wanted = match freshness {
            Freshness::NotOlderThan(wanted) | Freshness::Exact(wanted) if state.revision() < wanted => wanted,
            _ => return Ok(state),
        };
        let message = format!("Too large resource version: {wanted}, current: {}", state.revision());
        let cause = Cause {
            reason: "ResourceVersionTooLarge".to_owned(),
            message: "Too large resource version".to_owned(),
            field: String::new(),
        };
        Err(ApiError {
            causes: vec![cause],
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::Timeout, message)
        })
    }
}

/// Whether a replica at `revision` can serve the read without a read barrier.
fn is_enough(freshness: Freshness, revision: u64) -> bool {
    let wanted = match freshness {
        Freshness::Newest => return false,
        Freshness::Any => 0,
        Freshness::NotOlderThan(wanted) | Freshness::Exact(wanted) => wanted,
    };
    // A replica that has not received the log yet would look like an empty cluster.
    revision > 0 && revision >= wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_knows_nothing_asks_first() {
        for (freshness, revision, expected) in [
            (Freshness::Any, 0, false),
            (Freshness::Any, 1, true),
            (Freshness::Newest, 9, false),
            (Freshness::NotOlderThan(0), 0, false),
            (Freshness::NotOlderThan(5), 4, false),
            (Freshness::NotOlderThan(5), 5, true),
            (Freshness::Exact(5), 6, true),
        ] {
            assert_eq!(is_enough(freshness, revision), expected, "{freshness:?} at {revision}");
        }
    }
}
