//! Names of scheduled backups, which API servers write and the CLI lists.

use jiff::Timestamp;
use std::path::{Path, PathBuf};

const NAME: &str = "scheduled-%Y%m%dT%H%M%SZ.backup";

/// The file name of a backup taken at `time`.
pub fn name(time: Timestamp) -> String {
    time.strftime(NAME).to_string()
}

/// The scheduled backups in `directory`, oldest first. Other files are left out.
pub fn list(directory: &Path) -> Vec<(Timestamp, PathBuf)> {
    let dated = |file: std::fs::DirEntry| {
        let time = jiff::civil::DateTime::strptime(NAME, file.file_name().to_str()?).ok()?;
        Some((jiff::tz::Offset::UTC.to_timestamp(time).ok()?, file.path()))
    };
    let mut all: Vec<_> = std::fs::read_dir(directory).into_iter().flatten().flatten().filter_map(dated).collect();
    all.sort();
    all
}
