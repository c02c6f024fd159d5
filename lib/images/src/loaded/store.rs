//! A node's compressed chunks: one file for each, named by its digest. Every call blocks.

use super::chunk::unpack;
use super::manifest::Manifest;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::PathBuf;
use std::time::SystemTime;

/// The directory of the chunks.
#[derive(Clone)]
pub struct ChunkStore(PathBuf);

impl ChunkStore {
    /// The directory is created with the first chunk.
    pub fn new(directory: PathBuf) -> Self {
        Self(directory)
    }

    fn path(&self, digest: &str) -> io::Result<PathBuf> {
        let is_digest = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_digest.then(|| self.0.join(digest)).ok_or_else(|| io::Error::other("a chunk's name is no SHA-256 digest"))
    }

    /// Those of `digests` that it lacks. The others count as new, so that no sweep takes them from an upload.
    pub fn missing(&self, digests: impl IntoIterator<Item = String>) -> io::Result<Vec<String>> {
        let mut missing = Vec::new();
        for digest in digests {
            match File::open(self.path(&digest)?) {
                Err(error) if error.kind() == ErrorKind::NotFound => missing.push(digest),
                file => file?.set_modified(SystemTime::now())?,
            }
        }
        Ok(missing)
    }

    /// Stores a chunk if it matches its digest.
    pub fn put(&self, digest: &str, packed: &[u8]) -> io::Result<()> {
        let path = self.path(digest)?;
        unpack(digest, packed)?;
        fs::create_dir_all(&self.0)?;
        let mut file = tempfile::NamedTempFile::new_in(&self.0)?;
        file.write_all(packed)?;
        file.as_file().sync_data()?;
        file.persist(path)?;
        Ok(())
    }

    /// A chunk as it is stored, and uncompressed. A damaged one is removed, so that the next attempt fetches it again.
    pub fn read(&self, digest: &str) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let path = self.path(digest)?;
        let packed = fs::read(&path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => io::Error::new(ErrorKind::NotFound, "it lacks the data"),
            _ => error,
        })?;
        let plain = unpack(digest, &packed).inspect_err(|_| drop(fs::remove_file(&path)))?;
        Ok((packed, plain))
    }

    /// The manifest that consists of these chunks.
    pub fn manifest(&self, digests: &[String]) -> io::Result<Manifest> {
        let mut text = Vec::new();
        for digest in digests {
            text.extend(self.read(digest)?.1);
        }
        Ok(serde_json::from_slice(&text)?)
    }

    /// Removes the files from before `cutoff` that none of these manifests needs.
    pub fn sweep(&self, manifests: &[Vec<String>], cutoff: SystemTime) -> io::Result<()> {
        let mut needed: BTreeSet<String> = manifests.iter().flatten().cloned().collect();
        for digests in manifests {
            match self.manifest(digests) {
                // It is for another architecture.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                manifest => needed.extend(manifest?.chunks().cloned()),
            }
        }
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            let is_old = || entry.metadata().and_then(|metadata| metadata.modified()).is_ok_and(|at| at < cutoff);
            if !needed.contains(&*entry.file_name().to_string_lossy()) && is_old() {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }
}
