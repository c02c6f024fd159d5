//! Raft's messages on the bus: a short head and MessagePack behind it, in several frames where it is large.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kubus_proto::codec;
use kubus_proto::request::CHUNK_BYTES;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{HashMap, VecDeque};
use std::io::{self, Read, Write};
use std::time::Duration;
use tokio::time::Instant;

/// Names of the requests, the last token of their subjects.
pub mod rpc {
    /// AppendEntries
    pub const APPEND: &str = "append";
    /// RequestVote
    pub const VOTE: &str = "vote";
    /// The vote before the vote, which changes no term.
    pub const PRE_VOTE: &str = "prevote";
    /// A whole snapshot.
    pub const SNAPSHOT: &str = "snapshot";
    /// The leader asks another member to become the leader.
    pub const TRANSFER: &str = "transfer";
    /// A follower asks the leader for the log id it must have applied before it may answer a read.
    pub const READ: &str = "read";
    /// A leader without space asks another member whether it has some.
    pub const ROOM: &str = "room";
    /// Asks for a member's progress and state digest.
    pub const HEALTH: &str = "health";
}

/// Length of a frame's head in bytes: transfer, index, count.
const HEAD_BYTES: usize = 16;
/// Length of a frame in bytes; a message's last one may be shorter.
const FRAME_BYTES: usize = HEAD_BYTES + CHUNK_BYTES;
/// How long the next frame of a message may take: its sender waits for the answer to each for a few seconds at most.
const FRAME_PAUSE: Duration = Duration::from_secs(30);
/// Most messages that are being put together at once; each sender has at most one snapshot and one append under way.
const TRANSFERS_LIMIT: usize = 16;
/// Largest message in bytes.
const MESSAGE_LIMIT: usize = 2 << 30;

/// A message is not what it should be.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    /// A frame has no head, or frames do not follow one another.
    #[error("damaged frame")]
    Frame,
    /// A message cannot be encoded.
    #[error("cannot encode a Raft message: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// A message cannot be decoded.
    #[error("cannot decode a Raft message: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
}

/// The frames of a message. `transfer` is the sender's number for it, unique over all senders.
pub fn frames<T: Serialize>(transfer: u64, message: &T) -> Result<Vec<Bytes>, WireError> {
    let mut cutter = Cutter { frames: vec![BytesMut::zeroed(HEAD_BYTES)] };
    rmp_serde::encode::write(&mut cutter, message)?;
    let count = cutter.frames.len() as u32;
    let head = |(mut frame, index): (BytesMut, u32)| {
        frame[..8].copy_from_slice(&transfer.to_be_bytes());
        frame[8..12].copy_from_slice(&index.to_be_bytes());
        frame[12..HEAD_BYTES].copy_from_slice(&count.to_be_bytes());
        frame.freeze()
    };
    Ok(cutter.frames.into_iter().zip(0..).map(head).collect())
}

/// Cuts a message into frames while it is written: a snapshot is as large as the state, and should not be there twice.
struct Cutter {
    /// Each begins with room for its head.
    frames: Vec<BytesMut>,
}

impl Write for Cutter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.frames.last().is_none_or(|frame| frame.len() == FRAME_BYTES) {
            let mut frame = BytesMut::with_capacity(FRAME_BYTES);
            frame.put_bytes(0, HEAD_BYTES);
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

/// Decodes a message that is in one piece.
pub fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, WireError> {
    Ok(T::deserialize(&mut codec::reader(codec::DEPTH_LIMIT, message))?)
}

/// A message as it came: what its frames hold, in order.
#[derive(Debug, Default)]
pub struct Message(VecDeque<Bytes>);

impl Message {
    /// Decodes it. Each frame is let go as soon as it is read.
    pub fn decode<T: DeserializeOwned>(self) -> Result<T, WireError> {
        if let [only] = self.0.as_slices().0 {
            return decode(only);
        }
        let mut reader = rmp_serde::Deserializer::new(self);
        reader.set_max_depth(codec::DEPTH_LIMIT);
        Ok(T::deserialize(&mut reader)?)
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

/// Puts frames together again. A sender sends the next frame only after the one before was acknowledged.
#[derive(Debug, Default)]
pub struct Assembly {
    /// What came of each message, and when the last of it did.
    transfers: HashMap<u64, (Message, Instant)>,
}

impl Assembly {
    /// Takes one frame; gives the message with its last one.
    pub fn push(&mut self, frame: &Bytes) -> Result<Option<Message>, WireError> {
        let number = |at: usize| frame.get(at..at + 4).and_then(|b| b.try_into().ok()).map(u32::from_be_bytes);
        let transfer = frame.get(..8).and_then(|b| b.try_into().ok()).map(u64::from_be_bytes);
        let (Some(transfer), Some(index), Some(count)) = (transfer, number(8), number(12)) else {
            return Err(WireError::Frame);
        };
        let data = frame.slice(HEAD_BYTES..);
        // Given up by its sender, who begins again under another number.
        self.transfers.retain(|_, (_, at)| at.elapsed() < FRAME_PAUSE);
        if index == 0 && count == 1 {
            return Ok(Some(Message(VecDeque::from([data]))));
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
            let mut assembly = Assembly::default();
            let (last, others) = frames.split_last().expect("one at least");
            for frame in others {
                assert!(assembly.push(frame).expect("frame").is_none());
            }
            let whole = assembly.push(last).expect("frame").expect("message");
            assert!(whole.decode::<String>().expect("decodes") == message, "{size}");
        }
    }

    #[test]
    fn frames_out_of_order_are_refused() {
        let frames = frames(7, &"x".repeat(3 * CHUNK_BYTES)).expect("frames");
        let mut assembly = Assembly::default();
        assert!(assembly.push(&frames[1]).is_err());
        assert!(assembly.push(&frames[0]).expect("first").is_none());
        assert!(assembly.push(&frames[2]).is_err());
        assert!(assembly.push(&frames[1]).is_err());
        assert!(assembly.push(&Bytes::from_static(b"short")).is_err());
    }
}
