//! Sends the dashboard's own API requests, always with the credentials of the user who asked.

use super::session::Grant;
use crate::gateway::{AUDIT_ID, bus_error, header_text};
use http::{HeaderMap, header};
use kubus_client::{Bus, request_within};
use kubus_proto::request::Method;
use kubus_proto::user::{Credential, OnBehalf};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use serde_json::Value;
use std::sync::atomic::{AtomicUsize, Ordering};

/// How much one request of the dashboard may read from the API, in bytes. A diagnosis holds all of it in memory.
const READ_LIMIT_BYTES: usize = 128 << 20;

/// The API as one user sees it.
pub(super) struct User {
    bus: Bus,
    on_behalf: OnBehalf,
    user_agent: String,
    audit_id: String,
    read_bytes: AtomicUsize,
}

impl User {
    pub(super) fn new(bus: &Bus, on_behalf: OnBehalf, headers: &HeaderMap) -> Self {
        let (user_agent, audit_id) = (header_text(headers, header::USER_AGENT), header_text(headers, AUDIT_ID));
        Self { bus: bus.clone(), on_behalf, user_agent, audit_id, read_bytes: AtomicUsize::new(0) }
    }

    /// The same client with the credentials of `grant`.
    pub(super) fn with(self, grant: &Grant) -> Self {
        Self { on_behalf: grant.on_behalf(self.on_behalf.source_address.clone()), ..self }
    }

    pub(super) fn bus(&self) -> &Bus {
        &self.bus
    }

    pub(super) fn on_behalf(&self) -> &OnBehalf {
        &self.on_behalf
    }

    pub(super) async fn send(&self, mut request: ApiRequest) -> Result<ApiResponse, ApiError> {
        request.on_behalf = Some(self.on_behalf.clone());
        (request.user_agent, request.audit_id) = (self.user_agent.clone(), self.audit_id.clone());
        let Some(left) = READ_LIMIT_BYTES.checked_sub(self.read_bytes.load(Ordering::Relaxed)) else {
            let text = format!("the objects exceed {} MiB; select a namespace", READ_LIMIT_BYTES >> 20);
            return Err(ApiError::new(Reason::RequestEntityTooLarge, text));
        };
        let response = request_within(&self.bus, request, left).await.map_err(bus_error)?;
        self.read_bytes.fetch_add(response.body.len(), Ordering::Relaxed);
        Ok(response)
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value, ApiError> {
        self.call(ApiRequest::new(Method::Get, path)).await
    }

    pub(super) async fn write(&self, method: Method, path: &str, object: &Value) -> Result<Value, ApiError> {
        let body = codec::encode(object).map_err(|error| ApiError::new(Reason::InternalError, error.to_string()))?;
        self.call(ApiRequest { body: body.into(), ..ApiRequest::new(method, path) }).await
    }

    /// Returns the decoded response. A status code of 400 or above becomes an error.
    pub(super) async fn call(&self, request: ApiRequest) -> Result<Value, ApiError> {
        let path = request.path.clone();
        let response = self.send(request).await?;
        let value = match response.content_type.as_str() {
            "" => codec::decode(&response.body).map_err(|error| error.to_string()),
            _ => serde_json::from_slice(&response.body).map_err(|error| error.to_string()),
        };
        let value: Value = value.map_err(|error| {
            ApiError::new(Reason::InternalError, format!("cannot decode the response for {path}: {error}"))
        })?;
        if response.code >= 400 { Err(ApiError::from_status(&value)) } else { Ok(value) }
    }

    /// Fails unless the API server accepts the credentials, including their impersonation.
    pub(super) async fn require_authenticated(&self) -> Result<(), ApiError> {
        // Inside `kubus proxy` the connection is the administrator's, and a request needs no further credential.
        if self.on_behalf.credential == Credential::Anonymous && self.bus.identity() != "admin" {
            return Err(ApiError::unauthorized());
        }
        self.get("/version").await.map(drop)
    }
}
