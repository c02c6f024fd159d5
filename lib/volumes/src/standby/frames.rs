//! The messages of a round, as MessagePack on a byte stream. A list has an item for each of the round's volumes.

use super::RoundId;
use crate::sync::{Mark, Position};
use kubus_api::lineage::Lineage;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::io::{self, BufReader, Read, Write};

/// The most of a send stream that one frame has.
pub const CHUNK_BYTES: usize = 256 << 10;
/// The longest frame. LZ4 makes random data a little longer.
const FRAME_LIMIT_BYTES: u64 = 2 * CHUNK_BYTES as u64;

/// What a replica has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    /// The last round of its group.
    pub round: RoundId,
    /// The last round that has changed this volume.
    pub snapshot: RoundId,
    /// That of `snapshot`. It is unknown if release 0.6.0 has sent or received that.
    #[serde(default)]
    pub lineage: Lineage,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum Frame {
    /// The standby begins with what it can receive a difference to.
    Inventory(Vec<Option<Synced>>),
    /// The send stream of a volume follows.
    Begin {
        index: usize,
        round: RoundId,
        /// The UUID of the file system. Only release 0.6.0 reads it.
        source: String,
        is_full: bool,
        #[serde(default)]
        lineage: Lineage,
    },
    /// A block of LZ4.
    Data(ByteBuf),
    /// `btrfs send` has succeeded.
    End,
    /// The volumes without a stream have not changed.
    Commit(RoundId),
    Committed,
    /// Release 0.6.0 sends this in place of a commit without streams.
    Unchanged,
    Failed(String),
    /// After a round, the primary may ask for the marks of a part of a snapshot. Release 0.6.0 has hung up by then.
    Compare {
        index: usize,
        snapshot: RoundId,
        start: Position,
    },
    Marks(Vec<Mark>),
}

/// The error that the peer has sent.
#[derive(Debug)]
pub struct PeerFailure(String);

impl std::fmt::Display for PeerFailure {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "on the other node: {}", self.0)
    }
}

impl std::error::Error for PeerFailure {}

/// One side's connection.
pub struct Link<S>(BufReader<S>);

impl<S: Read + Write> Link<S> {
    pub fn new(stream: S) -> Self {
        Self(BufReader::new(stream))
    }

    pub fn send(&mut self, frame: &Frame) -> io::Result<()> {
        let bytes = rmp_serde::to_vec_named(frame).map_err(io::Error::other)?;
        // The peer may have said why it has left.
        self.0.get_mut().write_all(&bytes).map_err(|error| self.receive().err().unwrap_or(error))
    }

    pub fn send_data(&mut self, data: &[u8]) -> io::Result<()> {
        self.send(&Frame::Data(lz4_flex::block::compress(data).into()))
    }

    pub fn receive(&mut self) -> io::Result<Frame> {
        match rmp_serde::from_read(self.0.by_ref().take(FRAME_LIMIT_BYTES)) {
            Ok(Frame::Failed(message)) => Err(io::Error::other(PeerFailure(message))),
            Ok(frame) => Ok(frame),
            Err(_) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the connection to the other node has ended"))
            }
        }
    }

    /// Tells the peer of a failure.
    pub fn finish<T>(mut self, result: io::Result<T>) -> io::Result<T> {
        if let Err(error) = &result
            && let Ok(bytes) = rmp_serde::to_vec_named(&Frame::Failed(error.to_string()))
        {
            _ = self.0.get_mut().write_all(&bytes);
        }
        result
    }
}

pub fn decompress<'a>(block: &[u8], buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    let length = lz4_flex::block::decompress_into(block, buffer).map_err(io::Error::other)?;
    Ok(&buffer[..length])
}

pub fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "the other node sent an unexpected message")
}
