//! Changes a record that the API servers share in a ConfigMap of `kube-system`.

use super::members::{ATTEMPTS, read};
use super::{Api, call, internal};
use kubus_proto::kinds::config_map;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use kubus_storage::state::{Key, State};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Reads a record, and its ConfigMap's revision if that exists.
type Load<T> = fn(&State) -> Result<(T, Option<u64>), ApiError>;

/// The key of the ConfigMap `name`.
pub(super) fn key_of(name: &str) -> Key {
    Key::new(config_map::ROW.resource_key(), "kube-system", name)
}

/// The record in the entry `key` of the encoded ConfigMap `name`.
pub(super) fn record_of<T: DeserializeOwned>(name: &str, key: &str, encoded: &[u8]) -> Result<T, ApiError> {
    let map: Value = call::decode(encoded)?;
    let record = serde_json::from_str(map["data"][key].as_str().unwrap_or("{}"));
    record.map_err(|error| internal(&format!("the ConfigMap {name} is damaged"), &error))
}

impl Api {
    /// Applies `change` to the JSON in the entry `key` of the ConfigMap `name`. After a conflict, it is applied again.
    pub(super) async fn change_config_map<T: Clone + PartialEq + Serialize + Send>(
        &self,
        name: &str,
        key: &str,
        load: Load<T>,
        change: impl Fn(&mut T, &State) -> Result<(), ApiError> + Send,
    ) -> Result<(), ApiError> {
        for _ in 0..ATTEMPTS {
            let state = self.current();
            let (before, revision) = load(&state)?;
            let mut record = before.clone();
            change(&mut record, &state)?;
            if record == before {
                return Ok(());
            }
            let metadata = json!({"name": name, "resourceVersion": revision.map(|revision| revision.to_string())});
            let body = codec::encode(&json!({"metadata": metadata, "data": {key: json!(record).to_string()}}));
            let body = body.map_err(|error| internal("a ConfigMap cannot be encoded", &error))?.into();
            let (method, object) = if revision.is_some() { (Method::Put, name) } else { (Method::Post, "") };
            let path = ResourcePath::of(&config_map::ROW, "kube-system", object, "");
            let response = self.self_request(ApiRequest { body, ..ApiRequest::new(method, path) }).await;
            if response.code != 409 {
                return read(&response).map(drop);
            }
        }
        let text = format!("many hosts are changing the ConfigMap {name} at once; try again");
        Err(ApiError::new(Reason::ServiceUnavailable, text))
    }
}
