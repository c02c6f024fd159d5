//! The wire format of Raft RPCs: MessagePack, split into frames that each have a short header.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kubus_proto::request::CHUNK_BYTES;
use kubus_proto::typed;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read, Write};
use std::time::Duration;
use tokio::time::Instant;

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
    /// A leader with a full disk asks whether another member has free space.
    pub const FREE_SPACE: &str = "room";
    /// Asks for a member's progress and state digest.
    pub const HEALTH: &str = "health";
    /// Asks for a member's wall clock.
    pub(crate) const CLOCK: &str = "clock";
    /// Asks how full a member's disk is.
    pub(crate) const PRESSURE: &str = "pressure";
    /// Tests a route. Any response will do, so no member needs to know it.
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
const HEADER_BYTES: usize = 16;
/// Length of a frame in bytes. The last frame of a message may be shorter.
const FRAME_BYTES: usize = HEADER_BYTES + CHUNK_BYTES;
/// How long a partial message waits for its next frame. The sender times out on each frame within a few seconds.
const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of partial messages. Each sender has at most one snapshot and one append in flight.
const TRANSFERS_LIMIT: usize = 16;
/// Maximum message size, in bytes.
const MESSAGE_LIMIT: usize = 2 << 30;

/// A message is malformed.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// A frame is too short or out of order.
    #[error("truncated or out-of-order Raft frame")]
    Frame,
    /// A message cannot be encoded.
    #[error("cannot encode a Raft message: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// A message cannot be decoded.
    #[error("cannot decode a Raft message: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

/// Encodes a message as frames. The id `transfer` must be unique across all senders.
pub fn frames<T: Serialize>(transfer: u64, message: &T) -> Result<Vec<Bytes>, WireError> {
    frames_with_trailer(transfer, message, None::<&()>)
}

/// Like [`frames`], with a second value that a receiver which does not expect it never reads.
pub(super) fn frames_with_trailer(
    transfer: u64,
    message: &impl Serialize,
    trailer: Option<&impl Serialize>,
) -> Result<Vec<Bytes>, WireError> {
    let mut writer = FrameWriter { frames: vec![BytesMut::zeroed(HEADER_BYTES)] };
    rmp_serde::encode::write(&mut writer, message)?;
    if let Some(trailer) = trailer {
        rmp_serde::encode::write(&mut writer, trailer)?;
    }
    let count = writer.frames.len() as u32;
    let header = |(mut frame, index): (BytesMut, u32)| {
        frame[..8].copy_from_slice(&transfer.to_be_bytes());
        frame[8..12].copy_from_slice(&index.to_be_bytes());
        frame[12..HEADER_BYTES].copy_from_slice(&count.to_be_bytes());
        frame.freeze()
    };
    Ok(writer.frames.into_iter().zip(0..).map(header).collect())
}

/// Encodes a message as one frame, whatever its size.
pub(super) fn single_frame(message: &impl Serialize) -> Result<Bytes, WireError> {
    let mut frame = vec![0; HEADER_BYTES];
    frame[12..].copy_from_slice(&1u32.to_be_bytes());
    rmp_serde::encode::write(&mut frame, message)?;
    Ok(frame.into())
}

/// The encoded message in `frames`.
pub(super) fn join(frames: &[Bytes]) -> Bytes {
    frames.iter().map(|frame| &frame[HEADER_BYTES..]).collect::<Vec<_>>().concat().into()
}

/// Splits a message into frames while it is encoded, to avoid a second copy of a snapshot in memory.
struct FrameWriter {
    /// Each frame starts with space for its header.
    frames: Vec<BytesMut>,
}

impl Write for FrameWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.frames.last().is_none_or(|frame| frame.len() == FRAME_BYTES) {
            let mut frame = BytesMut::with_capacity(FRAME_BYTES);
            frame.put_bytes(0, HEADER_BYTES);
            self.frames.push(frame);
        }
        let Some(frame) = self.frames.last_mut() else { return Ok(0) };
        let count = bytes.len().min(FRAME_BYTES - frame.len());
        frame.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes a contiguous message.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, WireError> {
    Ok(typed::msgpack::from_slice(message)?)
}

