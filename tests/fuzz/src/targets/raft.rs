//! Raft messages and their length-prefixed frames.

use crate::{Form, PLAIN, Target};
use bytes::Bytes;
use kubus_storage::raft::TypeConfig;
use kubus_storage::raft::wire::{self, Frame};
use openraft::raft::{AppendEntriesRequest, TransferLeaderRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;

fn assert_round_trip<T: Serialize + DeserializeOwned>(message: &[u8]) {
    let Ok(read) = wire::decode::<T>(message) else { return };
    let frame = wire::frame(&read).expect("a message that was read can be sent");
    let received = Frame::parse(frame.clone()).expect("a frame");
    let again = wire::frame(&wire::decode::<T>(&received.data).expect("a message")).expect("a frame");
    assert!(again == frame, "a round trip changed the message");
}

pub static RAFT: Target = Target {
    name: "raft-messages",
    form: Form::Bytes,
    parsers: &[("apiserver/storage/src/raft/wire.rs", "decode"), ("apiserver/storage/src/raft/wire.rs", "parse")],
    words: &["\u{0}\u{0}\u{0}\u{0}", "\u{0}\u{0}\u{0}\u{1}", "\u{0}\u{0}\u{0}\u{2}"],
    memory_multiple: 400,
    run: |input| {
        let mut rest = input;
        while let Some((length, more)) = rest.split_first() {
            let (frame, more) = more.split_at(usize::from(*length).min(more.len()));
            drop(Frame::parse(Bytes::copy_from_slice(frame)));
            rest = more;
        }
        assert_round_trip::<AppendEntriesRequest<TypeConfig>>(input);
        assert_round_trip::<VoteRequest<TypeConfig>>(input);
        assert_round_trip::<TransferLeaderRequest<TypeConfig>>(input);
    },
    ..PLAIN
};
