//! Writes volumes to disk. Files are updated atomically: containers see symlinks through `..data`, and an update writes
//! a new directory and swaps that link with one rename.

use super::{File, helper};
use crate::directories::{entries, unless_missing};
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

/// The symlink to the current data directory.
pub const DATA: &str = "..data";
/// What begins with this is not a user's file.
const HIDDEN: &str = "..";
/// Mode of data directories: readable by any container user.
const DIRECTORY_MODE: u32 = 0o755;
/// Mode of an emptyDir: world-writable.
const SCRATCH_MODE: u32 = 0o777;
/// Permissions that an fsGroup adds to directories, including setgid.
const GROUP_DIRECTORY: u32 = 0o2770;
const SETGID: u32 = 0o2000;

/// The owners and the mode of a file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Access {
    pub user: Option<u32>,
    pub group: Option<u32>,
    pub mode: u32,
}

fn set(path: &Path, Access { user, group, mode }: Access) -> io::Result<()> {
    if user.is_some() || group.is_some() {
        // The files of an unprivileged agent inherit their group instead.
        chown(path, user, group).or_else(|error| if helper::is_needed() { Ok(()) } else { Err(error) })?;
    }
    // A chmod by a user outside the group would clear an inherited setgid bit.
    if fs::metadata(path)?.permissions().mode() & 0o7777 == mode | SETGID {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Makes everything that is later created in `directory` belong to `group`.
pub fn inherit_group(directory: &Path, group: u32) -> io::Result<()> {
    set(directory, Access { user: None, group: Some(group), mode: DIRECTORY_MODE | SETGID })
}

/// An empty directory; one that is there keeps what is in it.
pub fn scratch(directory: &Path, group: Option<u32>) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    set(directory, Access { user: None, group, mode: SCRATCH_MODE | group.map_or(0, |_| GROUP_DIRECTORY) })
}

/// Creates a readable directory, unless it exists.
fn create_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    fs::create_dir_all(directory)?;
    set(directory, Access { mode: DIRECTORY_MODE, ..Access::default() })
}

/// A link to a path of the host.
pub fn link(at: &Path, target: &Path) -> io::Result<()> {
    at.parent().map(fs::create_dir_all).transpose()?;
    relink(at, target)
}

/// Whether a path in a volume is among the names that the updates use.
pub fn is_reserved(path: &Path) -> bool {
    path.to_string_lossy().starts_with(HIDDEN)
}

/// Points the symlink `at` to `target` atomically.
fn relink(at: &Path, target: &Path) -> io::Result<()> {
    if fs::read_link(at).is_ok_and(|known| known == target) {
        return Ok(());
    }
    let next = beside(at);
    symlink(target, &next)?;
    fs::rename(&next, at)
}

/// An unused name in the same directory.
fn beside(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    path.with_file_name(format!("{HIDDEN}{}_{}", name.trim_start_matches('.'), uuid::Uuid::new_v4().simple()))
}

/// Excludes other writers of the volume until it is dropped.
fn lock(directory: &Path) -> io::Result<fs::File> {
    let opened = fs::File::open(directory)?;
    opened.lock().map(|()| opened)
}

/// Makes `directory` hold exactly these files; false if it did already.
pub fn files(
    directory: &Path,
    files: &BTreeMap<PathBuf, File>,
    access: &dyn Fn(&Path, &File) -> Access,
) -> io::Result<bool> {
    create_directory(directory)?;
    let _lock = lock(directory)?;
    let data = directory.join(DATA);
    let old = fs::read_link(&data).ok();
    if old.is_some() && holds(&data, files, access) {
        // An earlier update may have stopped before its links.
        return links(directory, Path::new("")).map(|()| false);
    }
    let data_dir = beside(&data);
    create_directory(&data_dir)?;
    for (path, file) in files {
        let at = data_dir.join(path);
        at.parent().map(fs::create_dir_all).transpose()?;
        fs::write(&at, &file.content)?;
        set(&at, access(path, file))?;
    }
    relink(&data, Path::new(data_dir.file_name().unwrap_or_default()))?;
    links(directory, Path::new(""))?;
    old.map(|old| unless_missing(fs::remove_dir_all(directory.join(old)))).transpose()?;
    Ok(true)
}

/// Whether these files, and no others, are there.
fn holds(data: &Path, files: &BTreeMap<PathBuf, File>, access: &dyn Fn(&Path, &File) -> Access) -> bool {
    let same = |(path, file): (&PathBuf, &File)| {
        let at = data.join(path);
        fs::metadata(&at).is_ok_and(|found| {
            found.mode() & 0o7777 == access(path, file).mode && found.len() == file.content.len() as u64
        }) && fs::read(&at).is_ok_and(|content| content == file.content)
    };
    count(data) == files.len() && files.iter().all(same)
}

fn count(data_dir: &Path) -> usize {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { count(&entry.path()) } else { 1 }).sum()
}

/// Creates a mount point at `path` in a volume of files. It is outside the data directory, whose replacement would take
/// the mount with it.
pub fn mount_point(volume: &Path, path: &Path, is_directory: bool) -> io::Result<()> {
    if is_reserved(path) {
        return Ok(());
    }
    let _lock = lock(volume)?;
    let (mut at, end) = (volume.to_owned(), volume.join(path));
    for name in path {
        at.push(name);
        if at.is_symlink() {
            fs::remove_file(&at)?;
        }
        match (at.exists(), is_directory || at != end) {
            (true, _) => {}
            (false, true) => create_directory(&at)?,
            (false, false) => drop(fs::File::create(&at)?),
        }
    }
    links(volume, Path::new(""))
}

