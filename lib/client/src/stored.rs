//! Decodes objects that come from the API, whatever is stored in them.

use kubus_proto::codec::{self, CodecError};
use kubus_proto::typed;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes an object. Fields that do not fit its type are logged and ignored, as unknown fields are: skipping the whole object
/// would look like its deletion.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    typed::decode(bytes)
        .or_else(|error| typed::from_value(&salvaged(bytes, &error, &|value| typed::from_value::<T>(value).is_ok())?))
}

/// The same for a JSON value.
pub fn from_value<T: DeserializeOwned>(object: &Value) -> Result<T, CodecError> {
    decode(&codec::encode(object)?)
}

fn salvaged(bytes: &[u8], error: &CodecError, decodes: &dyn Fn(&Value) -> bool) -> Result<Value, CodecError> {
    let mut object: Value = codec::decode(bytes)?;
    let fields = typed::salvage(&mut object, decodes);
    if !fields.is_empty() {
        let (kind, namespace, name) = (&object["kind"], &object["metadata"]["namespace"], &object["metadata"]["name"]);
        tracing::error!(%kind, %namespace, %name, ?fields, %error, "ignoring fields of a stored object that cannot be decoded");
    }
    Ok(object)
}
