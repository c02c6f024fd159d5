//! The two directories that a store alternates between. A rewrite or compaction fills the spare one, switches to it
//! atomically and removes the other.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The directory names. A new store uses the first.
const DIRECTORIES: [&str; 2] = ["store", "store.2"];
/// File that names the current directory.
const CURRENT: &str = "store.current";
/// How long sled's background threads may keep creating files in a directory that is being removed.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between attempts to remove it.
const REMOVE_POLL: Duration = Duration::from_millis(20);

/// The store directories of one member.
#[derive(Clone, Debug)]
pub struct StoreDirs(PathBuf);

impl StoreDirs {
    /// The store directories inside `data_dir`.
    pub fn within(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    /// The member's data directory.
    pub fn data_dir(&self) -> &Path {
        &self.0
    }

    /// The current store directory, which may not exist yet.
    pub fn current(&self) -> io::Result<PathBuf> {
        Ok(self.0.join(DIRECTORIES[self.number()?]))
    }

    /// Size of the store's file, in bytes.
    pub fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.current()?.join(super::sled_disk::FILE).metadata()?.len())
    }

    /// Index of the current directory. It defaults to 0 only if the pointer file does not exist: a wrong guess would
    /// delete the store as the spare.
    fn number(&self) -> io::Result<usize> {
        let [first, second] = DIRECTORIES;
        match std::fs::read_to_string(self.0.join(CURRENT)) {
            Ok(name) => DIRECTORIES.iter().position(|directory| *directory == name.trim()).ok_or_else(|| {
                let text = format!("{CURRENT} contains {name:?}; expected {first} or {second}");
                io::Error::new(ErrorKind::InvalidData, text)
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            Err(error) => Err(io::Error::new(error.kind(), format!("{CURRENT}: {error}"))),
        }
    }

    /// Removes the spare directory and returns its path, for a new database.
    pub fn spare(&self) -> io::Result<PathBuf> {
        let spare = self.0.join(DIRECTORIES[1 - self.number()?]);
        if spare.try_exists()? {
            // Make the last switch durable first, so that a power failure cannot make the removed directory current
            // again.
            File::open(&self.0)?.sync_all()?;
            remove(&spare)?;
        }
        Ok(spare)
    }

    /// Prepares a switch to the spare directory, leaving only the final rename.
    pub fn prepare(&self) -> io::Result<Switch> {
        let (name, new) = (DIRECTORIES[1 - self.number()?], self.0.join(format!("{CURRENT}.new")));
        let mut file = File::create(&new)?;
        file.write_all(name.as_bytes())?;
        file.sync_all()?;
        Ok(Switch { new, current: self.0.join(CURRENT), data_dir: File::open(&self.0)? })
    }
}

/// A prepared switch to the spare directory.
#[derive(Debug)]
pub struct Switch {
    /// The new pointer file.
    new: PathBuf,
    /// The path that it is renamed to.
    current: PathBuf,
    data_dir: File,
}

impl Switch {
    /// Makes the spare directory current. Its content must already be durable. After an error a restart could find
    /// either directory, so neither may be written any more.
    pub fn commit(self) -> io::Result<()> {
        std::fs::rename(&self.new, &self.current)?;
        self.data_dir.sync_all()
    }
}

fn remove(directory: &Path) -> io::Result<()> {
    let deadline = Instant::now() + REMOVE_TIMEOUT;
    loop {
        match std::fs::remove_dir_all(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && Instant::now() < deadline => {
                std::thread::sleep(REMOVE_POLL);
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_folders_take_turns() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let dirs = StoreDirs::within(data_dir.path());
        assert_eq!(dirs.current().expect("a directory"), data_dir.path().join("store"));
        for turn in [1, 0, 1] {
            let spare = dirs.spare().expect("a directory");
            assert_eq!(spare, data_dir.path().join(DIRECTORIES[turn]));
            std::fs::create_dir(&spare).expect("a store");
            let switch = dirs.prepare().expect("prepares");
            assert_ne!(dirs.current().expect("a directory"), spare, "it is not whole yet");
            switch.commit().expect("switches");
            assert_eq!(dirs.current().expect("a directory"), spare);
        }
        assert!(!dirs.spare().expect("a directory").exists(), "the old store is gone");
    }

    #[test]
    fn without_knowing_which_folder_is_the_store_none_is_removed() {
        let data_dir = tempfile::tempdir().expect("a directory");
        let (dirs, name) = (StoreDirs::within(data_dir.path()), data_dir.path().join(CURRENT));
        DIRECTORIES.iter().for_each(|directory| std::fs::create_dir(data_dir.path().join(directory)).expect("a store"));
        std::fs::write(&name, "store.3").expect("a name");
        assert_eq!(dirs.spare().expect_err("no such store").kind(), ErrorKind::InvalidData);
        // The pointer file exists but cannot be read.
        std::fs::remove_file(&name).expect("removes");
        std::fs::create_dir(&name).expect("a directory");
        assert!(dirs.spare().is_err() && dirs.current().is_err() && dirs.prepare().is_err());
        assert!(DIRECTORIES.iter().all(|directory| data_dir.path().join(directory).exists()));
    }
}
