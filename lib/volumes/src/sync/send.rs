//! The sender of a pass.

use super::attributes::Attributes;
use super::chunks::Chunks;
use super::flags::{Flags, is_on_btrfs};
use super::index::{DIGESTS_LIMIT_BYTES, Entry, Index};
use super::record::{CHUNK_BYTES, Digest, Record, Sink, digest, name_bytes};
use super::{sharing, walk};
use crate::view::descriptor_path;
use rustix::fs::OFlags;
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, FileType, Metadata};
use std::io::{self, BufWriter, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The memory for the paths of files that have further hard links.
const LINKS_LIMIT_BYTES: usize = 256 << 20;
/// A file that changed this shortly before a pass may change again without getting another time.
const TIME_RESOLUTION_SECONDS: i64 = 1;

/// Stands for a chunk of zeros, which is neither hashed nor written to a new file.
const HOLE: Digest = [0; 32];

/// Sends the differences between the file `index` and the directory or block image at `path`, and updates the index.
/// `began` must be from before `path` was opened.
pub fn send(path: &Path, began: SystemTime, index: &Path, output: &mut dyn Write) -> io::Result<()> {
    let top = File::open(path)?;
    // A write to a mapped page changes the file's time only if the page was clean.
    nix::unistd::syncfs(&top)?;
    let is_directory = top.metadata()?.is_dir();
    let mut output = BufWriter::with_capacity(CHUNK_BYTES, output);
    if is_directory {
        Index::open(index)?.release_removed(&top, &mut output)?;
        if sharing::is_needed(&top, None)? {
            output.put(Record::Share)?;
        }
    }
    let mut sender = Sender::new(is_on_btrfs(&top)?, &mut output);
    // The flags of a block image are its node's choice.
    sender.sends_flags = is_directory;
    sender.index = Some(Index::open(index)?);
    if is_directory {
        // Not for an image, whose time a loop device need not update.
        let began = began.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs().cast_signed());
        sender.settled_before = began - TIME_RESOLUTION_SECONDS;
        sender.directory(&top, Path::new(""))?;
    } else {
        sender.file(&top, &top.metadata()?, Path::new(path.file_name().unwrap_or_default()))?;
        let attributes = Attributes::from_metadata(&path.parent().unwrap_or(path).metadata()?);
        sender.sink.put(Record::Leave { attributes })?;
    }
    sender.index.map_or(Ok(()), Index::save)?;
    output.flush()
}

pub struct Sender<'a> {
    sink: &'a mut dyn Sink,
    sends_flags: bool,
    /// `None` if there is only one pass.
    index: Option<Index>,
    /// A file whose last change is older than this second gets a newer time with its next one.
    settled_before: i64,
    is_on_btrfs: bool,
    /// Those of the last [`Record::Flags`].
    flags: Option<Flags>,
    /// The first path of each inode that has several.
    linked: BTreeMap<(u64, u64), PathBuf>,
    linked_bytes: usize,
    /// The memory of the entries of the directories that the walk is in.
    names_bytes: usize,
}

fn encoded(text: impl AsRef<OsStr>) -> ByteBuf {
    ByteBuf::from(text.as_ref().as_bytes())
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot copy {:?}: {error}", Path::new("/").join(path)))
}

impl<'a> Sender<'a> {
    pub fn new(is_on_btrfs: bool, sink: &'a mut dyn Sink) -> Self {
        Self {
            sink,
            sends_flags: true,
            index: None,
            settled_before: i64::MIN,
            is_on_btrfs,
            flags: None,
            linked: BTreeMap::new(),
            linked_bytes: 0,
            names_bytes: 0,
        }
    }

    pub fn directory(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        let outer_names_bytes = self.names_bytes;
        for (name, kind) in walk::sorted_entries(directory, path, &mut self.names_bytes)? {
            self.entry(directory, &name, kind, &path.join(&name))?;
        }
        self.names_bytes = outer_names_bytes;
        self.send_flags(directory, path)?;
        let attributes = Attributes::from_file(directory, &directory.metadata()?).map_err(unreadable(path))?;
        self.sink.put(Record::Leave { attributes })
    }

    /// Leaves out an entry that a pod has just removed or replaced. The last pass runs without pods.
    fn entry(&mut self, directory: &File, name: &OsStr, kind: FileType, path: &Path) -> io::Result<()> {
        if !kind.is_dir() && !kind.is_file() {
            let found = walk::unless_gone(special_file(directory, name)).map_err(unreadable(path))?;
            let Some((metadata, record)) = found.filter(|(found, _)| found.file_type() == kind) else { return Ok(()) };
            return if self.send_link(&metadata, path)? { Ok(()) } else { self.sink.put(record) };
        }
        let Some(opened) = walk::open(directory, name, OFlags::RDONLY).map_err(unreadable(path))? else {
            return Ok(());
        };
        let metadata = opened.metadata()?;
        if metadata.is_dir() {
            self.sink.put(Record::Enter { name: encoded(name) })?;
            self.directory(&opened, path)
        } else if metadata.is_file() && !self.send_link(&metadata, path)? {
            self.file(&opened, &metadata, path)
        } else {
            Ok(())
        }
    }

