//! The wire format of Raft RPCs: a frame of a short header and MessagePack. `bulk.rs` moves large messages.

use bytes::{Buf, Bytes};
use kubus_proto::typed;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// RPC names, used as the last token of the NATS subject.
pub mod rpc {

    /// AppendEntries
    pub const APPEND: &str = "append";
    /// RequestVote
    pub const VOTE: &str = "vote";
    /// Pre-vote, which does not change the term.
    pub const PRE_VOTE: &str = "prevote";
    /// Leadership transfer.
    pub const TRANSFER: &str = "transfer";
    /// ReadIndex: a follower asks the leader which index it must apply before it serves a read.
    pub const READ: &str = "read";
    /// Asks whether a member can serve. Only release 0.5.0 does, and its upgrade waits for the response.
    pub(crate) const READY: &str = "ready";
    /// Asks for a member's progress and state digest.
    pub const HEALTH: &str = "health";
    /// Asks for a member's wall clock.
    pub(crate) const CLOCK: &str = "clock";
    /// Tests a connection. Any response will do, so no member needs to know it.
    pub(crate) const PING: &str = "ping";
    /// Asks a member to pass a request on.
    pub(crate) const RELAY: &str = "relay";
    /// A piece of a large message.
    pub(crate) const PIECE: &str = "piece";
    /// Asks a member to handle the message whose pieces it has.
    pub(crate) const ASSEMBLED: &str = "assembled";
    /// An identity and its encoded API request, for the leader.
    pub(crate) const FORWARD: &str = "forward";
}

/// Length of a frame header in bytes: transfer id, frame index and frame count.
pub(super) const HEADER_BYTES: usize = 16;
/// The header of a frame that has a whole message.
const WHOLE_HEADER: [u8; HEADER_BYTES] = 1_u128.to_be_bytes();

/// A message is malformed.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// A frame is too short, or its index is beyond its count.
    #[error("invalid header of a Raft frame")]
    Frame,
    /// A message cannot be encoded.
    #[error("cannot encode a Raft message: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// A message cannot be decoded.
    #[error("cannot decode a Raft message: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

/// Encodes a message as one frame, whatever its size.
pub fn frame(message: &impl Serialize) -> Result<Bytes, WireError> {
    frame_with_trailer(message, None::<&()>)
}

/// Like [`frame`], with a second value that a receiver which does not expect it never reads.
pub(super) fn frame_with_trailer(
    message: &impl Serialize,
    trailer: Option<&impl Serialize>,
) -> Result<Bytes, WireError> {
    let mut frame = WHOLE_HEADER.to_vec();
    rmp_serde::encode::write(&mut frame, message)?;
    if let Some(trailer) = trailer {
        rmp_serde::encode::write(&mut frame, trailer)?;
    }
    Ok(frame.into())
}

/// Decodes a message that has no header.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, WireError> {
    Ok(typed::msgpack::from_slice(message)?)
}

/// A received frame. Only release 0.5.0 splits a message into several.
#[derive(Debug)]
pub struct Frame {
    /// The same in all frames of a message.
    pub transfer: u64,
    /// Less than `count`.
    pub index: usize,
    /// The number of frames of the message.
    pub count: usize,
    /// What follows the header.
    pub data: Bytes,
}

impl Frame {
    /// Reads the header.
    pub fn parse(mut data: Bytes) -> Result<Self, WireError> {
        if data.len() < HEADER_BYTES {
            return Err(WireError::Frame);
        }
        let transfer = data.get_u64();
        let index = data.get_u32() as usize;
        let count = data.get_u32() as usize;
        if index < count { Ok(Self { transfer, index, count, data }) } else { Err(WireError::Frame) }
    }
}

/// A received message, without a header.
#[derive(Debug)]
pub struct Message(pub(super) Bytes);

impl Message {
    /// Decodes the message.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, WireError> {
        decode(&self.0)
    }

    /// Decodes a message of [`frame_with_trailer`].
    pub(super) fn decode_with_trailer<T: DeserializeOwned, U: DeserializeOwned>(
        self,
    ) -> Result<(T, Option<U>), WireError> {
        let mut reader = typed::msgpack::Reader(&self.0[..]);
        Ok((reader.value()?, reader.trailer()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_keeps_its_released_header_and_an_invalid_header_is_refused() {
        let whole = frame(&7).expect("encodes");
        assert_eq!(whole[..], [0_u8, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 7]);
        assert_eq!(decode::<u8>(&Frame::parse(whole).expect("a frame").data).expect("decodes"), 7);
        assert!(Frame::parse(Bytes::from_static(b"short")).is_err());
        assert!(Frame::parse(Bytes::from_static(&[0; HEADER_BYTES])).is_err());
    }
}
