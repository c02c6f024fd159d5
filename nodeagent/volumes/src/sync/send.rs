//! The sender of a pass. It opens each entry relative to its directory and follows no link, since a pod can change them.

use super::attributes::Attributes;
use super::chunks::Chunks;
use super::record::{CHUNK_BYTES, DEPTH_LIMIT, Digest, Record, digest};
use crate::view::descriptor_path;
use kubus_proto::internal::decoding;
use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// The memory for the index. Files beyond it are sent whole in each pass.
const INDEX_LIMIT_BYTES: usize = 256 << 20;
/// What an entry of the index takes besides its path and its digests.
const ENTRY_BYTES: usize = 128;
/// A file that changed this shortly before a pass may change again without getting another time.
const TIME_RESOLUTION_SECONDS: i64 = 1;

/// Stands for a chunk of zeros, which is neither hashed nor written to a new file.
const HOLE: Digest = [0; 32];

/// The files as the receiver has them after a pass, by their paths.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Index(HashMap<ByteBuf, Entry>);

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    /// `None` if an equal one would not show that the file is unchanged.
    stamp: Option<Stamp>,
    /// The digests of its chunks, one after the other.
    digests: ByteBuf,
}

/// The inode, the length and the time of the last change, which no process can set.
type Stamp = (u64, u64, i64, i64);

impl Index {
    /// Reads one that [`Self::save`] wrote.
    pub fn load(path: &Path) -> io::Result<Self> {
        decoding::from_slice(&fs::read(path)?).map_err(io::Error::other)
    }

    /// Writes it to a file.
    pub fn save(&self, path: &Path) -> io::Result<()> {
        fs::write(path, rmp_serde::to_vec(self).map_err(io::Error::other)?)
    }
}

/// Sends the differences between `earlier` and the directory or block image at `path`, and returns the new index. `began`
/// must be from before `path` was opened.
pub fn send(path: &Path, began: SystemTime, earlier: Index, output: &mut dyn Write) -> io::Result<Index> {
    let top = File::open(path)?;
    // A write to a mapped page changes the file's time only if the page was clean.
    nix::unistd::syncfs(&top)?;
    let began = began.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |time| time.as_secs().cast_signed());
    let mut sender = Sender {
        output,
        earlier,
        index: Index::default(),
        index_bytes: 0,
        settled_before: began - TIME_RESOLUTION_SECONDS,
        linked: HashMap::new(),
    };
    if top.metadata()?.is_dir() {
        sender.directory(&top, Path::new(""))?;
    } else {
        // A loop device need not update its image's time.
        sender.settled_before = i64::MIN;
        sender.file(top, Path::new(path.file_name().unwrap_or_default()))?;
        let attributes = Attributes::from_metadata(&path.parent().unwrap_or(path).metadata()?);
        Record::Leave { attributes }.write(sender.output)?;
    }
    Ok(sender.index)
}

struct Sender<'a> {
    output: &'a mut dyn Write,
    earlier: Index,
    index: Index,
    index_bytes: usize,
    /// A file whose last change is older than this second gets a newer time with its next one.
    settled_before: i64,
    /// The first path of each inode that has several.
    linked: HashMap<(u64, u64), PathBuf>,
}

fn encoded(text: impl AsRef<OsStr>) -> ByteBuf {
    ByteBuf::from(text.as_ref().as_bytes())
}

fn read_error(path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("cannot read {path:?}: {error}"))
}

