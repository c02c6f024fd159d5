//! The files as the receiver has them after a pass. The index is a file in the order of the walk, so a pass has only one
//! of its entries in memory.

use super::flags::Flags;
use super::record::{CHUNK_BYTES, Digest, Record, Sink, read_framed, write_framed};
use super::walk;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Enough for a file of 1 TiB. A larger one is sent whole in each pass.
pub const DIGESTS_LIMIT_BYTES: usize = 256 << 20;
const ENTRY_LIMIT_BYTES: usize = DIGESTS_LIMIT_BYTES + (1 << 20);

#[derive(Debug, Serialize, Deserialize)]
pub struct Entry {
    pub path: ByteBuf,
    pub bytes: u64,
    /// The inode and the time of its last change, which no process can set. `None` if equal ones would not show that the
    /// file is unchanged.
    pub stamp: Option<(u64, i64, i64)>,
    pub flags: Flags,
    /// The digests of its chunks, one after the other.
    pub digests: ByteBuf,
}

impl Entry {
    fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }
}

/// Reads the last pass's entries while it writes those of this pass.
pub struct Index {
    path: PathBuf,
    earlier: BufReader<File>,
    /// The first earlier entry that the walk has not passed.
    next: Option<Entry>,
    new: BufWriter<File>,
}

impl Index {
    /// A missing one is empty.
    pub fn open(path: &Path) -> io::Result<Self> {
        let earlier = BufReader::new(File::options().read(true).append(true).create(true).open(path)?);
        let new = BufWriter::new(File::create(path.with_extension("new"))?);
        let mut index = Self { path: path.to_owned(), earlier, next: None, new };
        index.advance()?;
        Ok(index)
    }

    fn advance(&mut self) -> io::Result<Option<Entry>> {
        let is_at_end = self.earlier.fill_buf()?.is_empty();
        let following = if is_at_end { None } else { Some(read_framed(&mut self.earlier, ENTRY_LIMIT_BYTES)?) };
        Ok(std::mem::replace(&mut self.next, following))
    }

    /// The earlier entry of `path`, which must sort after the paths of all previous calls.
    pub fn take(&mut self, path: &Path) -> io::Result<Option<Entry>> {
        while self.next.as_ref().is_some_and(|entry| entry.path() < path) {
            self.advance()?;
        }
        if self.next.as_ref().is_some_and(|entry| entry.path() == path) { self.advance() } else { Ok(None) }
    }

    pub fn add(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.digests.len() > DIGESTS_LIMIT_BYTES { Ok(()) } else { write_framed(entry, &mut self.new) }
    }

    /// Replaces the earlier entries with the added ones.
    pub fn save(mut self) -> io::Result<()> {
        self.new.flush()?;
        fs::rename(self.path.with_extension("new"), &self.path)
    }

    /// Has the receiver free what is no longer below `top`. Otherwise a renamed file would need its space twice.
    pub fn release_removed(mut self, top: &File, sink: &mut dyn Sink) -> io::Result<()> {
        let mut parent_path = PathBuf::new();
        let mut parent = Some(top.try_clone()?);
        while let Some(mut entry) = self.advance()? {
            if let Some(path) = entry.path().parent().filter(|path| *path != parent_path) {
                parent = open_directory(top, path)?;
                parent_path = path.to_owned();
            }
            let name = entry.path().file_name().unwrap_or_default();
            let file = parent.as_ref().map_or(Ok(None), |parent| walk::open(parent, name, OFlags::PATH))?;
            let metadata = file.map(|file| file.metadata()).transpose()?;
            let bytes = metadata.filter(fs::Metadata::is_file).map(|metadata| metadata.len());
            if bytes.is_none_or(|bytes| bytes < entry.bytes) {
                let kept_chunks = bytes.unwrap_or(0) / CHUNK_BYTES as u64;
                entry.bytes = kept_chunks * CHUNK_BYTES as u64;
                entry.digests.truncate(kept_chunks as usize * size_of::<Digest>());
                entry.stamp = None;
                sink.put(Record::Release { path: entry.path.clone(), kept_bytes: entry.bytes })?;
                if kept_chunks == 0 {
                    continue;
                }
            }
            self.add(&entry)?;
        }
        self.save()
    }
}

fn open_directory(top: &File, path: &Path) -> io::Result<Option<File>> {
    let mut directory = top.try_clone()?;
    for name in path {
        let Some(child) = walk::open(&directory, name, OFlags::DIRECTORY)? else { return Ok(None) };
        directory = child;
    }
    Ok(Some(directory))
}
