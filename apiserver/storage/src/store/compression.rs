//! LZ4 for rows that hold several objects. sled copies and checksums each byte several times.

use super::disk::DiskError;
use std::borrow::Cow;

/// The first byte of a compressed row. A plain one is a MessagePack array, and an encrypted one has its own marker.
const LZ4: u8 = 1;
/// Smaller rows stay plain, in bytes.
const MINIMUM_BYTES: usize = 2 << 10;
/// LZ4 cannot shrink data by more than this factor, so a larger size in a header is damage.
const RATIO_LIMIT: usize = 256;

/// Compresses a MessagePack array, unless that saves nothing.
pub(crate) fn pack(plain: Vec<u8>) -> Vec<u8> {
    if plain.len() < MINIMUM_BYTES {
        return plain;
    }
    let packed = [&[LZ4], lz4_flex::block::compress_prepend_size(&plain).as_slice()].concat();
    if packed.len() < plain.len() { packed } else { plain }
}

/// Reverses [`pack`].
pub(crate) fn unpack(row: &[u8]) -> Result<Cow<'_, [u8]>, DiskError> {
    let Some(packed) = row.strip_prefix(&[LZ4]) else { return Ok(Cow::Borrowed(row)) };
    let damaged = |reason: &dyn std::fmt::Display| DiskError::Damaged(format!("cannot decompress a row: {reason}"));
    let (size, block) = lz4_flex::block::uncompressed_size(packed).map_err(|error| damaged(&error))?;
    if size / RATIO_LIMIT > block.len() {
        return Err(damaged(&"its size is impossible"));
    }
    lz4_flex::block::decompress(block, size).map(Cow::Owned).map_err(|error| damaged(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_back_and_damage_is_an_error() {
        for length in [1, MINIMUM_BYTES - 1, MINIMUM_BYTES, 8 << 20] {
            let plain = vec![0x91; length];
            let row = pack(plain.clone());
            assert_eq!(row.len() < length, length >= MINIMUM_BYTES);
            assert!(*unpack(&row).expect("unpacks") == *plain, "{length}");
        }
        for row in [&[LZ4][..], &[LZ4, 0xff, 0xff, 0xff, 0xff, 0], &[LZ4, 9, 0, 0, 0, 0xf0]] {
            assert!(matches!(unpack(row), Err(DiskError::Damaged(_))), "{row:?}");
        }
    }
}
