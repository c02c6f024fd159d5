//! Splits Docker's output into lines, and writes them in the CRI log format: `<time> <stream> <F or P> <text>`, where `P`
//! marks a line that the next record continues. Pure.

use crate::runtime::Output;
use jiff::fmt::temporal::{DateTimeParser, DateTimePrinter};
use kubus_telemetry::archive::Line;
use kubus_telemetry::{nanoseconds, timestamp};

/// The most text in one record.
pub const RECORD_LIMIT_BYTES: usize = 16 * 1024;
/// The length at which a line is split, a multiple of that.
const LINE_LIMIT_BYTES: usize = 16 * RECORD_LIMIT_BYTES;
/// The longest timestamp.
const TIME_LIMIT_BYTES: usize = 64;

/// The unfinished line of standard output and of standard error.
#[derive(Default)]
pub struct Splitter([Unfinished; 2]);

#[derive(Default)]
struct Unfinished {
    /// `None` while `text` is the start of the timestamp.
    time_ns: Option<i64>,
    /// For a line whose timestamp is invalid.
    previous_ns: i64,
    text: Vec<u8>,
}

impl Unfinished {
    /// Calls `then` with the buffered bytes and `rest`, and empties the buffer.
    fn complete<T>(&mut self, rest: &[u8], then: impl FnOnce(&[u8]) -> T) -> T {
        if self.text.is_empty() { then(rest) } else { then(&[&std::mem::take(&mut self.text), rest].concat()) }
    }
}

impl Splitter {
    /// Takes any part of a log in which each line starts with a timestamp, and passes on the complete lines.
    pub fn push(&mut self, output: &Output, each: &mut impl FnMut(Line<'_>)) {
        let (is_stderr, mut data) = match output {
            Output::Stdout(data) => (false, &data[..]),
            Output::Stderr(data) => (true, &data[..]),
        };
        let line = &mut self.0[usize::from(is_stderr)];
        while !data.is_empty() {
            let (end, limit) =
                if line.time_ns.is_none() { (b' ', TIME_LIMIT_BYTES) } else { (b'\n', LINE_LIMIT_BYTES) };
            let room = limit - line.text.len();
            let (part, is_partial) = match memchr::memchr(end, data).filter(|position| *position <= room) {
                Some(position) => (&data[..position], false),
                None if data.len() > room => (&data[..room], true),
                None => return line.text.extend_from_slice(data),
            };
            data = &data[part.len() + usize::from(!is_partial)..];
            match line.time_ns {
                None => {
                    let time = line.complete(part, |text| DateTimeParser::new().parse_timestamp(text));
                    line.previous_ns = time.map_or(line.previous_ns, nanoseconds);
                    line.time_ns = Some(line.previous_ns);
                }
                Some(time_ns) => {
                    line.complete(part, |text| each(Line { time_ns, is_stderr, is_partial, text }));
                    line.time_ns = is_partial.then_some(time_ns);
                }
            }
        }
    }

    /// Passes on the lines that the container left unfinished.
    pub fn finish(self, each: &mut impl FnMut(Line<'_>)) {
        for (line, is_stderr) in self.0.iter().zip([false, true]).filter(|(line, _)| !line.text.is_empty()) {
            line.time_ns
                .into_iter()
                .for_each(|time_ns| each(Line { time_ns, is_stderr, is_partial: false, text: &line.text }));
        }
    }
}

/// Adds the CRI records of a line.
pub fn add_records(line: Line<'_>, records: &mut Vec<u8>) {
    let (printer, mut rest) = (DateTimePrinter::new().precision(Some(9)), line.text);
    loop {
        let text;
        (text, rest) = rest.split_at(rest.len().min(RECORD_LIMIT_BYTES));
        // Writing to a vector cannot fail.
        _ = printer.print_timestamp(&timestamp(line.time_ns), &mut *records);
        let tag = if line.is_partial || !rest.is_empty() { b" P " } else { b" F " };
        [b" ", line.stream().as_bytes(), tag, text, b"\n"].iter().for_each(|part| records.extend_from_slice(part));
        if rest.is_empty() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_records_wherever_the_input_is_cut() {
        let (long, time) = ("x".repeat(RECORD_LIMIT_BYTES), "2026-01-01T00:00:00.00000000");
        let input = format!("T1Z a b\nT2Z \nT3Z {long}y\nT4Z {}y\nT5Z end", long.repeat(16)).replace('T', time);
        for size in [1, 7, input.len()] {
            let (mut splitter, mut records) = (Splitter::default(), Vec::new());
            let mut add = |line: Line<'_>| add_records(line, &mut records);
            input
                .as_bytes()
                .chunks(size)
                .for_each(|part| splitter.push(&Output::Stderr(part.to_vec().into()), &mut add));
            splitter.finish(&mut add);
            let text = String::from_utf8_lossy(&records).replace(&long, "X").replace(time, "T").replace("Z stderr", "");
            let split = "T4 P X\n".repeat(16);
            assert_eq!(text, format!("T1 F a b\nT2 F \nT3 P X\nT3 F y\n{split}T4 F y\nT5 F end\n"));
        }
    }
}
