//! The corpus: small seed inputs that reach deep into a parser, and inputs that once failed.

use crate::Target;
use std::path::{Path, PathBuf};

/// The corpus directory of a target.
pub fn directory(target: &Target) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name)
}

/// A target's inputs with their file names, sorted by name.
pub fn of(target: &Target) -> std::io::Result<Vec<(String, Vec<u8>)>> {
    let mut all = Vec::new();
    for entry in std::fs::read_dir(directory(target))? {
        let entry = entry?;
        all.push((entry.file_name().to_string_lossy().into_owned(), std::fs::read(entry.path())?));
    }
    all.sort();
    Ok(all)
}
