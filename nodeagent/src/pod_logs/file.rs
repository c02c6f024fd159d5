//! One container's log file, and the one before its last rotation.

use jiff::Timestamp;
use std::io::{self, SeekFrom};
use std::path::{Path, PathBuf};
use tokio::fs::File;
use tokio::io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

/// Enough of a file's end to hold its last record.
const TAIL_BYTES: u64 = 2 * super::format::RECORD_LIMIT_BYTES as u64;

pub struct LogFile {
    path: PathBuf,
    file: File,
    size: u64,
    max_size: u64,
}

impl LogFile {
    pub async fn open(path: &Path, max_size: u64) -> io::Result<Self> {
        let file = File::options().read(true).append(true).create(true).mode(0o640).open(path).await?;
        Ok(Self { path: path.to_owned(), size: file.metadata().await?.len(), file, max_size })
    }

    /// The latest time among the last records. Those of standard output and standard error may be slightly out of order.
    pub async fn last_time(&mut self) -> io::Result<Option<Timestamp>> {
        let mut tail = Vec::new();
        self.file.seek(SeekFrom::Start(self.size.saturating_sub(TAIL_BYTES))).await?;
        self.file.read_to_end(&mut tail).await?;
        Ok(String::from_utf8_lossy(&tail).lines().filter_map(|line| line.split_once(' ')?.0.parse().ok()).max())
    }

    /// Appends whole records. A full file is rotated first, so the current one is never empty afterwards.
    pub async fn append(&mut self, records: &[u8]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        if self.size >= self.max_size {
            tokio::fs::rename(&self.path, self.path.with_extension("log.1")).await?;
            *self = Self::open(&self.path, self.max_size).await?;
        }
        self.size += records.len() as u64;
        self.file.write_all(records).await?;
        self.file.flush().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_copy_resumes_after_its_latest_record() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut file = LogFile::open(&directory.path().join("0.log"), 1 << 20).await.expect("a file");
        file.append(b"2026-01-01T00:00:02Z stdout F a\n2026-01-01T00:00:01Z stderr F b\n").await.expect("written");
        assert_eq!(file.last_time().await.expect("read"), "2026-01-01T00:00:02Z".parse().ok());
    }
}
