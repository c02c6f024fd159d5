//! The receiver of a pass. No other process writes to its tree, and it goes only through directories that it has checked,
//! so no record reaches a path outside.

use super::attributes::Attributes;
use super::chunks;
use super::flags::{Flags, is_on_btrfs};
use super::record::{
    BLOCK_BYTES, DEPTH_LIMIT, NAMES_LIMIT_BYTES, RECORD_LIMIT_BYTES, Record, Sink, digest, name_bytes, read_framed,
};
use super::sharing::{Places, has_reflinks};
use rustix::fs::{CWD, FileType, Mode};
use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// How many bytes are written between two calls of the check.
const CHECK_INTERVAL_BYTES: u64 = 1 << 20;

/// Makes the directory `top` what the stream describes, durably. Returns the bytes of the chunks. It stops when `check` fails.
pub fn receive(top: &Path, input: &mut dyn Read, mut check: impl FnMut() -> io::Result<()>) -> io::Result<u64> {
    let mut receiver = Receiver::new(top, &mut check)?;
    while !receiver.open_directories.is_empty() {
        receiver.put(read_framed(input, RECORD_LIMIT_BYTES)?)?;
    }
    receiver.sync()?;
    Ok(receiver.written_bytes)
}

pub struct Receiver<'a> {
    top: &'a Path,
    check: &'a mut dyn FnMut() -> io::Result<()>,
    is_on_btrfs: bool,
    has_reflinks: bool,
    /// From the top down, each with the entries that this pass has named.
    open_directories: Vec<(PathBuf, HashSet<OsString>)>,
    /// The memory of those entries.
    names_bytes: usize,
    file: Option<OpenFile>,
    /// `None` if the sender sends none.
    flags: Option<Flags>,
    /// `None` unless chunks are shared.
    places: Option<Places>,
    /// Whether the last record has freed space.
    has_released: bool,
    written_bytes: u64,
    unchecked_bytes: u64,
}

struct OpenFile {
    path: Rc<Path>,
    file: File,
    is_new: bool,
}

fn invalid(problem: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

fn entry_name(name: &[u8]) -> io::Result<&OsStr> {
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') {
        return Err(invalid("the sender sent an invalid name"));
    }
    Ok(OsStr::from_bytes(name))
}

/// Whether `path` itself, and not what it links to, passes the test.
fn is(path: &Path, test: impl FnOnce(&Metadata) -> bool) -> bool {
    path.symlink_metadata().is_ok_and(|metadata| test(&metadata))
}

fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

impl Sink for Receiver<'_> {
    fn put(&mut self, record: Record) -> io::Result<()> {
        // Btrfs reuses freed space only after a commit.
        let is_release = matches!(record, Record::Release { .. });
        if std::mem::replace(&mut self.has_released, is_release) && !is_release {
            self.sync()?;
        }
        self.apply(record).map_err(|error| self.explain(&error))?;
        // Empty files and directories take space too.
        self.unchecked_bytes += BLOCK_BYTES as u64;
        if self.unchecked_bytes >= CHECK_INTERVAL_BYTES {
            self.unchecked_bytes = 0;
            (self.check)()?;
        }
        Ok(())
    }

    fn reflink(&mut self, source: &File) -> bool {
        self.has_reflinks
            && self.file.as_ref().is_some_and(|open| rustix::fs::ioctl_ficlone(&open.file, source).is_ok())
    }
}

impl<'a> Receiver<'a> {
    pub fn new(top: &'a Path, check: &'a mut dyn FnMut() -> io::Result<()>) -> io::Result<Self> {
        let directory = File::open(top)?;
        Ok(Self {
            top,
            check,
            is_on_btrfs: is_on_btrfs(&directory)?,
            has_reflinks: has_reflinks(&directory)?,
            open_directories: vec![(top.to_owned(), HashSet::new())],
            names_bytes: 0,
            file: None,
            flags: None,
            places: None,
            has_released: false,
            written_bytes: 0,
            unchecked_bytes: 0,
        })
    }

    pub fn sync(&self) -> io::Result<()> {
        Ok(nix::unistd::syncfs(File::open(self.top)?)?)
    }

    fn explain(&self, error: &io::Error) -> io::Error {
        let directory = self.open_directories.last().map_or(self.top, |(directory, _)| directory);
        let directory = Path::new("/").join(directory.strip_prefix(self.top).unwrap_or(directory));
        io::Error::new(error.kind(), format!("cannot write in {directory:?}: {error}"))
    }

    /// The path of an entry of the current directory, which then stays when that is left.
    fn path(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        let name = entry_name(name)?;
        let (directory, named) = self.open_directories.last_mut().ok_or_else(|| invalid("the walk has ended"))?;
        // So no link replaces a directory on the way to a chunk's place.
        if !named.insert(name.to_owned()) && self.places.is_some() {
            return Err(invalid("the sender sent a name twice"));
        }
        self.names_bytes += name_bytes(name);
        if self.names_bytes > NAMES_LIMIT_BYTES {
            return Err(invalid("it has too many entries; divide them among directories"));
        }
        Ok(directory.join(name))
    }

