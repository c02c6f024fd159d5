//! Decodes the protobuf encoding of Kubernetes objects, from the table of their Go types.

mod message;
mod wire;

use crate::decoded_size::TooLarge;
use crate::go_types::Table;
use serde_json::{Value, json};

/// The prefix of a Kubernetes protobuf body.
pub const MAGIC: &[u8; 4] = b"k8s\0";

/// Why a protobuf body cannot be decoded.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The body lacks the `k8s\0` prefix.
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    Magic,
    /// The message is truncated or has an invalid length or wire type.
    #[error("the protobuf message is malformed {0} bytes before its end")]
    Damaged(usize),
    /// A string field is not UTF-8.
    #[error("the protobuf message has invalid UTF-8 in {0}")]
    Text(String),
    /// A field's encoding does not match its declared type.
    #[error("the protobuf message has the wrong wire type or an invalid value for {0}")]
    Form(String),
    /// Embedded JSON is invalid.
    #[error("the protobuf message has invalid JSON in {0}")]
    Embedded(String),
    /// Messages nest more deeply than in any valid object.
    #[error("the protobuf message is nested too deeply")]
    Depth,
    /// The decoded object would take too much memory.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// The field table has no entry for this kind.
    #[error("no protobuf messages are known for kind {kind:?} in version {api_version:?}")]
    Kind {
        /// The requested API version.
        api_version: String,
        /// The requested kind.
        kind: String,
    },
}

/// Decodes a body: the envelope that names the kind, and the object inside it.
pub fn decode(body: &[u8]) -> Result<Value, ProtobufError> {
    let envelope = body.strip_prefix(MAGIC).ok_or(ProtobufError::Magic)?;
    let (mut api_version, mut kind, mut raw) = (String::new(), String::new(), &[][..]);
    for field in wire::Fields::of(envelope) {
        match field? {
            (1, wire::Item::Bytes(meta)) => {
                for field in wire::Fields::of(meta) {
                    match field? {
                        (1, wire::Item::Bytes(text)) => api_version = wire::text(text, "apiVersion")?.to_owned(),
                        (2, wire::Item::Bytes(text)) => kind = wire::text(text, "kind")?.to_owned(),
                        _ => {}
                    }
                }
            }
            (2, wire::Item::Bytes(bytes)) => raw = bytes,
            _ => {}
        }
    }
    let table = Table::whole();
    let Some(message) = table.of_kind(&api_version, &kind) else {
        return Err(ProtobufError::Kind { api_version, kind });
    };
    let mut object = message::read(table, message, raw)?;
    object["apiVersion"] = json!(api_version);
    object["kind"] = json!(kind);
    Ok(object)
}

#[cfg(test)]
mod tests;
