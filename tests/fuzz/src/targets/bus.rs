//! NATS messages, which any holder of component credentials can send.

use super::assert_msgpack_round_trip;
use crate::{Form, PLAIN, Target};
use bytes::Bytes;
use kubus_client::transcode;
use kubus_proto::chunk::{self, Joiner};
use kubus_proto::event::{Change, Changes};
use kubus_proto::parts::{self, Whole};
use kubus_proto::stream::{Frame, OpenStream, StreamTicket};
use kubus_proto::{ApiRequest, ApiResponse, codec, typed};
use kubus_storage::state::Object;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Asserts that a decoded message survives a round trip.
fn assert_round_trip<T: DeserializeOwned + Serialize>(message: &T) {
    let first = codec::encode(message).expect("a message that was read can be written");
    let again: T = codec::decode(&first).expect("what was written can be read");
    assert!(codec::encode(&again).expect("written") == first, "a round trip changed the message");
}

pub static API_MESSAGES: Target = Target {
    name: "bus-requests",
    form: Form::Bytes,
    parsers: &[
        ("proto/src/request.rs", "decode"),
        ("proto/src/codec.rs", "decode"),
        ("proto/src/codec.rs", "decode_borrowed"),
        ("proto/src/typed/mod.rs", "decode"),
    ],
    words: &["\u{0}", "path", "on_behalf", "Bearer", "extra", "body"],
    memory_multiple: 200,
    run: |input| {
        let message = Bytes::copy_from_slice(input);
        if let Ok(value) = typed::decode::<Value>(input) {
            assert_eq!(codec::decode::<Value>(input).ok(), Some(value), "the two decoders disagree");
        }
        if let Ok(request) = ApiRequest::decode(&message) {
            assert_round_trip(&request);
        }
        if let Ok(response) = ApiResponse::decode(&message) {
            assert_round_trip(&response);
            let mut joiner = Joiner::default();
            let messages = chunk::split_response(&response).expect("a response can be sent");
            let joined = messages.iter().find_map(|message| joiner.push(message).expect("a chunk"));
            let joined = ApiResponse::decode(&joined.expect("whole")).expect("a response");
            assert_eq!((joined.code, joined.body), (response.code, response.body));
        }
    },
    ..PLAIN
};

pub static CHANGES: Target = Target {
    name: "bus-changes",
    form: Form::Bytes,
    parsers: &[("proto/src/event.rs", "decode")],
    words: &["before", "labels", "fields", "changes", "more"],
    memory_multiple: 200,
    run: |input| {
        let message = Bytes::copy_from_slice(input);
        if let Ok(change) = Change::decode(&message) {
            assert_round_trip(&change);
        }
        if let Ok(changes) = Changes::decode(&message) {
            assert_round_trip(&changes);
        }
    },
    ..PLAIN
};

pub static CHUNKS: Target = Target {
    name: "bus-chunks",
    form: Form::Bytes,
    parsers: &[("proto/src/chunk.rs", "push"), ("proto/src/parts.rs", "push"), ("proto/src/parts.rs", "parse_path")],
    words: &["index", "count", "data"],
    memory_multiple: 100,
    run: |input| {
        // Treat the input as length-prefixed chunks of one payload, and as parts of one response.
        let (mut joiner, mut rest) = (Joiner::default(), input);
        let mut response = Whole::new(Some("data".to_owned()), input.len());
        while let Some((length, more)) = rest.split_first() {
            let (message, more) = more.split_at(usize::from(*length).min(more.len()));
            // A chunk that does not fit the others is rejected, and reassembly continues.
            drop(joiner.push(&Bytes::copy_from_slice(message)));
            drop(response.push(message));
            _ = parts::parse_path(&String::from_utf8_lossy(message));
            rest = more;
        }
        drop(response.finish());
        let payload = Bytes::copy_from_slice(input);
        let mut joiner = Joiner::default();
        let whole = chunk::split(&payload).expect("split").iter().find_map(|m| joiner.push(m).expect("a chunk"));
        assert_eq!(whole, Some(payload));
    },
    ..PLAIN
};

pub static STREAM_FRAMES: Target = Target {
    name: "bus-streams",
    form: Form::Bytes,
    parsers: &[("proto/src/codec.rs", "decode")],
    words: &["Data", "KeepAlive", "End", "sequence", "operation", "Exec", "Logs", "session"],
    memory_multiple: 200,
    run: |input| {
        if let Ok(frame) = codec::decode::<Frame>(input) {
            assert_round_trip(&frame);
        }
        if let Ok(ticket) = codec::decode::<StreamTicket>(input) {
            assert_round_trip(&ticket);
        }
        if let Ok(open) = codec::decode::<OpenStream>(input) {
            assert_round_trip(&open);
        }
    },
    ..PLAIN
};

/// A stored object with any content, as another member's snapshot can have it.
fn stored(bytes: Bytes) -> Object {
    let empty = json!({"bytes": "", "revision": 1, "uid": "", "scope": "", "hole": 0, "packed": ""});
    let mut object: Object = serde_json::from_value(empty).expect("an object");
    object.bytes = bytes;
    object
}

fn assert_fields_decode_alone(value: &Value) {
    let object = stored(codec::encode(value).expect("a value that was read can be stored").into());
    for (name, field) in value.as_object().into_iter().flatten() {
        assert_eq!(&object.decode_field(&[name]), field, "{name}");
    }
}

pub static VALUES: Target = Target {
    name: "bus-values",
    form: Form::Bytes,
    parsers: &[
        ("apiserver/storage/src/state/object.rs", "decode_field"),
        ("lib/client/src/transcode.rs", "json_to_msgpack"),
        ("lib/client/src/transcode.rs", "msgpack_to_json"),
    ],
    words: &["\u{1}", "\u{7f}"],
    memory_multiple: 400,
    run: |input| {
        stored(Bytes::copy_from_slice(input)).decode_field(&["metadata", "name"]);
        if let Ok(value) = codec::decode::<Value>(input) {
            assert_msgpack_round_trip(&value);
            assert_fields_decode_alone(&value);
        }
        let Ok(json) = transcode::msgpack_to_json(input) else { return };
        if let Ok(packed) = transcode::json_to_msgpack(&json) {
            let again = transcode::msgpack_to_json(&packed).expect("what was written can be read");
            let read = |json: &Bytes| serde_json::from_slice::<Value>(json).expect("JSON");
            assert_eq!(read(&again), read(&json), "{again:?} {json:?}");
        }
    },
    ..PLAIN
};
