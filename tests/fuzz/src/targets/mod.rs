//! The fuzz targets and their shared helpers.

mod addresses;
mod bodies;
mod bus;
mod custom;
mod large;
mod objects;
mod patches;
mod raft;
mod requests;
mod selectors;
mod streams;
mod tokens;

use crate::Target;
use kubus_proto::codec;
use serde_json::Value;

/// All targets. Every parser of untrusted input must be covered by one.
pub static TARGETS: &[&Target] = &[
    &addresses::ADDRESSES,
    &bodies::JSON,
    &bodies::YAML,
    &bodies::PROTOBUF,
    &bus::API_MESSAGES,
    &bus::CHANGES,
    &bus::CHUNKS,
    &bus::STREAM_FRAMES,
    &bus::VALUES,
    &custom::DEFINITIONS,
    &custom::EXPRESSIONS,
    &custom::SCHEMAS,
    &large::LARGE,
    &objects::OBJECTS,
    &objects::APPLY,
    &patches::JSON,
    &patches::MERGE,
    &patches::STRATEGIC,
    &raft::RAFT,
    &requests::REQUESTS,
    &selectors::SELECTORS,
    &selectors::QUANTITIES,
    &selectors::JSON_PATHS,
    &streams::HANDSHAKES,
    &streams::CHANNELS,
    &streams::SPDY,
    &tokens::TOKENS,
];

/// Asserts that a value survives a MessagePack round trip.
fn assert_msgpack_round_trip(value: &Value) {
    let packed = codec::encode(value).expect("a value that was read can be sent");
    assert_eq!(&codec::decode::<Value>(&packed).expect("what was sent can be read"), value);
}

/// Takes a field out of `value`, or returns null.
fn part(value: &mut Value, field: &str) -> Value {
    value.get_mut(field).map(Value::take).unwrap_or_default()
}

/// Returns a string field, or an empty string.
fn text<'v>(value: &'v Value, field: &str) -> &'v str {
    value[field].as_str().unwrap_or_default()
}
