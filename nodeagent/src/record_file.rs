//! Small JSON files that must survive a crash whole.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// Replaces the file atomically.
pub fn write(path: &Path, value: &impl Serialize) -> Result<(), String> {
    let write = || -> io::Result<()> {
        let next = path.with_extension("next");
        path.parent().map(std::fs::create_dir_all).transpose()?;
        let mut file = std::fs::File::create(&next)?;
        file.write_all(&serde_json::to_vec(value)?)?;
        file.sync_data()?;
        std::fs::rename(next, path)
    };
    write().map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// `None` if there is no such file.
pub fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, String> {
    match std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(|error| format!("cannot read {}: {error}", path.display())),
    }
}
