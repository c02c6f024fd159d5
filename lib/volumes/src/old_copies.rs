//! The directories that a move or a restore has replaced. Each is `.replaced/TIME_NAME`, with the milliseconds since 1970
//! and the name that it had. The name is its whole record, so one rename sets a directory aside.

use crate::image::Image;
use crate::staging::rename_durably;
use crate::volume::Volume;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

/// Where they are among the local volumes.
pub const DIRECTORY: &str = ".replaced";
/// Follows the time if the copy expires. Release 0.4.0 promised to keep its copies, which lack it.
const EXPIRES: &str = ".expires";
/// Follows the time if the age of the copy's data is known, and precedes the time of that data.
const MOVED: &str = ".moved";
/// The longest name of a file.
const NAME_LIMIT_BYTES: usize = 255;

/// A directory that was set aside.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OldCopy {
    /// Where it is now.
    pub path: PathBuf,
    /// When it was set aside.
    pub time_ms: i64,
    /// The time of its last pass or round. It was the claim's data until then. Other copies may be stale or have diverged.
    pub moved_ms: Option<i64>,
    /// The name of its volume's directory. The end of a very long one is missing.
    pub name: String,
    /// False if only a purge removes it.
    pub expires: bool,
}

impl OldCopy {
    fn from_path(path: PathBuf) -> Option<Self> {
        let (prefix, name) = path.file_name()?.to_str()?.split_once('_')?;
        let times = prefix.trim_end_matches(EXPIRES);
        let (time, moved) = times.split_once(MOVED).unwrap_or((times, ""));
        let time_ms = time.parse().ok()?;
        let expires = prefix.ends_with(EXPIRES);
        Some(Self { time_ms, moved_ms: moved.parse().ok(), name: name.to_owned(), expires, path })
    }

    /// Its ID in the node's list of kept data.
    pub fn id(&self) -> String {
        format!("copy-{}-{}", self.time_ms, &blake3::hash(self.name.as_bytes()).to_hex()[..8])
    }

    /// Whether it has the files themselves, and no image.
    pub fn is_plain(&self) -> bool {
        Volume::within(self.path.ancestors().nth(2).unwrap_or(&self.path), &self.path).is_plain()
    }

    /// The space that it has reserved, if it is of a sized volume.
    pub fn image_bytes(&self) -> Option<u64> {
        Image::find(&self.path).filter(|_| !self.is_plain()).map(|image| image.allocated_bytes())
    }
}

/// The old copies among the local volumes in `root`.
pub fn list(root: &Path) -> Vec<OldCopy> {
    let entries = fs::read_dir(root.join(DIRECTORY)).into_iter().flatten().flatten();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    directories.filter_map(|entry| OldCopy::from_path(entry.path())).collect()
}

/// Moves a volume's directory to where no pod finds it, until it expires. Returns its new path, if it exists.
pub fn set_aside(directory: &Path) -> io::Result<Option<PathBuf>> {
    rename_aside(directory, EXPIRES)
}

/// The same for a directory that may have writes which no other copy has, and which no user has given up.
pub fn set_aside_until_purged(directory: &Path) -> io::Result<Option<PathBuf>> {
    rename_aside(directory, "")
}

/// [`set_aside`] for the source of a move, whose last pass ended at `sent`.
pub fn set_aside_moved(directory: &Path, sent: SystemTime) -> io::Result<Option<PathBuf>> {
    rename_aside(directory, &moved_mark(sent))
}

/// The same for what was the volume's `directory` until its conversion, and is now at `path`.
pub(crate) fn set_aside_converted(path: &Path, directory: &Path, sent: SystemTime) -> io::Result<()> {
    rename_durably(path, &place_aside(directory, &moved_mark(sent))?)
}

/// [`set_aside`] for a replica at `path`. With the time of its round, a restore considers it.
pub(crate) fn set_aside_replica(path: &Path, directory: &Path, round: Option<SystemTime>) -> io::Result<()> {
    rename_durably(path, &place_aside(directory, &round.map_or(EXPIRES.to_owned(), moved_mark))?)
}

