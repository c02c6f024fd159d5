//! Release 0.4.0's ConfigMaps of problems, failed checks and the receivers' status. Each of their values is JSON.

use kubus_proto::ApiRequest;
use kubus_proto::codec::{
    CodecError, {self},
};
use kubus_proto::json::{
    text, {self},
};
use kubus_proto::request::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Their collection.
const CONFIG_MAPS_PATH: &str = "/api/v1/namespaces/kube-system/configmaps";
/// Marks those that have a namespace's problems by ID.
const HISTORY_LABEL: &str = "kubus.io/problems";
/// The one with a list of failed checks for each control plane, and one for the cluster.
pub const CHECKS_NAME: &str = "kubus-failed-checks";
/// The one with the status of each receiver.
pub const STATUS_NAME: &str = "kubus-receiver-status";
const HISTORY_NAME: &str = "kubus-problems";

/// The path of one of them.
pub fn path(name: &str) -> String {
    format!("{CONFIG_MAPS_PATH}/{name}")
}

/// Lists those with problems.
pub fn histories_request() -> ApiRequest {
    ApiRequest { query: format!("labelSelector={HISTORY_LABEL}"), ..ApiRequest::new(Method::Get, CONFIG_MAPS_PATH) }
}

/// The name of the ConfigMap with a namespace's problems, or with those outside any namespace.
pub fn history_name(namespace: &str) -> String {
    if namespace.is_empty() { HISTORY_NAME.to_owned() } else { format!("{HISTORY_NAME}.{namespace}") }
}

/// The inverse of [`history_name`].
pub fn history_namespace(name: &str) -> Option<&str> {
    let rest = name.strip_prefix(HISTORY_NAME)?;
    if rest.is_empty() { Some(rest) } else { rest.strip_prefix('.') }
}

/// The keys and values of a ConfigMap. A damaged value is left out, so that it does not hide the others.
pub fn entries<T: DeserializeOwned>(config_map: &Value) -> impl Iterator<Item = (String, T)> {
    json::entries(&config_map["data"])
        .filter_map(|(key, value)| Some((key.to_owned(), serde_json::from_str(text(value)).ok()?)))
}

/// Replaces the keys that `manager` has in a ConfigMap with those of the map `values`.
pub fn apply_request(name: &str, manager: &str, values: &Value) -> Result<ApiRequest, CodecError> {
    let data: Value = json::entries(values).map(|(key, value)| (key, value.to_string())).collect();
    let mut object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
    if history_namespace(name).is_some() {
        object["metadata"]["labels"] = json!({HISTORY_LABEL: "true"});
    }
    Ok(ApiRequest {
        query: format!("fieldManager={manager}&force=true"),
        content_type: "application/apply-patch+yaml".to_owned(),
        body: codec::encode(&object)?.into(),
        ..ApiRequest::new(Method::Patch, path(name))
    })
}
