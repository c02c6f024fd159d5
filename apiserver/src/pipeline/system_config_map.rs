//! Changes a record that the API servers share in a ConfigMap of `kube-system`.

use super::members::{ATTEMPTS, read};
use super::{Api, internal};
use kubus_proto::kinds::config_map;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use kubus_storage::state::State;
use serde::Serialize;
use serde_json::json;

/// Reads a record, and its ConfigMap's revision if that exists.
type Load<T> = fn(&State) -> Result<(T, Option<u64>), ApiError>;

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