/// The same for a copy that only a purge removes.
pub(crate) fn hold(path: &Path, directory: &Path, round: Option<SystemTime>) -> io::Result<()> {
    rename_durably(path, &place_aside(directory, &round.map(time_mark).unwrap_or_default())?)
}

fn time_mark(sent: SystemTime) -> String {
    format!("{MOVED}{}", sent.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis())
}

fn moved_mark(sent: SystemTime) -> String {
    time_mark(sent) + EXPIRES
}

/// Makes an old copy of a volume its `directory` again. It replaces nothing, and may be repeated.
pub fn put_back(directory: &Path, id: &str) -> io::Result<()> {
    let copies = list(directory.parent().unwrap_or(directory));
    let copy = copies.iter().find(|copy| copy.id() == id && directory.ends_with(&copy.name));
    match (copy, directory.symlink_metadata().is_ok()) {
        (Some(copy), false) => rename_durably(&copy.path, directory),
        (None, true) => Ok(()),
        (Some(_), true) => Err(io::Error::other("the node has the claim's data again; see: kubus status")),
        (None, false) => Err(io::Error::other("the old copy was purged; run the restore again")),
    }
}

fn rename_aside(directory: &Path, mark: &str) -> io::Result<Option<PathBuf>> {
    if directory.symlink_metadata().is_err() {
        return Ok(None);
    }
    if let Err(error) = Volume::at(directory).trim() {
        tracing::debug!(directory = %directory.display(), %error, "an old copy keeps its reserved blocks");
    }
    let aside = place_aside(directory, mark)?;
    rename_durably(directory, &aside).map(|()| Some(aside))
}

fn place_aside(directory: &Path, mark: &str) -> io::Result<PathBuf> {
    let parent = directory.with_file_name(DIRECTORY);
    fs::create_dir_all(&parent)?;
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let mut name = format!("{time}{mark}_{}", directory.file_name().unwrap_or_default().display());
    name.truncate(name.floor_char_boundary(NAME_LIMIT_BYTES));
    Ok(parent.join(name))
}

/// Keeps the newest old copy of a lost volume from expiring, since it may be all that is left.
pub fn hold_newest(directory: &Path) -> io::Result<()> {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let copies = list(directory.parent().unwrap_or(directory));
    match copies.iter().filter(|copy| name.starts_with(&copy.name)).max_by_key(|copy| copy.time_ms) {
        Some(OldCopy { path, time_ms, moved_ms, name, expires: true }) => {
            let mark = moved_ms.map(|time| format!("{MOVED}{time}")).unwrap_or_default();
            rename_durably(path, &path.with_file_name(format!("{time_ms}{mark}_{name}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_of_a_move_keeps_its_time_and_returns_only_to_its_own_empty_place() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join("shop_data_1");
        fs::create_dir_all(directory.join("orders")).expect("created");
        set_aside_moved(&directory, SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(7)).expect("set aside");
        hold_newest(&directory).expect("held");
        let copy = list(root.path()).remove(0);
        assert_eq!((copy.moved_ms, copy.expires), (Some(7_000), false));
        assert!(put_back(&root.path().join("shop_data_2"), &copy.id()).is_err());
        fs::create_dir(&directory).expect("created");
        assert!(put_back(&directory, &copy.id()).is_err());
        fs::remove_dir(&directory).expect("removed");
        for _ in 0..2 {
            put_back(&directory, &copy.id()).expect("put back");
        }
        assert!(directory.join("orders").is_dir());
    }

    #[test]
    fn held_copy_keeps_its_id_and_can_be_purged() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = root.path().join(format!("shop_{}_1", "a".repeat(248)));
        fs::create_dir(&directory).expect("created");
        set_aside(&directory).expect("set aside");
        let expiring = list(root.path()).remove(0);
        hold_newest(&directory).expect("held");
        let held = list(root.path()).remove(0);
        assert!(expiring.expires && !held.expires);
        assert!(crate::deleted::purge(root.path(), &expiring.id()).expect("purged"));
        assert!(list(root.path()).is_empty());
    }
}
