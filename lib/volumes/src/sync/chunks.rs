//! Reads and writes a file's chunks without its holes. Most of a large block volume has never been written.

use super::record::{BLOCK_BYTES, CHUNK_BYTES};
use rustix::fs::{Advice, FallocateFlags, SeekFrom, fadvise, fallocate, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;

static ZEROS: [u8; CHUNK_BYTES] = [0; CHUNK_BYTES];

pub struct Chunks<'a> {
    file: &'a File,
    length: u64,
    /// The end of the last hole that was found.
    hole_end: u64,
    buffer: Vec<u8>,
}

impl<'a> Chunks<'a> {
    pub fn new(file: &'a File, length: u64) -> Self {
        // Only a hint: the disk then reads further ahead while a chunk is hashed.
        if length > CHUNK_BYTES as u64 {
            _ = fadvise(file, 0, None, Advice::Sequential);
        }
        Self { file, length, hole_end: 0, buffer: Vec::with_capacity(length.min(CHUNK_BYTES as u64) as usize) }
    }

    /// The chunk at `offset`, and whether all its bytes are zero.
    pub fn read(&mut self, offset: u64) -> io::Result<(&[u8], bool)> {
        let length = (self.length - offset).min(CHUNK_BYTES as u64);
        let end = offset + length;
        let zeros = &ZEROS[..length as usize];
        if end <= self.hole_end {
            return Ok((zeros, true));
        }
        self.buffer.clear();
        self.file.seek(io::SeekFrom::Start(offset))?;
        self.file.take(length).read_to_end(&mut self.buffer)?;
        // The file has shrunk, so the next pass reads it again.
        self.buffer.resize(zeros.len(), 0);
        let is_zero = self.buffer == zeros;
        if is_zero {
            self.hole_end = match seek(self.file, SeekFrom::Data(end)) {
                Err(Errno::NXIO) => self.length,
                // Not every file system reports its holes.
                data => data.unwrap_or(end),
            };
        }
        Ok((&self.buffer, is_zero))
    }
}

/// Leaves holes for the blocks of zeros. A file that `is_new` has them already.
pub fn write(file: &File, offset: u64, data: &[u8], is_new: bool) -> io::Result<()> {
    let is_zero = |block: &[u8]| *block == ZEROS[..block.len()];
    let mut start = 0;
    while let Some(first) = data[start..].chunks(BLOCK_BYTES).next() {
        let is_hole = is_zero(first);
        let run = data[start..].chunks(BLOCK_BYTES).take_while(|block| is_zero(block) == is_hole);
        let length: usize = run.map(<[u8]>::len).sum();
        let position = offset.saturating_add(start as u64);
        let punch = || fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, position, length as u64);
        if !is_hole || (!is_new && punch().is_err()) {
            file.write_all_at(&data[start..start + length], position)?;
        }
        start += length;
    }
    Ok(())
}