    /// The same, for an entry that replaces what is there.
    fn vacant_path(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        let path = self.path(name)?;
        remove(&path).map(|()| path)
    }

    fn apply(&mut self, record: Record) -> io::Result<()> {
        if self.file.is_some() != matches!(record, Record::Chunk { .. } | Record::Close { .. }) {
            return Err(invalid("the sender sent a record out of order"));
        }
        match record {
            Record::Enter { name } => self.enter(&name),
            Record::Leave { attributes } => self.leave(&attributes),
            Record::Unchanged { name, bytes } => {
                let is_whole = is(&self.path(&name)?, |file| file.is_file() && file.len() == bytes);
                if is_whole { Ok(()) } else { Err(invalid("a file of the last pass is missing or has changed")) }
            }
            Record::Open { name, bytes, is_new } => {
                let path = if is_new { self.vacant_path(&name)? } else { self.path(&name)? };
                if !is_new && !is(&path, Metadata::is_file) {
                    return Err(invalid("a file of the last pass is missing"));
                }
                let file = File::options().read(true).write(true).create_new(is_new).mode(0o600).open(&path)?;
                if let Some(flags) = self.flags.filter(|_| is_new) {
                    flags.apply(&file, self.is_on_btrfs)?;
                }
                file.set_len(bytes)?;
                self.file = Some(OpenFile { path: path.into(), file, is_new });
                Ok(())
            }
            Record::Chunk { offset, digest: expected, mut data } => {
                let Some(OpenFile { path, file, is_new }) = &self.file else { return Ok(()) };
                if !self.places.as_mut().is_some_and(|places| places.share(file, path, offset, &expected, &data)) {
                    chunks::write(file, offset, &data, *is_new)?;
                }
                file.read_exact_at(&mut data, offset)?;
                self.written_bytes += data.len() as u64;
                self.unchecked_bytes += data.len() as u64;
                if digest(&data) == expected { Ok(()) } else { Err(invalid("a chunk does not match its checksum")) }
            }
            Record::Close { attributes } => {
                self.file.take().map_or(Ok(()), |open| attributes.apply_to_file(&open.file, &open.path))
            }
            Record::HardLink { name, target } => {
                let path = self.vacant_path(&name)?;
                fs::hard_link(self.existing_entry(&target)?, path)
            }
            Record::Symlink { name, target, attributes } => {
                let path = self.vacant_path(&name)?;
                symlink(OsStr::from_bytes(&target), &path)?;
                attributes.apply(&path)
            }
            Record::Special { name, device, attributes } => {
                let path = self.vacant_path(&name)?;
                rustix::fs::mknodat(CWD, &path, FileType::from_raw_mode(attributes.mode), Mode::empty(), device)?;
                attributes.apply(&path)
            }
            Record::Flags(flags) => {
                self.flags = Some(flags);
                Ok(())
            }
            Record::Release { path, kept_bytes } => self.release(&path, kept_bytes),
            Record::Share => {
                self.places = self.has_reflinks.then(Places::default);
                Ok(())
            }
        }
    }

    fn release(&self, path: &[u8], kept_bytes: u64) -> io::Result<()> {
        let path = self.existing_entry(path)?;
        let metadata = path.symlink_metadata()?;
        if !metadata.is_file() {
            return Err(invalid("a file of the last pass is missing"));
        }
        // Its hard links would keep the space. The pass sends them again.
        if kept_bytes > 0 || metadata.nlink() > 1 {
            File::options().write(true).open(&path)?.set_len(kept_bytes)?;
        }
        if kept_bytes == 0 { fs::remove_file(path) } else { Ok(()) }
    }

    fn leave(&mut self, attributes: &Attributes) -> io::Result<()> {
        let Some((directory, named)) = self.open_directories.last() else { return Ok(()) };
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            if !named.contains(&entry.file_name()) {
                remove(&entry.path())?;
            }
        }
        if let Some(flags) = self.flags {
            flags.apply(&File::open(directory)?, self.is_on_btrfs)?;
        }
        attributes.apply(directory)?;
        self.names_bytes -= named.iter().map(|name| name_bytes(name)).sum::<usize>();
        self.open_directories.pop();
        Ok(())
    }

    fn enter(&mut self, name: &[u8]) -> io::Result<()> {
        if self.open_directories.len() > DEPTH_LIMIT + 1 {
            return Err(invalid("the sender sent too many levels of directories"));
        }
        let path = self.path(name)?;
        if !is(&path, Metadata::is_dir) {
            remove(&path)?;
            fs::create_dir(&path)?;
        }
        self.open_directories.push((path, HashSet::new()));
        Ok(())
    }

    /// The entry at a path from the top that goes through no link.
    fn existing_entry(&self, target: &[u8]) -> io::Result<PathBuf> {
        let mut path = self.top.to_owned();
        for name in target.split(|byte| *byte == b'/') {
            if !is(&path, Metadata::is_dir) {
                return Err(invalid("the sender named a file that is not in the volume"));
            }
            path.push(entry_name(name)?);
        }
        Ok(path)
    }
}