/// A received message: the payloads of its frames, in order.
#[derive(Debug, Default)]
pub struct Message(VecDeque<Bytes>);

impl Message {
    pub(super) fn contiguous(encoded: Bytes) -> Self {
        Self(VecDeque::from([encoded]))
    }

    /// Decodes the message, freeing each frame as soon as it is read.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, WireError> {
        if let [only] = self.0.as_slices().0 {
            return decode(only);
        }
        Ok(typed::msgpack::Reader::from_stream(self).value()?)
    }

    /// Decodes a message of [`frames_with_trailer`].
    pub(super) fn decode_with_trailer<T: DeserializeOwned, U: DeserializeOwned>(
        self,
    ) -> Result<(T, Option<U>), WireError> {
        let mut reader = typed::msgpack::Reader::from_stream(self);
        Ok((reader.value()?, reader.trailer()?))
    }

    fn length(&self) -> usize {
        self.0.iter().map(Bytes::len).sum()
    }
}

impl Read for Message {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.0.front().is_some_and(Bytes::is_empty) {
            self.0.pop_front();
        }
        let Some(frame) = self.0.front_mut() else { return Ok(0) };
        let count = frame.len().min(out.len());
        frame.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

/// Reassembles messages from frames. A sender sends a frame only after the previous one was acknowledged.
#[derive(Debug, Default)]
pub struct Reassembler {
    /// Each partial message, and when its last frame arrived.
    transfers: HashMap<u64, (Message, Instant)>,
}

impl Reassembler {
    /// Adds a frame. Returns the message once it is complete.
    pub fn push(&mut self, frame: &Bytes) -> Result<Option<Message>, WireError> {
        let number = |at: usize| frame.get(at..at + 4).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes);
        let transfer = frame.get(..8).and_then(|b| b.try_into().ok()).map(u64::from_be_bytes);
        let (Some(transfer), Some(index), Some(count)) = (transfer, number(8), number(12)) else {
            return Err(WireError::Frame);
        };
        let data = frame.slice(HEADER_BYTES..);
        // Drop abandoned transfers. Their senders retry with a new id.
        self.transfers.retain(|_, (_, at)| at.elapsed() < FRAME_TIMEOUT);
        if index == 0 && count == 1 {
            return Ok(Some(Message::contiguous(data)));
        }
        if index == 0 {
            if self.transfers.len() >= TRANSFERS_LIMIT {
                self.transfers.clear();
            }
            self.transfers.insert(transfer, (Message::default(), Instant::now()));
        }
        let Some((message, at)) = self.transfers.get_mut(&transfer) else {
            return Err(WireError::Frame);
        };
        *at = Instant::now();
        if message.0.len() != index as usize || message.length() + data.len() > MESSAGE_LIMIT {
            self.transfers.remove(&transfer);
            return Err(WireError::Frame);
        }
        message.0.push_back(data);
        if message.0.len() < count as usize {
            return Ok(None);
        }
        Ok(self.transfers.remove(&transfer).map(|(message, _)| message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_come_back_whole() {
        for size in [0, 1, CHUNK_BYTES - 100, CHUNK_BYTES, 3 * CHUNK_BYTES + 1] {
            let message = "x".repeat(size);
            let frames = frames(7, &message).expect("frames");
            let mut reassembler = Reassembler::default();
            let (last, others) = frames.split_last().expect("one at least");
            for frame in others {
                assert!(reassembler.push(frame).expect("frame").is_none());
            }
            let whole = reassembler.push(last).expect("frame").expect("message");
            assert!(whole.decode::<String>().expect("decodes") == message, "{size}");
        }
    }

    #[test]
    fn frames_out_of_order_are_refused() {
        let frames = frames(7, &"x".repeat(3 * CHUNK_BYTES)).expect("frames");
        let mut reassembler = Reassembler::default();
        assert!(reassembler.push(&frames[1]).is_err());
        assert!(reassembler.push(&frames[0]).expect("first").is_none());
        assert!(reassembler.push(&frames[2]).is_err());
        assert!(reassembler.push(&frames[1]).is_err());
        assert!(reassembler.push(&Bytes::from_static(b"short")).is_err());
    }
}
