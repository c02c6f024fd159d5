//! Reads stored objects, and builds the operations that change them.

use super::Input;
use crate::crd::registry;
use crate::error::internal;
use crate::objects::{decode_stored, encode_for_store};
use kubus_api::{GROUP, Kind, Object, VERSION};
use kubus_proto::json::{self, text};
use kubus_proto::kinds::config_map;
use kubus_proto::time::timestamp;
use kubus_proto::{ApiError, KindRow, rng};
use kubus_storage::state::{Action, Key, Op, Require, State};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const NAMESPACE: &str = "kube-system";

/// An object of a built-in kind. An operation on it fails if it has changed since it was read.
pub(super) struct Stored {
    pub key: Key,
    pub object: Value,
    revision: u64,
}

impl Stored {
    pub fn label(&self, key: &str) -> Option<&str> {
        self.object["metadata"]["labels"][key].as_str()
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.object["metadata"]["annotations"][key].as_str()
    }

    /// The keys of a ConfigMap, with their values read as JSON. A damaged value is left out, as 0.4.0 did.
    pub fn entries<T: DeserializeOwned>(&self) -> Vec<(String, T)> {
        let decode = |(key, value): (&String, &Value)| Some((key.clone(), serde_json::from_str(text(value)).ok()?));
        json::entries(&self.object["data"]).filter_map(decode).collect()
    }

    pub fn delete(&self) -> Op {
        Op { key: self.key.clone(), require: Require::revision(self.revision), action: Action::Delete }
    }

    /// `None` if the object has no such annotation.
    pub fn remove_annotations(&self, row: &KindRow, is_old: impl Fn(&str) -> bool) -> Result<Option<Op>, ApiError> {
        if !json::entries(&self.object["metadata"]["annotations"]).any(|(key, _)| is_old(key)) {
            return Ok(None);
        }
        let mut object = self.object.clone();
        if let Value::Object(annotations) = &mut object["metadata"]["annotations"] {
            annotations.retain(|key, _| !is_old(key));
        }
        let action = Action::Put(encode_for_store(row, &object)?);
        Ok(Some(Op { key: self.key.clone(), require: Require::revision(self.revision), action }))
    }
}

/// All objects of a cluster-wide kind.
pub(super) fn all(state: &State, row: &KindRow) -> Result<Vec<Stored>, ApiError> {
    list(state, row, None, |_| true)
}

/// The ConfigMaps in `kube-system` with such a name.
pub(super) fn config_maps(state: &State, has_name: impl Fn(&str) -> bool) -> Result<Vec<Stored>, ApiError> {
    list(state, &config_map::ROW, Some(NAMESPACE), has_name)
}

fn list(
    state: &State,
    row: &KindRow,
    namespace: Option<&str>,
    has_name: impl Fn(&str) -> bool,
) -> Result<Vec<Stored>, ApiError> {
    let resource = row.resource_key();
    let mut found = Vec::new();
    for (name, stored) in state.list(&resource, namespace, None) {
        if has_name(&name.name) {
            let key = Key::new(resource.as_str(), &*name.namespace, &*name.name);
            found.push(Stored { key, object: decode_stored(stored)?, revision: stored.revision });
        }
    }
    Ok(found)
}

fn key_of<K: Kind>(name: &str) -> Key {
    Key::new(format!("{GROUP}/{}", K::PLURAL), "", name)
}

/// An object of one of Kubus' cluster-wide kinds.
pub(super) fn get<K: Kind>(state: &State, name: &str) -> Result<Option<Object<K>>, ApiError> {
    let Some(stored) = state.get(&key_of::<K>(name)) else { return Ok(None) };
    serde_json::from_value(decode_stored(stored)?).map(Some).map_err(|error| internal(K::PLURAL, &error))
}

/// The same, or a new object.
pub(super) fn get_or_new<K: Kind>(state: &State, name: &str) -> Result<Object<K>, ApiError> {
    Ok(get::<K>(state, name)?.unwrap_or_else(|| Object::new("", name, K::default())))
}

/// Creates or replaces an object of one of Kubus' cluster-wide kinds.
pub(super) fn put<K: Kind>(input: &Input<'_>, object: &Object<K>) -> Result<Op, ApiError> {
    let kind = registry::find(input.state, GROUP, VERSION, K::PLURAL);
    let kind = kind.ok_or_else(|| internal(K::PLURAL, &"the CRD is not installed"))?;
    let key = key_of::<K>(object.name());
    let mut new = json!(object);
    let require = match input.state.get(&key) {
        Some(stored) => Require::revision(stored.revision),
        None => {
            new["metadata"]["uid"] = json!(rng::uuid().to_string());
            new["metadata"]["creationTimestamp"] = json!(timestamp(input.now));
            new["metadata"]["generation"] = json!(1);
            Require::absent()
        }
    };
    Ok(Op { key, require, action: Action::Put(encode_for_store(kind.row(), &new)?) })
}
