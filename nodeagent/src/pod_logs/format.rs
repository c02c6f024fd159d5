//! The CRI log format: `<time> <stream> <F or P> <text>`, where `P` marks a line that the next record continues. Pure.

use crate::runtime::Output;

/// The most text in one record.
pub const RECORD_LIMIT_BYTES: usize = 16 * 1024;
/// The longest timestamp.
const TIME_LIMIT_BYTES: usize = 64;
const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// The unfinished line of each stream.
#[derive(Default)]
pub struct Lines([Line; 2]);

#[derive(Default)]
struct Line {
    /// The timestamp, and the space after it once it is complete.
    time: Vec<u8>,
    text: Vec<u8>,
}

impl Line {
    fn emit(&mut self, stream: &str, tag: &str, records: &mut Vec<u8>) {
        for part in [&self.time[..], stream.as_bytes(), b" ", tag.as_bytes(), b" ", &self.text, b"\n"] {
            records.extend_from_slice(part);
        }
        self.text.clear();
    }
}

impl Lines {
    /// Takes any part of a log in which each line starts with a timestamp, and adds the complete records.
    pub fn push(&mut self, output: Output, records: &mut Vec<u8>) {
        let (index, data) = match output {
            Output::Stdout(data) => (0, data),
            Output::Stderr(data) => (1, data),
        };
        let line = &mut self.0[index];
        for byte in data {
            if !line.time.ends_with(b" ") {
                line.time.push(if line.time.len() < TIME_LIMIT_BYTES { byte } else { b' ' });
            } else if byte == b'\n' {
                line.emit(STREAMS[index], "F", records);
                line.time.clear();
            } else {
                if line.text.len() == RECORD_LIMIT_BYTES {
                    line.emit(STREAMS[index], "P", records);
                }
                line.text.push(byte);
            }
        }
    }

    /// The records of lines that the container left unfinished.
    pub fn finish(self) -> Vec<u8> {
        let mut records = Vec::new();
        for (mut line, stream) in self.0.into_iter().zip(STREAMS).filter(|(line, _)| !line.text.is_empty()) {
            line.emit(stream, "F", &mut records);
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_become_records_wherever_the_input_is_cut() {
        let long = "x".repeat(RECORD_LIMIT_BYTES);
        let input = format!("T1 a b\nT2 \nT3 {long}y\nT4 end");
        for size in [1, 7, input.len()] {
            let (mut lines, mut records) = (Lines::default(), Vec::new());
            input
                .as_bytes()
                .chunks(size)
                .for_each(|part| lines.push(Output::Stderr(part.to_vec().into()), &mut records));
            records.extend(lines.finish());
            let text = String::from_utf8_lossy(&records).replace(&long, "X");
            assert_eq!(text, "T1 stderr F a b\nT2 stderr F \nT3 stderr P X\nT3 stderr F y\nT4 stderr F end\n");
        }
    }
}
