//! Asks the API server about a request before the gateway parses an expensive body, so that a client that is refused
//! anyway costs no more than reading its bytes.

use crate::gateway::bus_error;
use bytes::Bytes;
use kubus_client::{Bus, request_within};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason};

/// A body up to this size is parsed in less time than a further request takes.
const CHEAP_BYTES: usize = 16 * 1024;
/// Stands in for the body. It is no MessagePack, so an API server responds with 400 where it would have read the real one.
const PREFLIGHT_BODY: &[u8] = &[0xc1];
/// The largest response to a preflight request.
const RESPONSE_LIMIT_BYTES: usize = 4 << 20;

/// Whether the body may have YAML aliases, with which a short text expands to megabytes.
pub(crate) fn may_expand(content_type: &str, body: &[u8]) -> bool {
    body.contains(&b'&') && body.contains(&b'*') && content_type.to_ascii_lowercase().contains("yaml")
}

/// The API server's response to `request`, if `body` is expensive and the response does not depend on it.
pub(crate) async fn early_response(
    bus: &Bus,
    request: &ApiRequest,
    body: &[u8],
) -> Result<Option<ApiResponse>, ApiError> {
    if body.len() <= CHEAP_BYTES && !may_expand(&request.content_type, body) {
        return Ok(None);
    }
    let preflight =
        ApiRequest { id: uuid::Uuid::new_v4(), body: Bytes::from_static(PREFLIGHT_BODY), ..request.clone() };
    let response = Box::pin(request_within(bus, preflight, RESPONSE_LIMIT_BYTES)).await.map_err(bus_error)?;
    Ok((response.code != Reason::BadRequest.code()).then_some(response))
}
