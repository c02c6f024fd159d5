//! The stream of one pass: a walk of the tree, as MessagePack records that each follow their length.

use super::attributes::Attributes;
use kubus_proto::internal::decoding;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::io::{self, Read, Write};

/// Files are compared and sent in pieces of this size.
pub const CHUNK_BYTES: usize = 128 << 10;
/// Enough for a chunk, or for a file's extended attributes.
const RECORD_LIMIT_BYTES: usize = 4 << 20;
/// The deepest directory that is copied.
pub const DEPTH_LIMIT: usize = 256;

/// The BLAKE3 hash of a chunk.
pub type Digest = [u8; 32];

/// Names are relative to the directory that was entered last. The walk starts inside the top one, and ends by leaving it.
#[derive(Debug, Serialize, Deserialize)]
pub enum Record {
    Enter {
        name: ByteBuf,
    },
    /// The directory's entries that the pass has not named are removed.
    Leave {
        attributes: Attributes,
    },
    /// A file that is as the last pass left it.
    Unchanged {
        name: ByteBuf,
        bytes: u64,
    },
    /// Starts a file. Unless it `is_new`, its chunks are changes to the receiver's copy.
    Open {
        name: ByteBuf,
        bytes: u64,
        is_new: bool,
    },
    Chunk {
        offset: u64,
        digest: Digest,
        data: ByteBuf,
    },
    Close {
        attributes: Attributes,
    },
    /// Another name of a file that this pass has named. The target is relative to the top.
    HardLink {
        name: ByteBuf,
        target: ByteBuf,
    },
    Symlink {
        name: ByteBuf,
        target: ByteBuf,
        attributes: Attributes,
    },
    /// A FIFO, socket or device file.
    Special {
        name: ByteBuf,
        device: u64,
        attributes: Attributes,
    },
}

pub fn digest(data: &[u8]) -> Digest {
    blake3::hash(data).into()
}

impl Record {
    pub fn write(&self, output: &mut dyn Write) -> io::Result<()> {
        let encoded = rmp_serde::to_vec(self).map_err(io::Error::other)?;
        output.write_all(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_be_bytes())?;
        output.write_all(&encoded)
    }

    pub fn read(input: &mut dyn Read) -> io::Result<Self> {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > RECORD_LIMIT_BYTES {
            return Err(io::Error::other(format!("a record has more than {RECORD_LIMIT_BYTES} bytes")));
        }
        let mut encoded = vec![0; length];
        input.read_exact(&mut encoded)?;
        decoding::from_slice(&encoded).map_err(io::Error::other)
    }
}
