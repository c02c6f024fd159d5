//! Relays a restore's reads of the encrypted backups to a control plane. Nothing of them goes through Raft.

use super::call::PathCall;
use super::{Api, response};
use kubus_proto::path::query_pairs;
use kubus_proto::{ApiError, ApiResponse, Reason};
use kubus_telemetry::{OffsiteQuery, offsite_listener, query_node};

impl Api {
    pub(super) async fn offsite(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        let Some((_, request)) = query_pairs(&call.query).into_iter().find(|(name, _)| name == "request") else {
            return Err(ApiError::new(Reason::BadRequest, "the parameter request is missing"));
        };
        let query = OffsiteQuery { request };
        let status = self.store.status();
        let mut members = status.members;
        // Its own host first, which is known to run.
        members.sort_by_key(|member| *member != status.id);
        for member in members {
            if let Ok(found) = query_node(self.nodes()?, &offsite_listener(member), &query).await {
                return response::value(200, &found);
            }
        }
        // Not 503, which clients take for a fault of this API server and repeat until their deadline.
        Err(ApiError::new(Reason::Conflict, "no control plane's operations process responds; see: kubus status"))
    }
}
