//! The journal's file: records from offset 0, followed by zeros or by the records of earlier rounds.
//!
//! A record is its round (8 bytes), the entry's index (8), the length of its row (4), the row, and the CRC-32 of all that.
//! Numbers are big-endian.

use bytes::{Buf, BufMut};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

/// Size of the file. sled writes an entry about five times, and should not pass a whole segment between two syncs.
pub(super) const FILE_BYTES: usize = 256 << 10;
/// Size of a record without its row.
pub(super) const FRAME_BYTES: usize = 24;
/// The file is cleared page by page. A larger write would make the kernel cache it, and write it back, in larger units.
const PAGE_BYTES: usize = 4 << 10;

/// Creates an empty file, unless it exists.
pub(super) fn create(path: &Path) -> io::Result<()> {
    File::options().create(true).append(true).mode(0o600).open(path).map(drop)
}

/// Opens the file and fills it with zeros. A sync then changes no metadata, and no row with a former encryption is left.
pub(super) fn open_cleared(path: &Path) -> io::Result<File> {
    let file = File::options().write(true).open(path)?;
    for offset in (0..FILE_BYTES).step_by(PAGE_BYTES) {
        file.write_all_at(&[0; PAGE_BYTES], offset as u64)?;
    }
    file.set_len(FILE_BYTES as u64)?;
    file.sync_all()?;
    File::open(path.with_file_name("."))?.sync_all()?;
    Ok(file)
}

pub(super) fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    File::open(path)?.take(FILE_BYTES as u64).read_to_end(&mut content)?;
    Ok(content)
}

pub(super) fn put_record(buffer: &mut Vec<u8>, round: u64, index: u64, row: &[u8]) {
    let start = buffer.len();
    buffer.put_u64(round);
    buffer.put_u64(index);
    buffer.put_u32(row.len() as u32);
    buffer.put_slice(row);
    buffer.put_u32(crc32fast::hash(&buffer[start..]));
}

/// Takes the index and the row of the next record, unless that is torn or belongs to another round.
pub(super) fn take_record<'a>(content: &mut &'a [u8], round: u64) -> Option<(u64, &'a [u8])> {
    let start = *content;
    if content.try_get_u64().ok()? != round {
        return None;
    }
    let index = content.try_get_u64().ok()?;
    let length = content.try_get_u32().ok()?;
    let row = content.split_off(..length as usize)?;
    let checksum = crc32fast::hash(&start[..start.len() - content.len()]);
    (content.try_get_u32().ok()? == checksum).then_some((index, row))
}
