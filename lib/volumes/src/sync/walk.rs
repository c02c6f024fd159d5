//! Reads directories that a pod can change. Each entry is opened relative to its directory, and no link is followed.

use super::record::{DEPTH_LIMIT, NAMES_LIMIT_BYTES, name_bytes};
use crate::view::descriptor_path;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{self, DirEntry, File, FileType};
use std::io;
use std::path::Path;

/// `None` if the error shows that a pod has just removed or replaced the entry.
pub fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result.as_ref().err().and_then(Errno::from_io_error) {
        Some(Errno::NOENT | Errno::LOOP | Errno::INVAL | Errno::NXIO | Errno::NOTDIR) => Ok(None),
        _ => result.map(Some),
    }
}

pub fn open(directory: &File, name: &OsStr, flags: OFlags) -> io::Result<Option<File>> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    unless_gone(openat(directory, name, flags, Mode::empty()).map(File::from).map_err(io::Error::from))
}

fn for_each_entry(
    directory: &File,
    path: &Path,
    mut visit: impl FnMut(DirEntry, FileType) -> io::Result<()>,
) -> io::Result<()> {
    if path.iter().count() > DEPTH_LIMIT {
        return Err(io::Error::other(format!("the volume has more than {DEPTH_LIMIT} levels of directories")));
    }
    for entry in fs::read_dir(descriptor_path(directory))? {
        let entry = match entry {
            // A pod has removed the directory.
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            entry => entry?,
        };
        if let Some(kind) = unless_gone(entry.file_type())? {
            visit(entry, kind)?;
        }
    }
    Ok(())
}

/// A directory's entries by name. Their memory is added to `held_bytes`.
pub fn sorted_entries(directory: &File, path: &Path, held_bytes: &mut usize) -> io::Result<Vec<(OsString, FileType)>> {
    let mut entries = Vec::new();
    for_each_entry(directory, path, |entry, kind| {
        let name = entry.file_name();
        *held_bytes += name_bytes(&name);
        if *held_bytes > NAMES_LIMIT_BYTES {
            return Err(io::Error::other(format!("{path:?} has too many entries; divide them among directories")));
        }
        entries.push((name, kind));
        Ok(())
    })?;
    entries.sort_unstable_by(|first, second| first.0.cmp(&second.0));
    // An entry that is replaced meanwhile can be listed twice.
    entries.dedup_by(|first, second| first.0 == second.0);
    Ok(entries)
}

/// Calls `visit` with the parent and the path of everything below `directory`, in constant memory.
pub fn descend(
    directory: &File,
    path: &Path,
    visit: &mut impl FnMut(&File, &Path, &DirEntry, FileType) -> io::Result<()>,
) -> io::Result<()> {
    for_each_entry(directory, path, |entry, kind| {
        let name = entry.file_name();
        let path = path.join(&name);
        visit(directory, &path, &entry, kind)?;
        if kind.is_dir()
            && let Some(child) = open(directory, &name, OFlags::DIRECTORY)?
        {
            descend(&child, &path, visit)?;
        }
        Ok(())
    })
}
