//! Rotates the components' logs by copy and truncate, since the processes keep their files open.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Size at which a log is rotated.
const LIMIT_BYTES: u64 = 10 << 20;
/// How many older files are kept, as `NAME.log.1` and up.
const KEPT: u8 = 3;
/// How much of a log is kept if it cannot be copied.
const TAIL_BYTES: usize = 1 << 20;

/// Rotates `log` if it is over the limit.
pub fn rotate(log: &Path) -> io::Result<()> {
    let Some(size) = log.metadata().ok().map(|file| file.len()).filter(|size| *size > LIMIT_BYTES) else {
        return Ok(());
    };
    let older = |number: u8| log.with_extension(format!("log.{number}"));
    let mut file = File::options().read(true).write(true).open(log)?;
    // A log that was never rotated may be too large to copy.
    file.seek(SeekFrom::Start(size.saturating_sub(u64::from(KEPT) * LIMIT_BYTES)))?;
    if let Err(error) = File::create(older(0)).and_then(|mut copy| io::copy(&mut file, &mut copy)) {
        // Without room for a copy, the older files stay and the log shrinks to its last lines.
        _ = std::fs::remove_file(older(0));
        let mut tail = vec![0; TAIL_BYTES];
        file.read_exact_at(&mut tail, size - TAIL_BYTES as u64)?;
        file.write_all_at(&tail, 0)?;
        return file.set_len(TAIL_BYTES as u64).and(Err(error));
    }
    for number in (0..KEPT).rev().filter(|number| older(*number).exists()) {
        std::fs::rename(older(number), older(number + 1))?;
    }
    file.set_len(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn rotation_on_a_full_disk_keeps_the_older_files_and_the_last_lines() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let (log, older) = (directory.path().join("a.log"), directory.path().join("a.log.1"));
        std::fs::write(&older, "older")?;
        File::create(&log)?.write_all_at(b"last", LIMIT_BYTES)?;
        std::os::unix::fs::symlink("/dev/full", directory.path().join("a.log.0"))?;
        assert_eq!(rotate(&log).map_err(|error| error.kind()), Err(io::ErrorKind::StorageFull));
        let kept = std::fs::read(&log)?;
        assert!(kept.len() == TAIL_BYTES && kept.ends_with(b"last"));
        assert_eq!(std::fs::read(&older)?, b"older");
        assert_eq!(std::fs::read_dir(directory.path())?.count(), 2);
        Ok(())
    }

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
