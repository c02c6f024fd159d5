//! The controller's requests to the Kubernetes API.

use crate::Key;
use k8s_openapi::api::core::v1::Secret;
use kubus_api::{Kind, Object};
use kubus_client::{Bus, BusError, stored};
use kubus_gateway_api::key_of;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};

pub const CLASSES_PATH: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const JSON_PATCH: &str = "application/json-patch+json";
const MANAGER: &str = "fieldManager=kubus-acme";

pub fn unless_missing<T>(result: Result<T, BusError>) -> Result<Option<T>, BusError> {
    match result {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(None),
        other => other.map(Some),
    }
}

pub async fn get_secret(bus: &Bus, (namespace, name): &Key) -> Result<Option<Secret>, BusError> {
    let request = ApiRequest::new(Method::Get, format!("/api/v1/namespaces/{namespace}/secrets/{name}"));
    Ok(unless_missing(bus.request_ok(request).await)?.map(|body| stored::decode(&body)).transpose()?)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Write,
    DryRun,
}

/// Creates a Secret, or replaces the version that was read. Both fail if another client has written it meanwhile.
pub async fn put_secret(bus: &Bus, secret: &Secret, mode: Mode) -> Result<(), BusError> {
    let (namespace, name) = key_of(&secret.metadata);
    let path = format!("/api/v1/namespaces/{namespace}/secrets");
    let request = match secret.metadata.resource_version {
        Some(_) => ApiRequest::new(Method::Put, format!("{path}/{name}")),
        None => ApiRequest::new(Method::Post, path),
    };
    let query = if mode == Mode::DryRun { format!("{MANAGER}&dryRun=All") } else { MANAGER.to_owned() };
    bus.request_ok(ApiRequest { query, body: codec::encode(&json!(secret))?.into(), ..request }).await.map(drop)
}

async fn send(bus: &Bus, request: ApiRequest) -> Result<Value, BusError> {
    Ok(codec::decode(&bus.request_ok(request).await?)?)
}

pub async fn list(bus: &Bus, path: &str) -> Result<Vec<Value>, BusError> {
    let list = send(bus, ApiRequest::new(Method::Get, path)).await?;
    Ok(items(&list["items"]).cloned().collect())
}

pub async fn delete(bus: &Bus, path: &str) -> Result<(), BusError> {
    unless_missing(bus.request_ok(ApiRequest::new(Method::Delete, path)).await).map(drop)
}

async fn patch(bus: &Bus, path: &str, patch: &Value) -> Result<Value, BusError> {
    let request = ApiRequest {
        query: MANAGER.to_owned(),
        content_type: JSON_PATCH.to_owned(),
        body: codec::encode(patch)?.into(),
        ..ApiRequest::new(Method::Patch, path)
    };
    send(bus, request).await
}

/// Replaces the status of `object`, or creates the object with it. Returns its uid.
pub async fn write_status<K: Kind>(bus: &Bus, object: &Object<K>) -> Result<String, BusError> {
    let replacement = json!([{"op": "add", "path": "/status", "value": object.status}]);
    let patched = unless_missing(patch(bus, &object.status_path(), &replacement).await)?;
    let written = match patched {
        Some(written) => written,
        None => {
            let request = ApiRequest::new(Method::Post, Object::<K>::collection_path(object.namespace()));
            let body = codec::encode(&json!(object))?.into();
            send(bus, ApiRequest { query: MANAGER.to_owned(), body, ..request }).await?
        }
    };
    Ok(text(&written["metadata"]["uid"]).to_owned())
}
