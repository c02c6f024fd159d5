//! Writes volumes to disk. Files are updated atomically: containers see symlinks through `..data`, and an update writes
//! a new directory and swaps that link with one rename.

use super::File;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};

/// The symlink to the current data directory.
const DATA: &str = "..data";
/// What begins with this is not a user's file.
const HIDDEN: &str = "..";
/// Mode of data directories: readable by any container user.
const DIRECTORY_MODE: u32 = 0o755;
/// Mode of an emptyDir: world-writable.
const SCRATCH_MODE: u32 = 0o777;
/// Permissions that an fsGroup adds to directories, including setgid.
const GROUP_DIRECTORY: u32 = 0o2770;
/// Permissions that it adds to files.
const GROUP_FILE: u32 = 0o440;
const SETGID: u32 = 0o2000;

fn text(error: io::Error) -> String {
    error.to_string()
}

fn set(path: &Path, mode: u32, group: Option<u32>) -> io::Result<()> {
    if group.is_some() {
        chown(path, None, group)?;
    }
    // A chmod by a user outside the group would clear an inherited setgid bit.
    if fs::metadata(path)?.permissions().mode() & 0o7777 == mode | SETGID {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Makes everything that is later created in `directory` belong to `group`.
pub fn inherit_group(directory: &Path, group: u32) -> io::Result<()> {
    set(directory, DIRECTORY_MODE | SETGID, Some(group))
}

/// An empty directory; one that is there keeps what is in it.
pub fn scratch(directory: &Path, group: Option<u32>) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(text)?;
    set(directory, SCRATCH_MODE | group.map_or(0, |_| GROUP_DIRECTORY), group).map_err(text)
}

/// A link to a path of the host.
pub fn link(at: &Path, target: &Path) -> Result<(), String> {
    if let Some(parent) = at.parent() {
        fs::create_dir_all(parent).map_err(text)?;
    }
    relink(at, target).map_err(text)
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

/// Makes `directory` hold exactly these files; false if it did already.
pub fn files(directory: &Path, files: &BTreeMap<PathBuf, File>, group: Option<u32>) -> Result<bool, String> {
    let mode = |file: &File| file.mode | group.map_or(0, |_| GROUP_FILE);
    let data = directory.join(DATA);
    if fs::read_link(&data).is_ok() && holds(&data, files, &mode) {
        return Ok(false);
    }
    let swap = || {
        fs::create_dir_all(directory)?;
        set(directory, DIRECTORY_MODE, None)?;
        let old = fs::read_link(&data).ok();
        let data_dir = beside(&data);
        fs::create_dir(&data_dir)?;
        set(&data_dir, DIRECTORY_MODE, None)?;
        for (path, file) in files {
            let at = data_dir.join(path);
            if let Some(parent) = at.parent() {
                fs::create_dir_all(parent)?;
            }
            fs::write(&at, &file.content)?;
            set(&at, mode(file), group)?;
        }
        relink(&data, Path::new(data_dir.file_name().unwrap_or_default()))?;
        links(directory, files)?;
        match old.map(|old| fs::remove_dir_all(directory.join(old))) {
            Some(Err(error)) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(true),
        }
    };
    swap().map_err(text)
}

/// Whether these files, and no others, are there.
fn holds(data: &Path, files: &BTreeMap<PathBuf, File>, mode: &dyn Fn(&File) -> u32) -> bool {
    let same = |(path, file): (&PathBuf, &File)| {
        let at = data.join(path);
        fs::metadata(&at).is_ok_and(|found| {
            found.permissions().mode() & 0o7777 == mode(file) && found.len() == file.content.len() as u64
        }) && fs::read(&at).is_ok_and(|content| content == file.content)
    };
    count(data) == files.len() && files.iter().all(same)
}

fn count(data_dir: &Path) -> usize {
    let entries = fs::read_dir(data_dir).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { count(&entry.path()) } else { 1 }).sum()
}

/// Creates one symlink for each top-level name and removes stale ones. Other entries are left alone, since they may be
/// mount points.
fn links(directory: &Path, files: &BTreeMap<PathBuf, File>) -> io::Result<()> {
    let wanted: BTreeSet<_> = files.keys().filter_map(|path| path.components().next()).collect();
    let wanted: BTreeSet<_> = wanted.into_iter().map(|part| part.as_os_str().to_owned()).collect();
    for name in &wanted {
        relink(&directory.join(name), &Path::new(DATA).join(name))?;
    }
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let ours = fs::read_link(directory.join(&name)).is_ok_and(|target| target.starts_with(DATA));
        if ours && !wanted.contains(&name) {
            fs::remove_file(directory.join(name))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(rows: &[(&str, &str)]) -> BTreeMap<PathBuf, File> {
        let file = |text: &str| File { content: text.as_bytes().to_vec(), mode: 0o640 };
        rows.iter().map(|(path, text)| (PathBuf::from(path), file(text))).collect()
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
        assert_eq!(files(&at, &of(&[("a", "1"), ("deep/b", "2"), ("deep/c", "3")]), None), Ok(true));
        assert_eq!((seen(&at), read("a"), read("deep/b")), (vec!["a".into(), "deep".into()], "1".into(), "2".into()));
        assert_eq!(fs::metadata(at.join("a")).expect("there").permissions().mode() & 0o777, 0o640);
        let before = fs::read_link(at.join(DATA)).expect("a link");
        assert_eq!(files(&at, &of(&[("a", "1"), ("deep/b", "2"), ("deep/c", "3")]), None), Ok(false));
        // A reader that has the old directory open keeps a consistent view.
        let open = fs::File::open(at.join("a")).expect("open");
        assert_eq!(files(&at, &of(&[("a", "one"), ("d", "4")]), None), Ok(true));
        assert_eq!((seen(&at), read("a"), read("d")), (vec!["a".into(), "d".into()], "one".into(), "4".into()));
        assert_eq!(io::read_to_string(open).expect("read"), "1");
        assert!(!at.join(before).exists());
        assert_eq!(fs::read_dir(&at).expect("folder").count(), 4, "two links, the folder and the link to it");
        assert_eq!(files(&at, &of(&[]), None), Ok(true));
        assert!(seen(&at).is_empty());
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
