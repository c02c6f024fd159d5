//! The wire format: MessagePack with named fields, which Kubernetes types and unknown fields need.

use rmp_serde::Deserializer;
use rmp_serde::decode::ReadRefReader;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// Content type of a MessagePack body.
pub const MSGPACK: &str = "application/msgpack";
/// Content type of a JSON body, as Kubernetes clients send and ask for it.
pub const JSON: &str = "application/json";

/// The maximum nesting depth of a message. Each level uses stack, so the sender must not control it.
pub const DEPTH_LIMIT: usize = 192;
/// The maximum nesting depth of a client's object. Managed fields and lists add a few levels, and JSON parsers stop at
/// 128.
pub const OBJECT_DEPTH_LIMIT: usize = 100;
/// Few messages are smaller, and an empty buffer would be reallocated six times to reach this size.
const INITIAL_BYTES: usize = 512;

/// A message could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The value has a shape MessagePack cannot hold.
    #[error("cannot encode message: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// The bytes are not a valid message of the expected type.
    #[error("cannot decode message: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

/// Encodes `value` with field names (`rmp_serde::to_vec_named`; the compact form does not decode Kubernetes types).
// rustc reuses an upstream crate's instance of a generic function only if it is never inlined.
#[inline(never)]
pub fn encode<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut encoded = Vec::with_capacity(INITIAL_BYTES);
    rmp_serde::encode::write_named(&mut encoded, value)?;
    // Callers keep some for long, and then with their capacity.
    encoded.shrink_to(2 * encoded.len());
    Ok(encoded)
}

/// Decodes the output of [`encode`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    decode_within(DEPTH_LIMIT, bytes)
}

/// Decodes a type that borrows from `bytes`.
pub fn decode_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, CodecError> {
    Ok(T::deserialize(&mut reader(DEPTH_LIMIT, bytes))?)
}

/// Decodes with a nesting limit of `depth`.
#[inline(never)]
pub fn decode_within<T: DeserializeOwned>(depth: usize, bytes: &[u8]) -> Result<T, CodecError> {
    Ok(T::deserialize(&mut reader(depth, bytes))?)
}

/// Returns a streaming deserializer with a nesting limit of `depth`.
pub fn reader(depth: usize, bytes: &[u8]) -> Deserializer<ReadRefReader<'_, [u8]>> {
    let mut reader = Deserializer::from_read_ref(bytes);
    reader.set_max_depth(depth);
    reader
}

/// Makes this crate compile the decoder for untyped objects, which almost every other crate uses.
pub static SHARED: fn(usize, &[u8]) -> Result<serde_json::Value, CodecError> = decode_within;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn what_is_too_deep_is_refused_before_the_stack_is_at_its_end() {
        // Lists of one item.
        let nested = |depth: usize| [vec![0x91; depth], vec![0xc0]].concat();
        assert!(decode::<Value>(&nested(DEPTH_LIMIT - 2)).is_ok());
        for depth in [DEPTH_LIMIT + 1, 1_000, 1_000_000] {
            assert!(decode::<Value>(&nested(depth)).is_err(), "{depth}");
        }
        assert!(decode_within::<Value>(OBJECT_DEPTH_LIMIT, &nested(OBJECT_DEPTH_LIMIT + 1)).is_err());
    }
}
