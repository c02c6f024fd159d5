//! Consecutive lines of one container, and their encoding. Pure.

use crate::{ENTRY_LIMIT_LINES, EntryLine, displayed};
use std::ops::Range;

/// One line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Line<'a> {
    /// When it was written, in Unix nanoseconds.
    pub time_ns: i64,
    /// Whether it is from standard error.
    pub is_stderr: bool,
    /// Whether the next line of its stream continues it.
    pub is_partial: bool,
    /// Its bytes, without a newline.
    pub text: &'a [u8],
}

impl Line<'_> {
    /// `stdout` or `stderr`.
    pub fn stream(&self) -> &'static str {
        if self.is_stderr { "stderr" } else { "stdout" }
    }
}

/// Lines in columns, which compress better than rows. The first three have one entry for each line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lines {
    times: Vec<i64>,
    flags: Vec<u8>,
    /// The position of each newline in `text`.
    ends: Vec<usize>,
    text: Vec<u8>,
}

const STDERR: u8 = 1;
const PARTIAL: u8 = 2;
/// The size of a line's entries in the other columns.
const LINE_BYTES: usize = 17;

impl Lines {
    /// Adds a line, which must not contain a newline.
    pub fn push(&mut self, line: Line<'_>) {
        self.times.push(line.time_ns);
        self.flags.push((u8::from(line.is_stderr) * STDERR) | (u8::from(line.is_partial) * PARTIAL));
        self.text.extend_from_slice(line.text);
        self.ends.push(self.text.len());
        self.text.push(b'\n');
    }

    /// The number of lines.
    pub fn len(&self) -> usize {
        self.times.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.times.is_empty()
    }

    /// Their size in memory.
    pub fn bytes(&self) -> usize {
        self.text.len() + self.len() * LINE_BYTES
    }

    /// The line at `index`, which must exist.
    pub fn line(&self, index: usize) -> Line<'_> {
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous] + 1);
        let (flags, text) = (self.flags[index], &self.text[start..self.ends[index]]);
        Line { time_ns: self.times[index], is_stderr: flags & STDERR != 0, is_partial: flags & PARTIAL != 0, text }
    }

    /// All lines.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = Line<'_>> + ExactSizeIterator {
        (0..self.len()).map(|index| self.line(index))
    }

    /// The displayed lines in `range` and as many around it as its entries can have, with the index of the first.
    pub fn displayed_around(&self, range: Range<usize>) -> (usize, Vec<EntryLine<'_>>) {
        let start = range.start.saturating_sub(ENTRY_LIMIT_LINES);
        let lines = (start..self.len().min(range.end + ENTRY_LIMIT_LINES)).map(|index| {
            let Line { time_ns, is_stderr, text, .. } = self.line(index);
            EntryLine { time_ns, is_stderr, text: displayed(text) }
        });
        (start, lines.collect())
    }

    pub(super) fn displayed_text(&self) -> String {
        self.iter().fold(String::with_capacity(self.text.len()), |text, line| text + &displayed(line.text) + "\n")
    }

    /// Removes and returns the lines from `index` on.
    pub(super) fn split_off(&mut self, index: usize) -> Self {
        let mut rest = Self::default();
        (index..self.len()).for_each(|index| rest.push(self.line(index)));
        self.times.truncate(index);
        self.flags.truncate(index);
        self.ends.truncate(index);
        self.text.truncate(self.text.len() - rest.text.len());
        rest
    }

    /// The flags, the differences of the times as zigzag varints, and the text.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        bytes.extend_from_slice(&self.flags);
        let mut previous = 0;
        for time in &self.times {
            let delta = time.wrapping_sub(std::mem::replace(&mut previous, *time));
            let mut rest = ((delta << 1) ^ (delta >> 63)).cast_unsigned();
            while rest >= 0x80 {
                bytes.push(rest as u8 | 0x80);
                rest >>= 7;
            }
            bytes.push(rest as u8);
        }
        bytes.extend_from_slice(&self.text);
        bytes
    }

    /// Adds `count` encoded lines. After `None`, for damaged input, the lines must not be used.
    pub(super) fn extend_encoded(&mut self, count: usize, bytes: &[u8]) -> Option<()> {
        let (flags, rest) = bytes.split_at_checked(count)?;
        self.flags.extend_from_slice(flags);
        let (mut rest, mut time) = (rest.iter(), 0_i64);
        for _ in 0..count {
            let (mut zigzag, mut shift) = (0_u64, 0);
            loop {
                let byte = *rest.next()?;
                zigzag |= u64::from(byte & 0x7f).checked_shl(shift)?;
                shift += 7;
                if byte < 0x80 {
                    break;
                }
            }
            time = time.wrapping_add((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed());
            self.times.push(time);
        }
        let (offset, text) = (self.text.len(), rest.as_slice());
        self.ends.extend(memchr::memchr_iter(b'\n', text).map(|end| offset + end));
        self.text.extend_from_slice(text);
        (self.ends.len() == self.times.len()).then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_survive_encoding_and_truncated_input_is_refused() {
        let mut lines = Lines::default();
        for (time_ns, text) in [(i64::MAX, &b"\xff\0"[..]), (i64::MIN, b""), (5, b"b"), (4, b"c\r")] {
            lines.push(Line { time_ns, is_stderr: time_ns == 5, is_partial: time_ns == 4, text });
        }
        let (bytes, mut decoded) = (lines.encode(), Lines::default());
        assert_eq!((decoded.extend_encoded(4, &bytes), &decoded), (Some(()), &lines));
        assert!((0..bytes.len()).all(|end| Lines::default().extend_encoded(4, &bytes[..end]).is_none()));
    }
}
