//! Typed requests for the objects of hosts and settings.

use crate::refusal::unless;
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub async fn send<T: DeserializeOwned>(bus: &Bus, request: ApiRequest) -> anyhow::Result<T> {
    Ok(serde_json::from_value(codec::decode(&bus.request_ok(request).await?)?)?)
}

fn with_body(method: Method, path: &str, body: &Value) -> anyhow::Result<ApiRequest> {
    Ok(ApiRequest { body: codec::encode(body)?.into(), ..ApiRequest::new(method, path) })
}

/// `None` if it does not exist.
pub async fn get<T: DeserializeOwned>(bus: &Bus, path: &str) -> anyhow::Result<Option<T>> {
    unless(Reason::NotFound, send(bus, ApiRequest::new(Method::Get, path)).await)
}

pub async fn create<T: DeserializeOwned>(bus: &Bus, path: &str, object: Value) -> anyhow::Result<T> {
    send(bus, with_body(Method::Post, path, &object)?).await
}

/// Sends a merge patch.
pub async fn patch<T: DeserializeOwned>(bus: &Bus, path: &str, patch: Value) -> anyhow::Result<T> {
    let content_type = "application/merge-patch+json".to_owned();
    send(bus, ApiRequest { content_type, ..with_body(Method::Patch, path, &patch)? }).await
}

/// Server-side apply, which also creates the object.
pub async fn apply<T: DeserializeOwned>(bus: &Bus, path: &str, manager: &str, object: Value) -> anyhow::Result<T> {
    let content_type = "application/apply-patch+yaml".to_owned();
    let query = format!("fieldManager={manager}&force=true");
    send(bus, ApiRequest { content_type, query, ..with_body(Method::Patch, path, &object)? }).await
}

/// Deletes the object if it exists and meets the `preconditions`.
pub async fn delete(bus: &Bus, path: &str, preconditions: Value) -> anyhow::Result<()> {
    let request = with_body(Method::Delete, path, &serde_json::json!({"preconditions": preconditions}))?;
    unless(Reason::Conflict, unless(Reason::NotFound, send::<Value>(bus, request).await)).map(drop)
}
