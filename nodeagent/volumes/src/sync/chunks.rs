//! Reads a file's chunks in order, without reading its holes. Most of a large block volume has never been written.

use super::record::CHUNK_BYTES;
use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::io::Errno;
use std::fs::File;
use std::io::{self, Read, Seek};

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
        _ = fadvise(file, 0, None, Advice::Sequential);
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
