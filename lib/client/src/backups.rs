//! Names of scheduled backups, which API servers write and the CLI lists.

use jiff::Timestamp;
use std::path::{Path, PathBuf};

const NAME: &str = "scheduled-%Y%m%dT%H%M%SZ.backup";

/// The file name of a backup taken at `time`.
pub fn name(time: Timestamp) -> String {
    time.strftime(NAME).to_string()
}

/// The scheduled backups in `directory`, oldest first. Other files are left out.
///
/// Those dated in the future count as the oldest: they were taken before the clock went back.
pub fn list(directory: &Path) -> Vec<(Timestamp, PathBuf)> {
    let dated = |file: std::fs::DirEntry| {
        let time = jiff::civil::DateTime::strptime(NAME, file.file_name().to_str()?).ok()?;
        Some((jiff::tz::Offset::UTC.to_timestamp(time).ok()?, file.path()))
    };
    let mut all: Vec<_> = std::fs::read_dir(directory).into_iter().flatten().flatten().filter_map(dated).collect();
    all.sort();
    let now = kubus_proto::clock::now();
    let future = all.iter().filter(|(time, _)| *time > now).count();
    all.rotate_right(future);
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_from_a_clock_that_was_ahead_count_as_oldest() {
        let (directory, now) = (tempfile::tempdir().expect("a directory"), Timestamp::now());
        let files =
            [100, 200, -2, -1].map(|hours| directory.path().join(name(now + jiff::SignedDuration::from_hours(hours))));
        files.iter().for_each(|file| std::fs::write(file, "").expect("writes"));
        assert_eq!(list(directory.path()).into_iter().map(|(_, file)| file).collect::<Vec<_>>(), files);
    }
}