    /// Sends `path` as a hard link, if this pass has sent its inode already.
    fn send_link(&mut self, metadata: &Metadata, path: &Path) -> io::Result<bool> {
        if metadata.nlink() <= 1 {
            return Ok(false);
        }
        let inode = (metadata.dev(), metadata.ino());
        if let Some(first) = self.linked.get(&inode) {
            let name = encoded(path.file_name().unwrap_or_default());
            return self.sink.put(Record::HardLink { name, target: encoded(first) }).map(|()| true);
        }
        self.linked_bytes += name_bytes(path.as_os_str());
        if self.linked_bytes > LINKS_LIMIT_BYTES {
            return Err(io::Error::other("the volume has too many files with hard links; divide them among claims"));
        }
        self.linked.insert(inode, path.to_owned());
        Ok(false)
    }

    fn send_flags(&mut self, file: &File, path: &Path) -> io::Result<Flags> {
        if !self.sends_flags {
            return Ok(Flags::default());
        }
        let flags = Flags::from_file(file, self.is_on_btrfs).map_err(unreadable(path))?;
        if self.flags.replace(flags) != Some(flags) {
            self.sink.put(Record::Flags(flags))?;
        }
        Ok(flags)
    }

    fn file(&mut self, file: &File, metadata: &Metadata, path: &Path) -> io::Result<()> {
        let name = encoded(path.file_name().unwrap_or_default());
        let bytes = metadata.len();
        let stamp = (metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
        let flags = self.send_flags(file, path)?;
        let earlier = self.index.as_mut().map_or(Ok(None), |index| index.take(path))?;
        // Only a new file can take every flag.
        let digests = match earlier.filter(|earlier| earlier.flags == flags) {
            Some(earlier) if earlier.stamp == Some(stamp) && earlier.bytes == bytes => {
                self.sink.put(Record::Unchanged { name, bytes })?;
                earlier.digests
            }
            earlier => {
                self.sink.put(Record::Open { name, bytes, is_new: earlier.is_none() })?;
                let earlier = earlier.map(|entry| entry.digests).unwrap_or_default();
                let digests =
                    if self.sink.reflink(file) { ByteBuf::new() } else { self.chunks(file, bytes, &earlier)? };
                let attributes = Attributes::from_file(file, metadata).map_err(unreadable(path))?;
                self.sink.put(Record::Close { attributes })?;
                digests
            }
        };
        let stamp = (metadata.ctime() < self.settled_before).then_some(stamp);
        let Some(index) = &mut self.index else { return Ok(()) };
        index.add(&Entry { path: encoded(path), bytes, stamp, flags, digests })
    }

    /// Sends the chunks whose digests differ from `earlier`, and returns all digests for the index.
    fn chunks(&mut self, file: &File, bytes: u64, earlier: &[u8]) -> io::Result<ByteBuf> {
        let mut earlier = earlier.chunks(HOLE.len());
        let mut digests = Vec::new();
        let mut chunks = Chunks::new(file, bytes);
        for offset in (0..bytes).step_by(CHUNK_BYTES) {
            let (data, is_zero) = chunks.read(offset)?;
            let found = if is_zero { HOLE } else { digest(data) };
            if earlier.next().unwrap_or(&HOLE) != found {
                let digest = if is_zero { digest(data) } else { found };
                self.sink.put(Record::Chunk { offset, digest, data: ByteBuf::from(data) })?;
            }
            if self.index.is_some() && digests.len() <= DIGESTS_LIMIT_BYTES {
                digests.extend_from_slice(&found);
            }
        }
        Ok(digests.into())
    }
}

/// Reads an entry that cannot be opened.
fn special_file(directory: &File, name: &OsStr) -> io::Result<(Metadata, Record)> {
    let path = descriptor_path(directory).join(name);
    let metadata = path.symlink_metadata()?;
    let attributes = Attributes::from_path(&path, &metadata)?;
    let name = encoded(name);
    let record = if metadata.is_symlink() {
        Record::Symlink { name, target: encoded(fs::read_link(path)?), attributes }
    } else {
        Record::Special { name, device: metadata.rdev(), attributes }
    };
    Ok((metadata, record))
}
