//! The stream of one pass: a walk of the tree, as MessagePack records that each follow their length.

use super::attributes::Attributes;
use super::flags::Flags;
use kubus_proto::typed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};

/// Files are compared and sent in pieces of this size.
pub const CHUNK_BYTES: usize = 128 << 10;
/// Enough for a chunk, or for a file's extended attributes.
pub const RECORD_LIMIT_BYTES: usize = 4 << 20;
/// The deepest directory that is copied.
pub const DEPTH_LIMIT: usize = 256;
/// The smallest hole, and the smallest piece that files can share.
pub const BLOCK_BYTES: usize = 4 << 10;
/// The memory on each side for the entries of the directories that the walk is in.
pub const NAMES_LIMIT_BYTES: usize = 512 << 20;
/// What a name takes in a collection, besides its bytes.
const NAME_OVERHEAD_BYTES: usize = 80;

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
    /// Those of the files that are created, and of the directories that are left, from here on.
    Flags(Flags),
    /// Before the walk: shortens a file of the last pass, and removes it if nothing is kept. The path is relative to the top.
    Release {
        path: ByteBuf,
        kept_bytes: u64,
    },
    /// Before the walk: equal chunks are to share their blocks.
    Share,
}

/// Takes a pass's records: a stream, or a receiver in this process.
pub trait Sink {
    fn put(&mut self, record: Record) -> io::Result<()>;

    /// Tries to give the open file the blocks of `source`, so that it needs no chunks.
    fn reflink(&mut self, _source: &File) -> bool {
        false
    }
}

impl<W: Write> Sink for BufWriter<W> {
    fn put(&mut self, record: Record) -> io::Result<()> {
        write_framed(&record, self)
    }
}

pub fn name_bytes(name: &OsStr) -> usize {
    NAME_OVERHEAD_BYTES + name.len()
}

pub fn digest(data: &[u8]) -> Digest {
    blake3::hash(data).into()
}

pub fn write_framed(value: &impl Serialize, output: &mut dyn Write) -> io::Result<()> {
    let encoded = rmp_serde::to_vec(value).map_err(io::Error::other)?;
    output.write_all(&u32::try_from(encoded.len()).map_err(io::Error::other)?.to_be_bytes())?;
    output.write_all(&encoded)
}

pub fn read_framed<T: DeserializeOwned>(input: &mut dyn Read, limit_bytes: usize) -> io::Result<T> {
    let mut length = [0; 4];
    input.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > limit_bytes {
        return Err(io::Error::other(format!("a record has more than {limit_bytes} bytes")));
    }
    let mut encoded = vec![0; length];
    input.read_exact(&mut encoded)?;
    typed::msgpack::from_slice(&encoded).map_err(io::Error::other)
}
