//! Holds a workstation's chunks in a temporary file, until the cluster has said which of them it lacks.

use super::chunk::{self, CHUNK_LIMIT_BYTES};
use super::manifest::Blob;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

/// Each distinct chunk is written once.
pub struct Spool {
    file: File,
    bytes: u64,
    /// The offset and length of each chunk, by digest.
    places: HashMap<String, (u64, usize)>,
}

impl Spool {
    /// Uses an empty `file`.
    pub fn new(file: File) -> Self {
        Self { file, bytes: 0, places: HashMap::new() }
    }

    /// Adds a file. Returns the digest of all of it, as images write one, and its chunks.
    pub(super) fn add(&mut self, input: &mut dyn Read) -> io::Result<(String, Blob)> {
        let mut whole = ring::digest::Context::new(&ring::digest::SHA256);
        let mut blob = Blob::default();
        let mut buffer = Vec::with_capacity(CHUNK_LIMIT_BYTES);
        loop {
            let room = CHUNK_LIMIT_BYTES - buffer.len();
            (&mut *input).take(room as u64).read_to_end(&mut buffer)?;
            if buffer.is_empty() {
                return Ok((format!("sha256:{}", chunk::hexadecimal(whole.finish())), blob));
            }
            let length = chunk::first_length(&buffer);
            whole.update(&buffer[..length]);
            blob.chunks.push(self.keep(&buffer[..length])?);
            blob.bytes += length as u64;
            buffer.drain(..length);
        }
    }

    fn keep(&mut self, data: &[u8]) -> io::Result<String> {
        let digest = chunk::digest(data);
        if let Entry::Vacant(place) = self.places.entry(digest.clone()) {
            self.file.write_all_at(data, self.bytes).map_err(|error| {
                io::Error::other(format!("cannot write a temporary file: {error}; set TMPDIR to another directory"))
            })?;
            place.insert((self.bytes, data.len()));
            self.bytes += data.len() as u64;
        }
        Ok(digest)
    }

    /// The uncompressed chunk.
    pub fn read(&self, digest: &str) -> io::Result<Vec<u8>> {
        let (offset, length) = *self.places.get(digest).ok_or(io::ErrorKind::NotFound)?;
        let mut data = vec![0; length];
        self.file.read_exact_at(&mut data, offset)?;
        Ok(data)
    }
}