impl Sender<'_> {
    fn directory(&mut self, directory: &File, path: &Path) -> io::Result<()> {
        if path.iter().count() > DEPTH_LIMIT {
            return Err(io::Error::other(format!("the volume has more than {DEPTH_LIMIT} levels of directories")));
        }
        for entry in fs::read_dir(descriptor_path(directory))? {
            let entry = match entry {
                // A pod has removed the directory.
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                entry => entry?,
            };
            self.entry(directory, &entry, &path.join(entry.file_name()))?;
        }
        let attributes =
            Attributes::from_file(directory, &directory.metadata()?).map_err(|error| read_error(path, &error))?;
        Record::Leave { attributes }.write(self.output)
    }

    /// Leaves out an entry that a pod has just removed or replaced. The last pass runs without pods.
    fn entry(&mut self, directory: &File, entry: &fs::DirEntry, path: &Path) -> io::Result<()> {
        let name = encoded(entry.file_name());
        let unreadable = |error: io::Error| match error.raw_os_error().map(Errno::from_raw) {
            Some(Errno::ENOENT | Errno::ELOOP | Errno::EINVAL | Errno::ENXIO) => Ok(()),
            _ => Err(read_error(path, &error)),
        };
        let listed = match entry.metadata() {
            Ok(listed) => listed,
            Err(error) => return unreadable(error),
        };
        if !listed.is_dir() && !listed.is_file() {
            let attributes = match Attributes::from_path(&entry.path(), &listed) {
                Ok(attributes) => attributes,
                Err(error) => return unreadable(error),
            };
            if listed.is_symlink() {
                return match fs::read_link(entry.path()) {
                    Ok(target) => Record::Symlink { name, target: encoded(target), attributes }.write(self.output),
                    Err(error) => unreadable(error),
                };
            }
            let special = Record::Special { name, device: listed.rdev(), attributes };
            return if self.send_link(&listed, path)? { Ok(()) } else { special.write(self.output) };
        }
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
        let opened = match openat(directory, entry.file_name().as_os_str(), flags, nix::sys::stat::Mode::empty()) {
            Ok(opened) => File::from(opened),
            Err(error) => return unreadable(error.into()),
        };
        let kind = opened.metadata()?.file_type();
        if kind.is_dir() {
            Record::Enter { name }.write(self.output)?;
            self.directory(&opened, path)
        } else if kind.is_file() {
            self.file(opened, path)
        } else {
            Ok(())
        }
    }

    /// Sends `path` as a hard link, if this pass has sent its inode already.
    fn send_link(&mut self, metadata: &Metadata, path: &Path) -> io::Result<bool> {
        if metadata.nlink() <= 1 {
            return Ok(false);
        }
        let first = self.linked.entry((metadata.dev(), metadata.ino())).or_insert_with(|| path.to_owned());
        if first == path {
            return Ok(false);
        }
        let name = encoded(path.file_name().unwrap_or_default());
        Record::HardLink { name, target: encoded(&*first) }.write(self.output).map(|()| true)
    }

    fn file(&mut self, file: File, path: &Path) -> io::Result<()> {
        let name = encoded(path.file_name().unwrap_or_default());
        let metadata = file.metadata()?;
        if self.send_link(&metadata, path)? {
            return Ok(());
        }
        let stamp = (metadata.ino(), metadata.len(), metadata.ctime(), metadata.ctime_nsec());
        let digests = match self.earlier.0.remove(&encoded(path)) {
            Some(earlier) if earlier.stamp == Some(stamp) => {
                Record::Unchanged { name, bytes: metadata.len() }.write(self.output)?;
                earlier.digests
            }
            earlier => {
                Record::Open { name, bytes: metadata.len(), is_new: earlier.is_none() }.write(self.output)?;
                let digests = self.chunks(&file, &metadata, &earlier.map(|entry| entry.digests).unwrap_or_default())?;
                let attributes = Attributes::from_file(&file, &metadata).map_err(|error| read_error(path, &error))?;
                Record::Close { attributes }.write(self.output)?;
                digests
            }
        };
        self.index_bytes += ENTRY_BYTES + path.as_os_str().len() + digests.len();
        if self.index_bytes <= INDEX_LIMIT_BYTES {
            let stamp = (metadata.ctime() < self.settled_before).then_some(stamp);
            self.index.0.insert(encoded(path), Entry { stamp, digests });
        }
        Ok(())
    }

    /// Sends the chunks whose digests differ from `earlier`, and returns all digests.
    fn chunks(&mut self, file: &File, metadata: &Metadata, earlier: &[u8]) -> io::Result<ByteBuf> {
        let mut earlier = earlier.chunks(HOLE.len());
        let mut digests = Vec::new();
        let mut chunks = Chunks::new(file, metadata.len());
        for offset in (0..metadata.len()).step_by(CHUNK_BYTES) {
            let (data, is_zero) = chunks.read(offset)?;
            let found = if is_zero { HOLE } else { digest(data) };
            if earlier.next().unwrap_or(&HOLE) != found {
                let digest = if is_zero { digest(data) } else { found };
                Record::Chunk { offset, digest, data: ByteBuf::from(data) }.write(self.output)?;
            }
            if digests.len() <= INDEX_LIMIT_BYTES {
                digests.extend(found);
            }
        }
        Ok(digests.into())
    }
}
