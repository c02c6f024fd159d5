//! The checker's requests to the store.

mod events;
mod saved;

pub use events::{EVENTS_LIMIT, EventSink, Transition};
pub use saved::Saved;

use futures::future::BoxFuture;
use kubus_api::host::{ClusterHostSpec, FailedCheck};
use kubus_api::problems::{NAMESPACE, SETTINGS_NAME, Settings, SettingsError};
use kubus_api::{Kind, Object};
use kubus_client::{Bus, BusError};
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The API servers, or a model of them.
pub trait Api: Sync {
    fn send(&self, request: ApiRequest) -> BoxFuture<'_, Result<Value, BusError>>;
}

impl Api for Bus {
    fn send(&self, request: ApiRequest) -> BoxFuture<'_, Result<Value, BusError>> {
        Box::pin(async move { Ok(codec::decode(&self.request_ok(request).await?)?) })
    }
}

/// Null if the object does not exist.
async fn request(api: &dyn Api, request: ApiRequest) -> Result<Value, BusError> {
    match api.send(request).await {
        Err(BusError::Api(error)) if error.reason == Reason::NotFound => Ok(Value::Null),
        other => other,
    }
}

async fn get(api: &dyn Api, path: &str) -> Result<Value, BusError> {
    request(api, ApiRequest::new(Method::Get, path)).await
}

async fn delete(api: &dyn Api, path: &str) -> Result<(), BusError> {
    request(api, ApiRequest::new(Method::Delete, path)).await.map(drop)
}

/// A damaged object is left out, so that it does not hide the others.
async fn list<K: Kind>(api: &dyn Api) -> Result<Vec<Object<K>>, BusError> {
    let list = api.send(ApiRequest::new(Method::Get, Object::<K>::collection_path(""))).await?;
    Ok(items(&list["items"]).filter_map(|item| Object::deserialize(item).ok()).collect())
}

/// Replaces an object's status, or creates the object with it. Either is one write. Returns its UID.
async fn put<K: Kind>(api: &dyn Api, object: &Object<K>) -> Result<String, BusError> {
    let patch = ApiRequest {
        content_type: "application/json-patch+json".to_owned(),
        body: codec::encode(&json!([{"op": "add", "path": "/status", "value": object.status}]))?.into(),
        ..ApiRequest::new(Method::Patch, object.status_path())
    };
    let mut written = request(api, patch).await?;
    if written.is_null() {
        let body = codec::encode(&json!(object))?.into();
        written =
            api.send(ApiRequest { body, ..ApiRequest::new(Method::Post, Object::<K>::collection_path("")) }).await?;
    }
    Ok(text(&written["metadata"]["uid"]).to_owned())
}

/// The findings of the control planes' supervisors, each once.
pub async fn failed_checks(api: &dyn Api) -> Result<Vec<FailedCheck>, BusError> {
    let hosts = list::<ClusterHostSpec>(api).await?;
    // A worker can write anything into its own status.
    let control_planes = hosts.into_iter().filter(|host| host.member().is_some());
    let published = control_planes.flat_map(|host| [host.status.failed_checks, host.status.failed_cluster_checks]);
    let checks = published.flatten();
    Ok(BTreeMap::from_iter(checks.map(|check| (check.name.clone(), check))).into_values().collect())
}

/// Reads the settings, and makes this cluster the owner of the new receivers. Also returns their names.
pub async fn claim_settings(
    bus: &Bus,
    cluster_id: &str,
) -> Result<Result<(Settings, Vec<String>), SettingsError>, BusError> {
    let path = format!("/api/v1/namespaces/{NAMESPACE}/secrets/{SETTINGS_NAME}");
    let secret = get(bus, &path).await?;
    let mut settings = match Settings::from_secret(&secret) {
        Ok(settings) => settings,
        Err(error) => return Ok(Err(error)),
    };
    let mut claimed = Vec::new();
    for (name, receiver) in settings.receivers.iter_mut().filter(|(_, receiver)| receiver.owner.is_none()) {
        receiver.owner = Some(cluster_id.to_owned());
        claimed.push(name.clone());
    }
    if !claimed.is_empty() {
        let body = codec::encode(&settings.to_secret(&secret))?.into();
        bus.request_ok(ApiRequest { body, ..ApiRequest::new(Method::Put, path) }).await?;
    }
    Ok(Ok((settings, claimed)))
}
