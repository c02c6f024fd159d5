//! A log file with size-based rotation. Rotated files are named as by kube-apiserver:
//! `audit-2026-01-31T12-00-00.000.log`.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use std::ffi::OsStr;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The size of a write batch in bytes.
const WRITE_BYTES: usize = 1 << 20;
/// The timestamp format in the names of rotated files.
const TIME_FORMAT: &str = "%Y-%m-%dT%H-%M-%S.%3f";

/// Rotation limits. As in Kubernetes, 0 means unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileLimits {
    /// The maximum file size in bytes.
    pub size_bytes: u64,
    /// The maximum number of rotated files.
    pub backup_count: usize,
    /// The maximum age of rotated files.
    pub age: Duration,
}

/// The file cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("cannot write the log {path}: {source}")]
pub struct OpenError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
    pub source: io::Error,
}

/// A log file, or standard output if its path is `-`.
pub struct LogFile {
    path: PathBuf,
    limits: FileLimits,
    /// None for standard output.
    file: Option<std::fs::File>,
    written_bytes: u64,
}

fn open(path: &Path) -> io::Result<(std::fs::File, u64)> {
    let file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    let length = file.metadata()?.len();
    Ok((file, length))
}

impl LogFile {
    /// Opens the file at `path` for appending.
    pub fn open(path: &Path, limits: FileLimits) -> Result<Self, OpenError> {
        if path == Path::new("-") {
            return Ok(Self { path: path.to_owned(), limits, file: None, written_bytes: 0 });
        }
        let opened = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| open(path));
        let (file, written_bytes) = opened.map_err(|source| OpenError { path: path.to_owned(), source })?;
        Ok(Self { path: path.to_owned(), limits, file: Some(file), written_bytes })
    }

    /// Whether a batch of `bytes` should be written without waiting for more lines.
    pub fn is_worth_writing(&self, bytes: usize) -> bool {
        let limit = self.limits.size_bytes;
        bytes >= WRITE_BYTES || (limit > 0 && self.written_bytes + bytes as u64 >= limit)
    }

    /// Writes lines, rotating first if they would exceed the size limit.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        let limit = self.limits.size_bytes;
        let is_full = limit > 0 && self.written_bytes > 0 && self.written_bytes + lines.len() as u64 > limit;
        if is_full && self.file.is_some() {
            self.rotate(Timestamp::now())?;
        }
        match &mut self.file {
            Some(file) => file.write_all(lines).inspect_err(|_| {
                // A full disk takes part of a line, which would also spoil the next one.
                _ = file.metadata().and_then(|now| file.set_len(now.len().min(self.written_bytes)));
            })?,
            None => io::stdout().lock().write_all(lines)?,
        }
        self.written_bytes += lines.len() as u64;
        Ok(())
    }

    /// Renames the file, opens a new one and deletes rotated files beyond the limits.
    fn rotate(&mut self, now: Timestamp) -> io::Result<()> {
        let text = |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let (start, extension) = (format!("{}-", text(self.path.file_stem())), text(self.path.extension()));
        let end = if extension.is_empty() { extension } else { format!(".{extension}") };
        let mut old = backups(&self.path, &start, &end)?;
        // Keep names unique and ordered if files fill within a millisecond.
        let time = old.first().map_or(now, |(newest, _)| now.max(*newest + Duration::from_millis(1)));
        let backup = self.path.with_file_name(format!("{start}{}{end}", time.strftime(TIME_FORMAT)));
        match std::fs::rename(&self.path, &backup) {
            // The file was deleted, or the last rotation could not create it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed.map(|()| old.insert(0, (time, backup)))?,
        }
        let (file, written_bytes) = open(&self.path)?;
        (self.file, self.written_bytes) = (Some(file), written_bytes);
        let FileLimits { backup_count, age, .. } = self.limits;
        for (position, (time, path)) in old.into_iter().enumerate() {
            let is_surplus = backup_count > 0 && position >= backup_count;
            let is_old = !age.is_zero() && now.duration_since(time).unsigned_abs() > age;
            if is_surplus || is_old {
                std::fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// The rotated files of the log at `path` with their timestamps, newest first.
fn backups(path: &Path, start: &str, end: &str) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let time_of = |path: &Path| {
        let time = path.file_name()?.to_str()?.strip_prefix(start)?.strip_suffix(end)?;
        DateTime::strptime(TIME_FORMAT, time).ok()?.to_zoned(TimeZone::UTC).ok().map(|time| time.timestamp())
    };
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let files = std::fs::read_dir(directory)?.filter_map(|file| file.ok().map(|file| file.path()));
    let mut old: Vec<_> = files.filter_map(|path| Some((time_of(&path)?, path))).collect();
    old.sort_unstable_by(|one, other| other.cmp(one));
    Ok(old)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(directory: &Path) -> Vec<String> {
        let files = std::fs::read_dir(directory).expect("directory").map(|file| file.expect("file").file_name());
        let mut files: Vec<String> = files.map(|name| name.into_string().expect("text")).collect();
        files.sort();
        files
    }

    #[test]
    fn rotation_recreates_a_missing_file() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("audit.log");
        let limits = FileLimits { size_bytes: 10, backup_count: 2, age: Duration::ZERO };
        let mut file = LogFile::open(&path, limits).expect("opens");
        file.write(b"line 1\n").expect("writes");
        std::fs::remove_file(&path).expect("removes");
        file.write(b"line 2\n").expect("writes");
        assert_eq!(std::fs::read_to_string(&path).expect("reads"), "line 2\n");
    }

    #[test]
    fn full_files_are_kept_up_to_a_number_and_an_age() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("logs/audit.log");
        let day = Duration::from_secs(86_400);
        let limits = FileLimits { size_bytes: 10, backup_count: 2, age: 30 * day };
        let mut file = LogFile::open(&path, limits).expect("opens");
        for i in 0..5 {
            file.write(format!("line {i}\n").as_bytes()).expect("writes");
        }
        let directory = path.parent().expect("directory");
        let names = files(directory);
        assert_eq!((names.len(), names[2].as_str()), (3, "audit.log"));
        assert_eq!(std::fs::read_to_string(&path).expect("reads"), "line 4\n");
        assert_eq!(std::fs::read_to_string(directory.join(&names[1])).expect("reads"), "line 3\n");
        // Old files go, others are not touched.
        for name in ["audit-2001-01-01T00-00-00.000.log", "audit-notes.log", "other.log"] {
            std::fs::write(directory.join(name), "").expect("writes");
        }
        let mut file = LogFile::open(&path, FileLimits { backup_count: 0, ..limits }).expect("opens again");
        file.write(b"line 5\n").expect("writes");
        let names = files(directory);
        assert_eq!(names.len(), 6, "{names:?}");
        assert!(!names.iter().any(|name| name.contains("2001")), "{names:?}");
        assert_eq!(std::fs::read_to_string(&path).expect("reads"), "line 5\n");
    }
}
