//! Hashes a part of a tree that does not change, so that two nodes can compare their copies a little at a time.
//!
//! A step is an entry, or a piece of a file. Nodes of two releases compare their steps, so a change of their order or their
//! digests needs a new request. Holes and zeros have the same digest.

use super::attributes::Attributes;
use super::chunks::Chunks;
use super::record::CHUNK_BYTES;
use super::walk;
use crate::view::descriptor_path;
use rustix::fs::{Advice, OFlags, fadvise};
use rustix::io::Errno;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::ops::ControlFlow;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

/// How much of a file one step has.
const PIECE_BYTES: u64 = 16 << 20;
/// The most steps of one part. Their marks must fit into a frame.
const STEP_LIMIT: usize = 4_096;

/// Where a step begins. The default is the first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    path: ByteBuf,
    piece: u64,
}

impl Position {
    pub fn path(&self) -> &Path {
        Path::new(OsStr::from_bytes(&self.path))
    }
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mark {
    Digest(u64),
    /// A block has a wrong checksum, or the disk has failed. No step follows.
    Damaged,
    /// The tree has no more entries.
    End,
}

pub struct Step {
    pub position: Position,
    pub mark: Mark,
}

/// The steps from `start` that take about `duration`. They are at least two, unless the first is the last.
pub fn fingerprint(top: &Path, start: &Position, duration: Duration) -> io::Result<Vec<Step>> {
    let mut walker = Walker { start, duration, began: None, position: start.clone(), steps: Vec::new(), held_bytes: 0 };
    let mark = match walker.directory(&File::open(top)?, Path::new("")) {
        Ok(ControlFlow::Break(())) => return Ok(walker.steps),
        Ok(ControlFlow::Continue(())) => Mark::End,
        Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Mark::Damaged,
        Err(error) => return Err(error),
    };
    walker.steps.push(Step { position: walker.position, mark });
    Ok(walker.steps)
}

struct Walker<'a> {
    start: &'a Position,
    duration: Duration,
    /// The end of the first step. Listing the directories that lead to it must not use up the time.
    began: Option<Instant>,
    /// That of the present step.
    position: Position,
    steps: Vec<Step>,
    /// The memory of the listed names.
    held_bytes: usize,
}

impl Walker<'_> {
    /// Visits the entries in the order of their paths' components.
    fn directory(&mut self, directory: &File, path: &Path) -> io::Result<ControlFlow<()>> {
        let earlier_bytes = self.held_bytes;
        for (name, kind) in walk::sorted_entries(directory, path, &mut self.held_bytes)? {
            let path = path.join(&name);
            if path.as_path() >= self.start.path() && self.entry(directory, &name, &path)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            let has_steps = path.as_path() >= self.start.path() || self.start.path().starts_with(&path);
            if kind.is_dir()
                && has_steps
                && let Some(child) = walk::open(directory, &name, OFlags::DIRECTORY)?
                && self.directory(&child, &path)?.is_break()
            {
                return Ok(ControlFlow::Break(()));
            }
        }
        self.held_bytes = earlier_bytes;
        Ok(ControlFlow::Continue(()))
    }

    fn entry(&mut self, directory: &File, name: &OsStr, path: &Path) -> io::Result<ControlFlow<()>> {
        self.position = Position { path: ByteBuf::from(path.as_os_str().as_bytes()), piece: 0 };
        let location = descriptor_path(directory).join(name);
        let metadata = location.symlink_metadata()?;
        let mut hasher = blake3::Hasher::new();
        hasher.update(blake3::hash(&self.position.path).as_bytes());
        Attributes::from_path(&location, &metadata)?.hash(&mut hasher, metadata.is_file());
        if metadata.is_symlink() {
            hasher.update(fs::read_link(&location)?.as_os_str().as_bytes());
        }
        if !metadata.is_file() {
            return Ok(self.finish_step(&hasher));
        }
        let length = metadata.len();
        hasher.update(&length.to_le_bytes()).update(&metadata.nlink().to_le_bytes());
        let file = walk::open(directory, name, OFlags::RDONLY)?.ok_or(io::ErrorKind::NotFound)?;
        let mut chunks = Chunks::new(&file, length);
        let first_piece = if path == self.start.path() { self.start.piece } else { 0 };
        for piece in first_piece..length.div_ceil(PIECE_BYTES).max(1) {
            self.position.piece = piece;
            let mut hasher = hasher.clone();
            let begin = piece * PIECE_BYTES;
            for offset in (begin..length.min(begin + PIECE_BYTES)).step_by(CHUNK_BYTES) {
                let (data, is_zero) = chunks.read(offset)?;
                if !is_zero {
                    hasher.update(&offset.to_le_bytes()).update(data);
                }
            }
            // These pages would only push the pods' out of the cache.
            _ = fadvise(&file, 0, None, Advice::DontNeed);
            if self.finish_step(&hasher).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn finish_step(&mut self, hasher: &blake3::Hasher) -> ControlFlow<()> {
        let mut digest = [0; 8];
        hasher.finalize_xof().fill(&mut digest);
        self.steps.push(Step { position: self.position.clone(), mark: Mark::Digest(u64::from_le_bytes(digest)) });
        let is_late = self.began.is_some_and(|began| began.elapsed() >= self.duration);
        self.began.get_or_insert_with(Instant::now);
        if is_late || self.steps.len() >= STEP_LIMIT { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
    use std::time::SystemTime;

    /// `change` gets the directory and its large file.
    fn tree(change: impl FnOnce(&Path, &File) -> io::Result<()>) -> tempfile::TempDir {
        let top = tempfile::tempdir().expect("a directory");
        fs::create_dir_all(top.path().join("a/b")).expect("created");
        symlink("a", top.path().join("a.link")).expect("linked");
        let file = File::create(top.path().join("a/b/large")).expect("created");
        file.write_all_at(b"end", 2 * PIECE_BYTES).expect("written");
        change(top.path(), &file).expect("changed");
        file.set_modified(SystemTime::UNIX_EPOCH).expect("set");
        top
    }

    fn marks(top: &tempfile::TempDir) -> Vec<Mark> {
        let steps = fingerprint(top.path(), &Position::default(), Duration::MAX).expect("read");
        steps.iter().map(|step| step.mark).collect()
    }

    #[test]
    fn marks_differ_for_contents_and_attributes_but_not_for_holes() {
        let original = marks(&tree(|_, _| Ok(())));
        assert_eq!(original, marks(&tree(|_, file| file.write_all_at(&[0; 8_192], PIECE_BYTES))));
        assert_ne!(original, marks(&tree(|_, file| file.write_all_at(b"x", PIECE_BYTES))));
        assert_ne!(original, marks(&tree(|_, file| file.set_permissions(fs::Permissions::from_mode(0o400)))));
        assert_ne!(original, marks(&tree(|top, _| fs::remove_file(top.join("a.link")))));
    }

    #[test]
    fn shortest_parts_together_cover_the_tree() {
        let top = tree(|_, _| Ok(()));
        let mut start = Position::default();
        let mut found = Vec::new();
        while found.last() != Some(&Mark::End) {
            let steps = fingerprint(top.path(), &start, Duration::ZERO).expect("read");
            // Each part begins with the last step of the one before.
            found.pop();
            found.extend(steps.iter().map(|step| step.mark));
            start = steps.last().expect("a step").position.clone();
        }
        assert_eq!((found.len(), &found), (7, &marks(&top)));
    }
}
