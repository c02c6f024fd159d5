//! Rotates the components' logs by copy and truncate, since the processes keep their files open.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::path::Path;

/// Size at which a log is rotated.
const LIMIT_BYTES: u64 = 10 << 20;
/// How many older files are kept, as `NAME.log.1` and up.
const KEPT: u8 = 3;

/// Rotates `log` if it is over the limit.
pub fn rotate(log: &Path) -> io::Result<()> {
    let Some(size) = log.metadata().ok().map(|file| file.len()).filter(|size| *size > LIMIT_BYTES) else {
        return Ok(());
    };
    let older = |number: u8| log.with_extension(format!("log.{number}"));
    for number in (1..KEPT).rev().filter(|number| older(*number).exists()) {
        std::fs::rename(older(number), older(number + 1))?;
    }
    let mut file = File::options().read(true).write(true).open(log)?;
    // A log that was never rotated may be too large to copy.
    file.seek(SeekFrom::Start(size.saturating_sub(u64::from(KEPT) * LIMIT_BYTES)))?;
    io::copy(&mut file, &mut File::create(older(1))?)?;
    file.set_len(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn an_open_log_is_rotated_and_old_files_are_limited() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let log = directory.path().join("a.log");
        let mut writer = File::options().create(true).append(true).open(&log)?;
        for _ in 0..KEPT + 2 {
            writer.set_len(LIMIT_BYTES + 1)?;
            rotate(&log)?;
        }
        writer.write_all(b"next")?;
        rotate(&log)?;
        assert_eq!(std::fs::read(&log)?, b"next");
        assert_eq!(std::fs::read_dir(directory.path())?.count(), usize::from(KEPT) + 1);
        Ok(())
    }
}
