//! Tells a node agent that starts whether its node has an agent already, as the original of a cloned host does.

use super::call::PathCall;
use super::{Api, response};
use kubus_proto::{ApiError, ApiResponse, Reason, subject};
use kubus_telemetry::{AddressQuery, query_node};
use std::time::Duration;

/// NATS reports at once that no agent is connected, except for one whose host has just failed.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

impl Api {
    pub(super) async fn running_agent(&self, call: &PathCall) -> Result<ApiResponse, ApiError> {
        let Some(node) = subject::node_of(&call.caller.identity) else {
            return Err(ApiError::new(Reason::Forbidden, "only a node can ask for its running agent"));
        };
        let queried = tokio::time::timeout(QUERY_TIMEOUT, query_node(self.nodes()?, node, &AddressQuery {})).await;
        response::value(200, &queried.ok().and_then(Result::ok))
    }
}
