//! Reads a log's files in order while Docker rotates them: `NAME` becomes `NAME.1`, that `NAME.2`, and so on.

use super::entries::{Driver, ENTRY_LIMIT_BYTES, Entry, Printer};
use crate::{LogQuery, Output};
use bytes::Bytes;
use jiff::Timestamp;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The most that one step reads.
const READ_LIMIT_BYTES: u64 = 2 * ENTRY_LIMIT_BYTES as u64;
/// How often the files are listed again because a rotation was in progress, and the pause in between.
const LIST_ATTEMPTS: usize = 200;
const LIST_PAUSE: Duration = Duration::from_millis(5);
/// A file's modification time comes from a coarser clock than its entries' times.
const CLOCK_SLACK_S: i64 = 2;

/// An open file, which stays readable when Docker renames or deletes it.
struct Part {
    file: File,
    inode: u64,
    offset: u64,
}

impl Part {
    fn open(path: &Path) -> io::Result<Option<Self>> {
        match File::open(path) {
            Ok(file) => Ok(Some(Self { inode: file.metadata()?.ino(), file, offset: 0 })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Passes the next whole entries to `take`, which must consume them. Also returns whether the end was reached.
    fn read<T>(
        &mut self,
        driver: Driver,
        take: impl FnOnce(&mut dyn Iterator<Item = Entry>) -> T,
    ) -> io::Result<(T, bool)> {
        let left = self.file.metadata()?.len().checked_sub(self.offset);
        let left = left.ok_or_else(|| io::Error::other("the log was truncated"))?;
        let mut buffer = vec![0; left.min(READ_LIMIT_BYTES) as usize];
        self.file.read_exact_at(&mut buffer, self.offset)?;
        let mut data = Bytes::from(buffer);
        let taken = take(&mut std::iter::from_fn(|| driver.next(&mut data)));
        self.offset += left.min(READ_LIMIT_BYTES) - data.len() as u64;
        Ok((taken, left <= READ_LIMIT_BYTES))
    }

    fn count_lines(&mut self, driver: Driver) -> io::Result<u64> {
        let (mut lines, mut is_at_end) = (0, false);
        while !is_at_end {
            let count;
            (count, is_at_end) = self.read(driver, |entries| entries.filter(|entry| entry.ends_line).count())?;
            lines += count as u64;
        }
        self.offset = 0;
        Ok(lines)
    }
}

/// A position in a log.
pub struct Reader {
    path: PathBuf,
    driver: Driver,
    /// The file that is being read, and those known to follow it. Never empty.
    parts: VecDeque<Part>,
    printer: Printer,
}

impl Reader {
    /// `None` if the container has no such files, or compressed ones.
    pub fn open(container: &Path, id: &str, query: &LogQuery) -> Option<Self> {
        let candidates =
            [(Driver::Local, "local-logs/container.log".to_owned()), (Driver::JsonFile, format!("{id}-json.log"))];
        let mut candidates = candidates.into_iter().map(|(driver, name)| (driver, container.join(name)));
        let (driver, path) = candidates.find(|(_, path)| path.exists() || path.with_added_extension("1").exists())?;
        let (parts, printer) = (list(&path).ok()?, Printer::new(query.since, query.timestamps));
        let mut reader = Self { path, driver, parts, printer };
        match (query.tail_lines, query.since) {
            (Some(lines), _) => reader.seek_tail(lines).ok()?,
            (None, Some(since)) => reader.seek_time(since),
            (None, None) => {}
        }
        (!reader.parts.is_empty()).then_some(reader)
    }

    /// The directory that changes when the log does.
    pub fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// The file that is being read, and those known to follow it.
    pub fn files_left(&self) -> usize {
        self.parts.len()
    }

    fn seek_tail(&mut self, wanted: u64) -> io::Result<()> {
        let mut lines = 0;
        for index in (0..self.parts.len()).rev() {
            lines += self.parts[index].count_lines(self.driver)?;
            // One more, because a line may begin in the file before.
            if lines > wanted {
                self.parts.drain(..index);
                self.printer.skipped_lines = lines - wanted;
                break;
            }
        }
        Ok(())
    }

    fn seek_time(&mut self, since: Timestamp) {
        let is_old = |part: &Part| part.file.metadata().is_ok_and(|it| it.mtime() + CLOCK_SLACK_S < since.as_second());
        while self.parts.len() > 1 && is_old(&self.parts[0]) {
            self.parts.pop_front();
        }
    }

    /// Returns the next lines, and whether they are the last for now. Fails if Docker has deleted unread files.
    pub fn step(&mut self) -> io::Result<(Vec<Output>, bool)> {
        // A file is complete once it has a successor, so that is checked before the read.
        let (inode, mut is_lost) = (self.parts[0].inode, false);
        if self.parts.len() == 1 && !fs::metadata(&self.path).is_ok_and(|newest| newest.ino() == inode) {
            let mut all = list(&self.path)?;
            match all.iter().position(|part| part.inode == inode) {
                Some(position) => self.parts.extend(all.drain(position + 1..)),
                None => is_lost = !all.is_empty(),
            }
        }
        let (outputs, is_at_end) = self.parts[0].read(self.driver, |entries| self.printer.print(entries))?;
        if is_lost && is_at_end && outputs.is_empty() {
            return Err(io::Error::other("the log was rotated faster than it was read"));
        }
        let is_last = self.parts.len() == 1;
        if is_at_end && !is_last {
            self.parts.pop_front();
        }
        Ok((outputs, is_at_end && is_last && !is_lost))
    }
}

/// Opens all files of a log, the oldest first; none if the container was removed.
fn list(path: &Path) -> io::Result<VecDeque<Part>> {
    for _ in 0..LIST_ATTEMPTS {
        let newest = Part::open(path)?;
        let highest = highest_number(path)?;
        let Some(newest) = newest else {
            if highest == 0 {
                return Ok(VecDeque::new());
            }
            std::thread::sleep(LIST_PAUSE);
            continue;
        };
        let (inode, mut parts) = (newest.inode, VecDeque::from([newest]));
        // A rotation moves files to higher numbers, so this order may meet one twice, but misses none.
        for number in 1..=highest + 1 {
            let part = Part::open(&path.with_added_extension(number.to_string()))?;
            if let Some(part) = part.filter(|part| parts.iter().all(|known| known.inode != part.inode)) {
                parts.push_front(part);
            }
        }
        if fs::metadata(path).is_ok_and(|newest| newest.ino() == inode) {
            return Ok(parts);
        }
    }
    Err(io::Error::other("the log's rotation did not finish"))
}

fn highest_number(path: &Path) -> io::Result<u32> {
    let mut highest = 0;
    for entry in fs::read_dir(path.parent().unwrap_or(path)).into_iter().flatten() {
        let other = entry?.path();
        let suffix = other.extension().and_then(|suffix| suffix.to_str()).unwrap_or_default();
        if suffix == "gz" {
            return Err(io::Error::other("the log's files are compressed"));
        }
        highest = highest.max(suffix.parse().unwrap_or(0));
    }
    Ok(highest)
}

#[cfg(test)]
mod tests {
    use super::super::entries::tests::{encode, text};
    use super::*;
    use std::io::Write;

    const FILES: u32 = 3;

    struct Log(tempfile::TempDir);

    impl Log {
        /// Appends one line for each character, and rotates at each `|`.
        fn write(&self, script: &str) {
            let path = self.0.path().join("c-json.log");
            let name = |n: u32| if n == 0 { path.clone() } else { path.with_added_extension(n.to_string()) };
            for letter in script.chars() {
                if letter == '|' {
                    (1..FILES).rev().for_each(|number| drop(fs::rename(name(number - 1), name(number))));
                }
                let mut file = File::options().append(true).create(true).open(&path).expect("a file");
                if letter != '|' {
                    file.write_all(&encode(Driver::JsonFile, 1, &format!("{letter}\n"))).expect("written");
                }
            }
        }

        fn open(script: &str, tail_lines: Option<u64>) -> (Self, Reader) {
            let log = Self(tempfile::tempdir().expect("a directory"));
            log.write(script);
            let reader = Reader::open(log.0.path(), "c", &LogQuery { tail_lines, ..LogQuery::default() });
            (log, reader.expect("a reader"))
        }
    }

    /// The letters up to the end, and `!` for an error.
    fn drain(reader: &mut Reader) -> String {
        let mut letters = String::new();
        loop {
            let Ok((outputs, is_at_end)) = reader.step() else { return letters + "!" };
            letters += &text(&outputs).replace('\n', "");
            if is_at_end {
                return letters;
            }
        }
    }

    #[test]
    fn a_reader_follows_rotations_and_fails_only_after_deleted_files() {
        let (log, mut reader) = Log::open("a|bc", None);
        for (script, expected) in [("", "abc"), ("d|e|f", "def"), ("|", ""), ("g", "g"), ("h|i|j|k|l", "h!")] {
            log.write(script);
            assert_eq!(drain(&mut reader), expected, "after {script}");
        }
    }

    #[test]
    fn a_tail_spans_files() {
        for (lines, expected) in [(0, ""), (1, "e"), (2, "de"), (4, "bcde"), (9, "abcde")] {
            assert_eq!(drain(&mut Log::open("ab|cd|e", Some(lines)).1), expected);
        }
    }

    #[test]
    fn log_that_lost_its_start_has_all_kept_files() {
        assert_eq!(Log::open("a|b", None).1.files_left(), 2);
        assert_eq!(Log::open("a|b|c|d", None).1.files_left(), FILES as usize);
    }
}
