//! The files of a source. Each is a sequence of blocks: a header, an index and the lines.
//!
//! A `.head` file takes new lines in small blocks, uncompressed and without an index. When it is full, it becomes one
//! compressed block at the end of a `.segment` file. Both are named after their first line's number.

use super::cursor::Cursor;
use super::index;
use super::lines::Lines;
use crate::archive::files::damaged;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

const ZSTD_LEVEL: i32 = 5;
/// Starts each header. Another format needs another tag.
const TAG: u64 = u64::from_le_bytes(*b"kubuslg1");
const FIELDS: usize = 14;
const HEADER_BYTES: usize = FIELDS * 8;

/// Lines that were read, with the number of the first.
#[derive(Debug, Default)]
pub struct Block {
    /// The number of the first line in its source.
    pub first: u64,
    /// The lines.
    pub lines: Lines,
}

impl Block {
    /// The number after that of its last line.
    pub fn end(&self) -> u64 {
        self.first + self.lines.len() as u64
    }
}

/// The lines of a block or file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub first: u64,
    pub count: u64,
    pub earliest_ns: i64,
    pub latest_ns: i64,
}

impl Span {
    pub fn end(&self) -> u64 {
        self.first + self.count
    }

    /// Extends it by the lines that follow.
    pub fn join(self, next: Self) -> Self {
        let (earliest_ns, latest_ns) = (self.earliest_ns.min(next.earliest_ns), self.latest_ns.max(next.latest_ns));
        Self { first: self.first, count: next.end() - self.first, earliest_ns, latest_ns }
    }
}

/// A block's header, and where it is in its file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Header {
    pub offset: u64,
    pub span: Span,
    /// The source's cursor after its last line.
    pub cursor: Cursor,
    /// The size of the encoded lines if they are compressed, or else 0.
    plain_bytes: u64,
    /// The size and checksum of each.
    index: [u64; 2],
    data: [u64; 2],
}

/// Encodes a block, which has at least one line.
pub(super) fn encode(block: &Block, cursor: Cursor, is_sealed: bool) -> io::Result<(Span, Vec<u8>)> {
    let times = || block.lines.iter().map(|line| line.time_ns);
    let (earliest_ns, latest_ns) = (times().min().unwrap_or(0), times().max().unwrap_or(0));
    let span = Span { first: block.first, count: block.lines.len() as u64, earliest_ns, latest_ns };
    let (mut index, mut data, mut plain_bytes) = (Vec::new(), block.lines.encode(), 0);
    if is_sealed {
        (index, plain_bytes) = (index::build(block.lines.displayed_text().as_bytes()), data.len() as u64);
        data = zstd::bulk::compress(&data, ZSTD_LEVEL)?;
    }
    let times = [earliest_ns, latest_ns, cursor.time_ns, cursor.latest_ns].map(i64::cast_unsigned);
    let parts = [&index, &data].map(|part| [part.len() as u64, checksum(part)]);
    let fields =
        [&[TAG, span.first, span.count, cursor.repeats, plain_bytes][..], &times, parts.as_flattened()].concat();
    let header: Vec<u8> = fields.iter().flat_map(|field| field.to_le_bytes()).collect();
    Ok((span, [&header[..], &checksum(&header).to_le_bytes(), &index, &data].concat()))
}

fn checksum(bytes: &[u8]) -> u64 {
    crc32fast::hash(bytes).into()
}

/// The headers of a file's blocks, up to the first that is damaged or incomplete.
pub(super) fn headers(file: &File) -> io::Result<Vec<Header>> {
    let (length, mut found, mut offset) = (file.metadata()?.len(), Vec::new(), 0);
    let mut bytes = [0; HEADER_BYTES];
    while offset + HEADER_BYTES as u64 <= length {
        file.read_exact_at(&mut bytes, offset)?;
        let Some(header) = Header::decode(&bytes, offset).filter(|header| header.end() <= length) else { break };
        offset = header.end();
        found.push(header);
    }
    Ok(found)
}

impl Header {
    fn decode(bytes: &[u8; HEADER_BYTES], offset: u64) -> Option<Self> {
        let fields: [u64; FIELDS] = std::array::from_fn(|field| u64::from_le_bytes(bytes.as_chunks().0[field]));
        let [tag, first, count, repeats, plain_bytes, times @ .., index_bytes, index_sum, data_bytes, data_sum, sum] =
            fields;
        let [earliest_ns, latest_ns, time_ns, cursor_latest_ns] = times.map(u64::cast_signed);
        (tag == TAG && sum == checksum(&bytes[..HEADER_BYTES - 8])).then_some(Self {
            offset,
            span: Span { first, count, earliest_ns, latest_ns },
            cursor: Cursor { time_ns, repeats, latest_ns: cursor_latest_ns },
            plain_bytes,
            index: [index_bytes, index_sum],
            data: [data_bytes, data_sum],
        })
    }

    /// The offset of the next block.
    pub fn end(&self) -> u64 {
        self.offset + HEADER_BYTES as u64 + self.index[0] + self.data[0]
    }

    fn part(&self, file: &File, skipped: u64, [length, sum]: [u64; 2]) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length as usize];
        file.read_exact_at(&mut bytes, self.offset + HEADER_BYTES as u64 + skipped)?;
        if checksum(&bytes) == sum { Ok(bytes) } else { Err(damaged("a block has the wrong checksum")) }
    }

    pub fn index(&self, file: &File) -> io::Result<Vec<u8>> {
        self.part(file, 0, self.index)
    }

    /// Adds its lines to `lines`.
    pub fn read(&self, file: &File, lines: &mut Lines) -> io::Result<()> {
        let mut data = self.part(file, self.index[0], self.data)?;
        if self.plain_bytes > 0 {
            data = zstd::bulk::decompress(&data, self.plain_bytes as usize)?;
        }
        lines.extend_encoded(self.span.count as usize, &data).ok_or_else(|| damaged("a block has malformed lines"))
    }
}
