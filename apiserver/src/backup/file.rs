//! Writes a backup to a temporary file as it is encoded.

use kubus_storage::BackupPieces;
use std::io::Write;
use std::path::Path;
use tempfile::NamedTempFile;

/// The file is synced after this many bytes. One large sync at its end would delay those of the Raft log.
const SYNC_BYTES: u64 = 4 << 20;

/// Writes and syncs `pieces` in a private file `NAME.RANDOM.new` beside `target`, which is removed unless it is
/// persisted. Before each piece, `check` gets the size so far and can stop the work.
pub(super) fn write(
    target: &Path,
    pieces: BackupPieces,
    check: impl Fn(u64) -> anyhow::Result<()>,
) -> anyhow::Result<NamedTempFile> {
    let prefix = format!("{}.", target.file_name().unwrap_or_default().display());
    let mut file = tempfile::Builder::new().prefix(&prefix).suffix(".new").tempfile_in(target.with_file_name("."))?;
    let (mut written, mut synced) = (0, 0);
    for piece in pieces {
        written += piece.len() as u64;
        check(written)?;
        file.write_all(&piece)?;
        if written - synced >= SYNC_BYTES {
            file.as_file().sync_data()?;
            synced = written;
        }
    }
    file.as_file().sync_all()?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_check_stops_an_endless_backup_and_leaves_no_file() {
        let directory = tempfile::tempdir().expect("a directory");
        let pieces = Box::new(std::iter::repeat(bytes::Bytes::from_static(b"piece")));
        let check = |bytes| if bytes < 100 { Ok(()) } else { Err(anyhow::anyhow!("{bytes} bytes")) };
        let error = write(&directory.path().join("backup"), pieces, check).expect_err("stops");
        assert_eq!((error.to_string().as_str(), directory.path().read_dir().expect("lists").count()), ("100 bytes", 0));
    }
}
