//! Small files that are replaced atomically, and directories of numbered files.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Opens a file for writing, and keeps its content. Only the owner can read a new one.
pub(crate) fn open_private(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::options().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Creates a directory if it is missing, and closes it to other users, with the files that it already has.
pub(crate) fn create_private_directory(path: &Path) -> io::Result<()> {
    std::fs::create_dir_all(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700))
}

/// Replaces a file. A power loss leaves the old or the new content.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let next = path.with_extension("next");
    let mut file = open_private(&next)?;
    file.set_len(0)?;
    file.write_all(bytes)?;
    file.sync_data()?;
    std::fs::rename(next, path)
}

/// Replaces a JSON file.
pub fn write_record(path: &Path, value: &impl Serialize) -> io::Result<()> {
    replace(path, &serde_json::to_vec(value)?)
}

/// Reads a JSON file; `None` if it is missing or damaged.
pub fn read_record<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    let Some(bytes) = if_exists(std::fs::read(path))? else { return Ok(None) };
    let record = serde_json::from_slice(&bytes);
    Ok(record.inspect_err(|error| tracing::warn!(%error, file = %path.display(), "ignoring a damaged file")).ok())
}

/// `None` for a file that does not exist.
pub(crate) fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn numbered(directory: &Path, number: u64, extension: &str) -> PathBuf {
    directory.join(format!("{number}.{extension}"))
}

/// The numbers of a directory's files with this extension, ascending.
pub(crate) fn numbers(directory: &Path, extension: &str) -> io::Result<Vec<u64>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        let stem = name.to_str().and_then(|name| name.strip_suffix(extension)?.strip_suffix('.'));
        found.extend(stem.and_then(|stem| stem.parse::<u64>().ok()));
    }
    found.sort_unstable();
    Ok(found)
}

pub(crate) fn damaged(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.to_string())
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
