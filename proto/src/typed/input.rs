//! The bytes of MessagePack values, from a slice or a stream.

use super::decoder::Error;
use rmp_serde::decode::Error as Cause;
use std::io::{BufRead, BufReader, ErrorKind, Read};

/// Most streams are short messages, for which a larger buffer is wasted.
const BUFFER_BYTES: usize = 1 << 10;

pub trait Input {
    /// The next `length` bytes.
    fn consume(&mut self, length: usize) -> Result<&[u8], Error>;

    /// The next byte, which is not consumed; `None` at the end.
    fn peek(&mut self) -> Result<Option<u8>, Error>;

    /// An upper bound on the bytes that are left.
    fn most_left(&self) -> usize;
}

#[cold]
pub fn truncated() -> Error {
    Cause::InvalidDataRead(ErrorKind::UnexpectedEof.into()).into()
}

impl Input for &[u8] {
    #[inline]
    fn consume(&mut self, length: usize) -> Result<&[u8], Error> {
        self.split_off(..length).ok_or_else(truncated)
    }

    #[inline]
    fn peek(&mut self) -> Result<Option<u8>, Error> {
        Ok(self.first().copied())
    }

    #[inline]
    fn most_left(&self) -> usize {
        self.len()
    }
}

pub struct Stream<R> {
    reader: BufReader<R>,
    /// The bytes that were consumed last.
    consumed: Vec<u8>,
}

impl<R: Read> Stream<R> {
    pub fn new(reader: R) -> Self {
        Self { reader: BufReader::with_capacity(BUFFER_BYTES, reader), consumed: Vec::new() }
    }
}

impl<R: Read> Input for Stream<R> {
    fn consume(&mut self, length: usize) -> Result<&[u8], Error> {
        self.consumed.clear();
        if let Some(buffered) = self.reader.buffer().get(..length) {
            self.consumed.extend_from_slice(buffered);
            self.reader.consume(length);
        } else {
            // The sender chose `length`, so memory is taken only as the bytes arrive.
            self.reader.by_ref().take(length as u64).read_to_end(&mut self.consumed).map_err(Cause::InvalidDataRead)?;
        }
        if self.consumed.len() == length { Ok(&self.consumed) } else { Err(truncated()) }
    }

    fn peek(&mut self) -> Result<Option<u8>, Error> {
        Ok(self.reader.fill_buf().map_err(Cause::InvalidMarkerRead)?.first().copied())
    }

    fn most_left(&self) -> usize {
        usize::MAX
    }
}
