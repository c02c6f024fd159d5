//! The receiver of a pass. No other process writes to its tree, and it goes only through directories that it has checked,
//! so no record reaches a path outside.

use super::record::{DEPTH_LIMIT, Record, digest};
use rustix::fs::{CWD, FileType, Mode};
use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

/// How many bytes are written between two calls of the check.
const CHECK_INTERVAL_BYTES: u64 = 32 << 20;

/// Makes the directory `top` what the stream describes, durably. Returns the bytes of the chunks. It stops when `check` fails.
pub fn receive(top: &Path, input: &mut dyn Read, check: impl Fn() -> io::Result<()>) -> io::Result<u64> {
    let mut receiver =
        Receiver { top, open_directories: vec![(top.to_owned(), HashSet::new())], file: None, written_bytes: 0 };
    let mut checked_bytes = 0;
    while let Some((directory, _)) = receiver.open_directories.last() {
        let directory = Path::new("/").join(directory.strip_prefix(top).unwrap_or(directory));
        let record = Record::read(input)?;
        receiver.apply(record).map_err(|error| io::Error::other(format!("cannot write in {directory:?}: {error}")))?;
        if receiver.written_bytes - checked_bytes >= CHECK_INTERVAL_BYTES {
            checked_bytes = receiver.written_bytes;
            check()?;
        }
    }
    nix::unistd::syncfs(File::open(top)?)?;
    Ok(receiver.written_bytes)
}

struct Receiver<'a> {
    top: &'a Path,
    /// From the top down, each with the entries that this pass has named.
    open_directories: Vec<(PathBuf, HashSet<OsString>)>,
    file: Option<(PathBuf, File)>,
    written_bytes: u64,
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

impl Receiver<'_> {
    /// The path of an entry of the current directory, which then stays when that is left.
    fn path(&mut self, name: &[u8]) -> io::Result<PathBuf> {
        let name = entry_name(name)?;
        let (directory, named) = self.open_directories.last_mut().ok_or_else(|| invalid("the walk has ended"))?;
        named.insert(name.to_owned());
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
            Record::Leave { attributes } => {
                let Some((directory, named)) = self.open_directories.pop() else { return Ok(()) };
                for entry in fs::read_dir(&directory)? {
                    let entry = entry?;
                    if !named.contains(&entry.file_name()) {
                        remove(&entry.path())?;
                    }
                }
                attributes.apply(&directory)
            }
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
                file.set_len(bytes)?;
                self.file = Some((path, file));
                Ok(())
            }
            Record::Chunk { offset, digest: expected, mut data } => {
                let Some((_, file)) = &self.file else { return Ok(()) };
                file.write_all_at(&data, offset)?;
                file.read_exact_at(&mut data, offset)?;
                self.written_bytes += data.len() as u64;
                if digest(&data) == expected { Ok(()) } else { Err(invalid("a chunk does not match its checksum")) }
            }
            Record::Close { attributes } => self.file.take().map_or(Ok(()), |(path, _)| attributes.apply(&path)),
            Record::HardLink { name, target } => {
                let path = self.vacant_path(&name)?;
                fs::hard_link(self.linked_file(&target)?, path)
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
        }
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

    /// The file at a path from the top that goes through no link.
    fn linked_file(&self, target: &[u8]) -> io::Result<PathBuf> {
        let mut path = self.top.to_owned();
        for name in target.split(|byte| *byte == b'/') {
            if !is(&path, Metadata::is_dir) {
                return Err(invalid("a hard link's target is not in the volume"));
            }
            path.push(entry_name(name)?);
        }
        if is(&path, |found| !found.is_dir() && !found.is_symlink()) {
            Ok(path)
        } else {
            Err(invalid("a hard link's target is not a file"))
        }
    }
}
