//! Requests that the API server or a supervisor is expected to refuse at times.

use kubus_client::BusError;
use kubus_proto::Reason;

/// The error of a supervisor whose release is older than a request.
pub const UNKNOWN_REQUEST: &str = "this host's release does not know the request";

/// The result of a request, or `None` if the API server refused it for `reason`.
pub fn unless<T>(reason: Reason, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(BusError::Api(refusal)) if refusal.reason == reason) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}
