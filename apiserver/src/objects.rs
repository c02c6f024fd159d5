//! Objects between their decoded form and the store.

use crate::error::internal;
use bytes::Bytes;
use kubus_proto::request::OBJECT_LIMIT_BYTES;
use kubus_proto::{ApiError, KindRow, Reason, codec};
use kubus_schema::managed_fields;
use kubus_storage::Verbatim;
use kubus_storage::state::{Draft, Key, Object, State};
use serde_json::Value;

/// The large fields of a pod that a binding neither reads nor changes. That holds for a status update too, except for the
/// first.
pub(crate) const POD_BULK: &[[&str; 2]] = &[
    ["metadata", "managedFields"],
    ["spec", "affinity"],
    ["spec", "containers"],
    ["spec", "initContainers"],
    ["spec", "tolerations"],
    ["spec", "volumes"],
];

/// `metadata.name`; empty if it is not set.
pub(crate) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// `metadata.namespace`; empty if it is not set.
pub(crate) fn namespace_of(object: &Value) -> &str {
    object["metadata"]["namespace"].as_str().unwrap_or_default()
}

/// The object's key in the store.
pub(crate) fn key_of(row: &KindRow, object: &Value) -> Key {
    Key::new(row.resource_key(), namespace_of(object), name_of(object))
}

/// Decodes a stored object.
pub(crate) fn decode_stored(object: &Object) -> Result<Value, ApiError> {
    object.decode().map_err(|error| internal("a stored object cannot be decoded", &error))
}

/// Decodes a stored object, except for the fields at `skipped`.
pub(crate) fn decode_except<'a>(object: &'a Object, skipped: &[[&str; 2]]) -> Result<(Value, Verbatim<'a>), ApiError> {
    let split = if skipped.is_empty() { None } else { Verbatim::split(object, skipped) };
    split.map_or_else(|| Ok((decode_stored(object)?, Verbatim::default())), Ok)
}

/// Decodes the stored objects of a kind, in one namespace or, if it is empty, in all.
pub(crate) fn list(row: &KindRow, namespace: &str, state: &State) -> Vec<Value> {
    let objects = state.scan(&row.resource_key(), (!namespace.is_empty()).then_some(namespace), None);
    objects.filter_map(|(_, stored)| stored.load().decode().ok()).collect()
}

/// Encodes an object for the store; 413 if it is too large. The server adds the managed fields itself, so it drops them
/// before it refuses the object.
pub(crate) fn encode_for_store(row: &KindRow, object: &Value) -> Result<Draft, ApiError> {
    encode_with(row, object, &Verbatim::default())
}

/// Like [`encode_for_store`], with the fields that [`decode_except`] has skipped.
pub(crate) fn encode_with(row: &KindRow, object: &Value, skipped: &Verbatim<'_>) -> Result<Draft, ApiError> {
    let draft = skipped.join(row, object).map_err(|error| ApiError::new(Reason::BadRequest, error.to_string()))?;
    if draft.bytes.len() > OBJECT_LIMIT_BYTES {
        let mut bare = codec::decode(&draft.bytes).map_err(|error| internal("an object cannot be decoded", &error))?;
        if !managed_fields::take(&mut bare).is_null() {
            return encode_for_store(row, &bare);
        }
        let message = format!("Request entity too large: limit is {OBJECT_LIMIT_BYTES}");
        return Err(ApiError::new(Reason::RequestEntityTooLarge, message));
    }
    Ok(draft)
}

/// Encodes an object that goes only into a response, such as the result of a dry run.
pub(crate) fn encode_for_response(object: &Value) -> Result<Bytes, ApiError> {
    Ok(codec::encode(object).map_err(|error| internal("an object cannot be encoded", &error))?.into())
}
