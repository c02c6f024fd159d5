//! Decodes the files of Docker's `local` and `json-file` log drivers, and joins their entries into lines. Pure.

use crate::Output;
use bytes::{Buf, Bytes};
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use prost::Message;

/// The largest encoded entry. Docker splits lines at 16 KiB, and JSON needs up to six bytes for one.
pub const ENTRY_LIMIT_BYTES: usize = 128 << 10;
/// The size of the length before and after each entry of the `local` driver.
const LENGTH_BYTES: usize = 4;

/// The format of a log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Driver {
    Local,
    JsonFile,
}

/// A line, or a piece of a long one.
pub struct Entry {
    time: Timestamp,
    is_stderr: bool,
    text: Bytes,
    pub ends_line: bool,
}

#[derive(Message)]
struct LocalEntry {
    #[prost(bytes = "bytes", tag = "1")]
    source: Bytes,
    #[prost(int64, tag = "2")]
    time_ns: i64,
    #[prost(bytes = "bytes", tag = "3")]
    line: Bytes,
    #[prost(message, optional, tag = "5")]
    piece: Option<Piece>,
}

#[derive(Message)]
struct Piece {
    #[prost(bool, tag = "1")]
    is_last: bool,
}

#[derive(serde::Deserialize)]
struct JsonEntry {
    log: String,
    stream: String,
    time: Timestamp,
}

impl Driver {
    /// Takes the next whole entry from `data`. It skips bytes that are none, as a power loss leaves them.
    pub fn next(self, data: &mut Bytes) -> Option<Entry> {
        loop {
            let entry = match self {
                Self::Local => take_local(data)?,
                Self::JsonFile => take_json(data)?,
            };
            if entry.is_some() {
                return entry;
            }
        }
    }
}

/// `None` if more data is needed, and `Some(None)` if some was skipped.
fn take_local(data: &mut Bytes) -> Option<Option<Entry>> {
    let length = *data.first_chunk::<LENGTH_BYTES>()?;
    let end = LENGTH_BYTES + u32::from_be_bytes(length) as usize;
    let is_framed = end + LENGTH_BYTES <= ENTRY_LIMIT_BYTES && *data.get(end..end + LENGTH_BYTES)? == length;
    let decoded = is_framed.then(|| LocalEntry::decode(data.slice(LENGTH_BYTES..end)).ok()).flatten();
    let entry = decoded.filter(|entry| !entry.source.is_empty()).map(|entry| Entry {
        time: Timestamp::from_nanosecond(entry.time_ns.into()).unwrap_or_default(),
        is_stderr: entry.source == "stderr",
        text: entry.line,
        ends_line: entry.piece.is_none_or(|piece| piece.is_last),
    });
    data.advance(if entry.is_some() { end + LENGTH_BYTES } else { 1 });
    Some(entry)
}

fn take_json(data: &mut Bytes) -> Option<Option<Entry>> {
    let end = data.iter().position(|byte| *byte == b'\n').map(|newline| newline + 1);
    let line = data.split_to(end.or((data.len() >= ENTRY_LIMIT_BYTES).then_some(data.len()))?);
    let start = line.iter().position(|byte| *byte == b'{').unwrap_or(0);
    Some(serde_json::from_slice(&line[start..]).ok().map(|JsonEntry { mut log, stream, time }| {
        let ends_line = log.ends_with('\n') && log.pop().is_some();
        Entry { time, is_stderr: stream == "stderr", text: log.into(), ends_line }
    }))
}

/// Selects entries, and prints them as Docker's API does, but with one timestamp for each line.
pub struct Printer {
    /// The lines that are left out at the start.
    pub skipped_lines: u64,
    /// Reset by the first entry that is not earlier, since times may go back.
    since: Option<Timestamp>,
    timestamps: bool,
    /// Whether standard output and standard error are in the middle of a line.
    is_open: [bool; 2],
}

impl Printer {
    pub fn new(since: Option<Timestamp>, timestamps: bool) -> Self {
        Self { skipped_lines: 0, since, timestamps, is_open: [false; 2] }
    }

    /// Consecutive entries of one stream become one output.
    pub fn print(&mut self, entries: impl Iterator<Item = Entry>) -> Vec<Output> {
        let (mut runs, times) = (Vec::<(bool, Vec<u8>)>::new(), DateTimePrinter::new().precision(Some(9)));
        for entry in entries {
            if self.skipped_lines > 0 || self.since.is_some_and(|since| entry.time < since) {
                self.skipped_lines = self.skipped_lines.saturating_sub(entry.ends_line.into());
                continue;
            }
            self.since = None;
            let mut text = runs.pop_if(|run| run.0 == entry.is_stderr).unwrap_or_default().1;
            let continues = std::mem::replace(&mut self.is_open[usize::from(entry.is_stderr)], !entry.ends_line);
            if self.timestamps && !continues {
                // Writing to a vector cannot fail.
                _ = times.print_timestamp(&entry.time, &mut text);
                text.push(b' ');
            }
            text.extend_from_slice(&entry.text);
            text.extend(entry.ends_line.then_some(b'\n'));
            runs.push((entry.is_stderr, text));
        }
        let output = |(is_stderr, text): (bool, Vec<u8>)| match is_stderr {
            true => Output::Stderr(text.into()),
            false => Output::Stdout(text.into()),
        };
        runs.into_iter().map(output).collect()
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;

    /// An entry of standard output, which is a piece of a line unless `text` ends with a newline.
    pub fn encode(driver: Driver, second: i64, text: &str) -> Vec<u8> {
        if driver == Driver::JsonFile {
            let time = Timestamp::from_second(second).expect("a time");
            return format!("{}\n", serde_json::json!({"log": text, "stream": "stdout", "time": time})).into();
        }
        let (line, piece) = (text.trim_end().to_owned().into(), (!text.ends_with('\n')).then(Piece::default));
        let body = LocalEntry { source: "stdout".into(), time_ns: second * 1_000_000_000, line, piece }.encode_to_vec();
        let length = u32::try_from(body.len()).expect("a length").to_be_bytes();
        [&length[..], &body, &length].concat()
    }

    pub fn text(outputs: &[Output]) -> String {
        outputs.iter().map(|(Output::Stdout(data) | Output::Stderr(data))| String::from_utf8_lossy(data)).collect()
    }

    #[test]
    fn entries_survive_any_cut_and_zeroed_blocks() {
        for driver in [Driver::Local, Driver::JsonFile] {
            let [old, first, second, back] =
                [(1, "old\n"), (3, "a"), (3, "b\n"), (1, "c\n")].map(|(at, text)| encode(driver, at, text));
            let file = [old, first, second, vec![0; 19], back].concat();
            for cut in 0..file.len() {
                let (mut printer, mut data) = (Printer::new(Timestamp::from_second(2).ok(), true), Bytes::new());
                let mut outputs = Vec::new();
                for part in [&file[..cut], &file[cut..]] {
                    data = [&data[..], part].concat().into();
                    outputs.extend(printer.print(std::iter::from_fn(|| driver.next(&mut data))));
                }
                let expected = "1970-01-01T00:00:03.000000000Z ab\n1970-01-01T00:00:01.000000000Z c\n";
                assert_eq!(text(&outputs), expected, "{driver:?}, cut at {cut}");
            }
        }
    }
}
