//! The controller's requests to the Kubernetes API.

use crate::Key;
use k8s_openapi::api::core::v1::Secret;
use kubus_acme_types::internal::{
    CHALLENGES_ANNOTATION, Challenge, NamespaceState, STATE_KEY, STATE_LABEL, STATE_PATH,
};
use kubus_client::{Bus, BusError, stored};
use kubus_gateway_api::internal::key_of;
use kubus_proto::ingress::OWN_CLASS;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::json;

pub const CLASSES_PATH: &str = "/apis/networking.k8s.io/v1/ingressclasses";
const MANAGER: &str = "fieldManager=kubus-acme";

fn unless_missing<T>(result: Result<T, BusError>) -> Result<Option<T>, BusError> {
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

/// Saves the state of a namespace, or deletes it.
pub async fn save_state(bus: &Bus, namespace: &str, state: Option<&NamespaceState>) -> Result<(), BusError> {
    let name = format!("kubus-acme-{namespace}");
    let path = format!("{STATE_PATH}/{name}");
    let Some(state) = state else {
        return unless_missing(bus.request_ok(ApiRequest::new(Method::Delete, path)).await).map(drop);
    };
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {STATE_KEY: json!(state).to_string()},
        "metadata": {"name": name, "labels": {STATE_LABEL: namespace}}});
    let request = ApiRequest {
        query: format!("{MANAGER}&force=true"),
        content_type: "application/apply-patch+yaml".to_owned(),
        body: codec::encode(&object)?.into(),
        ..ApiRequest::new(Method::Patch, path)
    };
    bus.request_ok(request).await.map(drop)
}

/// Replaces the challenges that the Ingress controllers serve.
pub async fn publish_challenges(bus: &Bus, challenges: &[&Challenge]) -> Result<(), BusError> {
    let value = (!challenges.is_empty()).then(|| json!(challenges).to_string());
    let request = ApiRequest {
        query: MANAGER.to_owned(),
        content_type: "application/merge-patch+json".to_owned(),
        body: codec::encode(&json!({"metadata": {"annotations": {CHALLENGES_ANNOTATION: value}}}))?.into(),
        ..ApiRequest::new(Method::Patch, format!("{CLASSES_PATH}/{OWN_CLASS}"))
    };
    bus.request_ok(request).await.map(drop)
}