/// Makes the current files visible in the directory `below` of a volume, with one symlink for each name. Mount points take
/// the place of links: a directory has links inside, and a file is a copy.
fn links(volume: &Path, below: &Path) -> io::Result<()> {
    let (visible, data) = (volume.join(below), volume.join(DATA).join(below));
    let up: PathBuf = below.iter().map(|_| "..").collect();
    for item in entries(&data) {
        let name = item.file_name().unwrap_or_default();
        if fs::symlink_metadata(visible.join(name)).is_err() {
            symlink(up.join(DATA).join(below).join(name), visible.join(name))?;
        }
    }
    for entry in fs::read_dir(visible)? {
        let entry = entry?;
        let (kind, path, item) = (entry.file_type()?, below.join(entry.file_name()), data.join(entry.file_name()));
        if is_reserved(&path) {
            continue;
        }
        if kind.is_dir() {
            links(volume, &path)?;
        } else if kind.is_file() {
            copy_in_place(&item, &entry.path())?;
        } else if !item.exists() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Keeps an item readable for the containers that mount nothing on it. The copy is empty while there is no such item.
fn copy_in_place(item: &Path, copy: &Path) -> io::Result<()> {
    let found = fs::metadata(item).ok().filter(fs::Metadata::is_file);
    let content = if found.is_some() { fs::read(item)? } else { Vec::new() };
    if fs::read(copy).ok().as_ref() != Some(&content) {
        fs::set_permissions(copy, Permissions::from_mode(0o600))?;
        fs::write(copy, content)?;
    }
    found.map_or(Ok(()), |found| {
        set(copy, Access { user: Some(found.uid()), group: Some(found.gid()), mode: found.mode() & 0o7777 })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(at: &Path, rows: &[(&str, &str)]) -> bool {
        let file = |text: &str| File { content: text.as_bytes().to_vec(), mode: 0o640 };
        let all = rows.iter().map(|(path, text)| (PathBuf::from(path), file(text))).collect();
        files(at, &all, &|_, file| Access { mode: file.mode, ..Access::default() }).expect("written")
    }

    /// What a container sees.
    fn seen(directory: &Path) -> Vec<String> {
        let entries = fs::read_dir(directory).expect("folder").flatten();
        let mut names: Vec<String> = entries.map(|e| e.file_name().to_string_lossy().into_owned()).collect();
        names.retain(|name| !name.starts_with(HIDDEN));
        names.sort();
        names
    }

    #[test]
    fn files_change_all_at_once_and_leave_nothing() {
        let data_dir = tempfile::tempdir().expect("folder");
        let at = data_dir.path().join("v");
        let read = |name: &str| fs::read_to_string(at.join(name)).expect(name);
        assert!(write(&at, &[("a", "1"), ("deep/b", "2"), ("deep/c", "3")]));
        assert_eq!((seen(&at), read("a"), read("deep/b")), (vec!["a".into(), "deep".into()], "1".into(), "2".into()));
        assert_eq!(fs::metadata(at.join("a")).expect("there").permissions().mode() & 0o777, 0o640);
        let before = fs::read_link(at.join(DATA)).expect("a link");
        assert!(!write(&at, &[("a", "1"), ("deep/b", "2"), ("deep/c", "3")]));
        // A reader that has the old directory open keeps a consistent view.
        let open = fs::File::open(at.join("a")).expect("open");
        assert!(write(&at, &[("a", "one"), ("d", "4")]));
        assert_eq!((seen(&at), read("a"), read("d")), (vec!["a".into(), "d".into()], "one".into(), "4".into()));
        assert_eq!(io::read_to_string(open).expect("read"), "1");
        assert!(!at.join(before).exists());
        assert_eq!(fs::read_dir(&at).expect("folder").count(), 4, "two links, the folder and the link to it");
        assert!(write(&at, &[]));
        assert!(seen(&at).is_empty());
    }

    #[test]
    fn mount_points_survive_updates_and_hide_no_item() {
        let volume = tempfile::tempdir().expect("a directory");
        let at = volume.path();
        let read = |name: &str| fs::read_to_string(at.join(name)).ok();
        write(at, &[("key", "1"), ("deep/a", "1"), ("deep/gone", "1")]);
        let points = [("new/directory", true), ("file", false), ("key", false), ("deep/directory", true)];
        let inodes = || points.map(|(path, _)| fs::symlink_metadata(at.join(path)).expect(path).ino());
        for (path, is_directory) in points {
            mount_point(at, Path::new(path), is_directory).expect(path);
            assert_eq!(at.join(path).is_dir(), is_directory, "{path}");
        }
        let before = inodes();
        assert_eq!([read("key"), read("deep/a")], [Some("1".into()), Some("1".into())]);
        write(at, &[("key", "2"), ("deep/a", "2"), ("new/b", "2")]);
        assert_eq!(["key", "deep/a", "new/b"].map(read), [(); 3].map(|()| Some("2".to_owned())));
        assert_eq!(seen(&at.join("deep")), ["a", "directory"]);
        write(at, &[]);
        assert_eq!((inodes(), read("key")), (before, Some(String::new())));
    }

    #[test]
    fn an_empty_directory_is_everybodys_and_keeps_what_is_in_it() {
        let data_dir = tempfile::tempdir().expect("folder");
        let at = data_dir.path().join("v");
        scratch(&at, None).expect("made");
        fs::write(at.join("x"), "kept").expect("written");
        scratch(&at, None).expect("made again");
        assert_eq!(fs::read_to_string(at.join("x")).expect("read"), "kept");
        assert_eq!(fs::metadata(&at).expect("there").permissions().mode() & 0o777, SCRATCH_MODE);
    }
}
