//! Cuts, names and compresses chunks. Pure.

use std::io;

const MINIMUM_BYTES: usize = 96 << 10;
pub(super) const CHUNK_LIMIT_BYTES: usize = 512 << 10;
/// A chunk ends where the rolling hash is below this, which is once in 64 KiB.
const BOUNDARY: u64 = 1 << 48;
const COMPRESSION_LEVEL: i32 = 3;

/// A pseudorandom number for each byte. Other numbers would move every boundary, and all images would be sent again.
static GEAR: [u64; 256] = {
    let mut table = [0; 256];
    let mut state: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut index = 0;
    while index < table.len() {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        table[index] = state;
        index += 1;
    }
    table
};

/// The length of the first chunk of `data`. The hash covers 64 bytes, so an insertion leaves later boundaries in place.
pub(super) fn first_length(data: &[u8]) -> usize {
    let mut hash: u64 = 0;
    let mut length = MINIMUM_BYTES;
    while length < data.len() {
        hash = (hash << 1).wrapping_add(GEAR[data[length] as usize]);
        length += 1;
        if hash < BOUNDARY {
            return length;
        }
    }
    data.len()
}

pub(super) fn hexadecimal(digest: ring::digest::Digest) -> String {
    hex::encode(digest)
}

/// SHA-256 in hexadecimal.
pub fn digest(data: &[u8]) -> String {
    hexadecimal(ring::digest::digest(&ring::digest::SHA256, data))
}

/// A chunk as it is sent and stored.
pub fn pack(chunk: &[u8]) -> io::Result<Vec<u8>> {
    zstd::bulk::compress(chunk, COMPRESSION_LEVEL)
}

/// The reverse of [`pack`]. Fails unless the chunk has the `expected` digest.
pub fn unpack(expected: &str, packed: &[u8]) -> io::Result<Vec<u8>> {
    let chunk = zstd::bulk::decompress(packed, CHUNK_LIMIT_BYTES).ok().filter(|chunk| digest(chunk) == expected);
    chunk.ok_or_else(|| io::Error::other(format!("the chunk {expected} is damaged")))
}
