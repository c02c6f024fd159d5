//! Ends a session on all gateways. They store nothing themselves, so the API servers keep the list of ended sessions.

use super::session::{self, SessionId};
use crate::Gateway;
use crate::gateway::bus_error;
use kubus_api::SESSION_PATH;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};

/// Returns whether the session has ended.
async fn send(gateway: &Gateway, method: Method, session: &SessionId) -> Result<bool, ApiError> {
    let query = format!("id={}&expires={}", session.id, session.expires_s);
    let request = ApiRequest { query, ..ApiRequest::new(method, SESSION_PATH) };
    let body = gateway.bus()?.request_ok(request).await.map_err(bus_error)?;
    codec::decode(&body).map_err(|error| ApiError::new(Reason::InternalError, error.to_string()))
}

pub(super) async fn end(gateway: &Gateway, session: &SessionId) -> Result<(), ApiError> {
    send(gateway, Method::Delete, session).await.map(drop)
}

/// Fails with 401 if the session has signed out, and with another code while that is unknown.
pub(super) async fn refuse_ended(gateway: &Gateway, session: &SessionId) -> Result<(), ApiError> {
    match send(gateway, Method::Get, session).await {
        Ok(true) => Err(session::ended()),
        // An API server of release 0.6.0 forbids the paths that it does not know.
        Err(error) if error.reason == Reason::Forbidden => Ok(()),
        result => result.map(drop),
    }
}
