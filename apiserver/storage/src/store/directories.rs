//! Which of two folders beside each other is the store: one that was written anew takes the old one's place in one step,
//! and the other goes.

use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The folders. A store begins in the first.
const FOLDERS: [&str; 2] = ["store", "store.2"];
/// File that names the folder which is the store.
const CURRENT: &str = "store.current";
/// How long sled's own threads may still put files into a folder that is removed.
const REMOVE_PATIENCE: Duration = Duration::from_secs(5);
/// How often the removal is tried.
const REMOVE_POLL: Duration = Duration::from_millis(20);

/// Where a member keeps its store.
#[derive(Clone, Debug)]
pub struct Place(PathBuf);

impl Place {
    /// Within the folder for everything a member keeps.
    pub fn within(data_dir: &Path) -> Self {
        Self(data_dir.to_owned())
    }

    /// Where all folders are.
    pub fn home(&self) -> &Path {
        &self.0
    }

    /// The folder that is the store, whether there is one yet or not.
    pub fn current(&self) -> io::Result<PathBuf> {
        Ok(self.0.join(FOLDERS[self.number()?]))
    }

    /// Size of the store's file.
    pub(crate) fn file_bytes(&self) -> io::Result<u64> {
        Ok(self.current()?.join(super::sled_disk::FILE).metadata()?.len())
    }

    /// Only where no folder was ever named it is the first: a guess could have the store removed as the other one.
    fn number(&self) -> io::Result<usize> {
        let [first, second] = FOLDERS;
        match std::fs::read_to_string(self.0.join(CURRENT)) {
            Ok(name) => FOLDERS.iter().position(|folder| *folder == name.trim()).ok_or_else(|| {
                let text = format!("{CURRENT} says {name:?} where {first} or {second} should stand");
                io::Error::new(ErrorKind::InvalidData, text)
            }),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
            Err(error) => Err(io::Error::new(error.kind(), format!("{CURRENT}: {error}"))),
        }
    }

    /// The other folder, empty: for a store that is being written.
    pub fn spare(&self) -> io::Result<PathBuf> {
        let spare = self.0.join(FOLDERS[1 - self.number()?]);
        if spare.try_exists()? {
            // After a power cut no folder may be the store that goes here.
            File::open(&self.0)?.sync_all()?;
            remove(&spare)?;
        }
        Ok(spare)
    }

    /// Does all that can be done before the other folder becomes the store.
    pub fn prepare(&self) -> io::Result<Switch> {
        let (name, new) = (FOLDERS[1 - self.number()?], self.0.join(format!("{CURRENT}.new")));
        let mut file = File::create(&new)?;
        file.write_all(name.as_bytes())?;
        file.sync_all()?;
        Ok(Switch { new, current: self.0.join(CURRENT), home: File::open(&self.0)? })
    }
}

/// The other folder is about to become the store.
#[derive(Debug)]
pub struct Switch {
    /// The file that names it.
    new: PathBuf,
    /// Where that goes.
    current: PathBuf,
    home: File,
}

impl Switch {
    /// Makes the other folder the store. Its content must be safe from a power cut before. After an error nobody knows
    /// which folder the next start finds, and neither may be written any more.
    pub fn make(self) -> io::Result<()> {
        std::fs::rename(&self.new, &self.current)?;
        self.home.sync_all()
    }
}

fn remove(folder: &Path) -> io::Result<()> {
    let deadline = Instant::now() + REMOVE_PATIENCE;
    loop {
        match std::fs::remove_dir_all(folder) {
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
        let home = tempfile::tempdir().expect("a folder");
        let place = Place::within(home.path());
        assert_eq!(place.current().expect("a folder"), home.path().join("store"));
        for turn in [1, 0, 1] {
            let spare = place.spare().expect("a folder");
            assert_eq!(spare, home.path().join(FOLDERS[turn]));
            std::fs::create_dir(&spare).expect("a store");
            let switch = place.prepare().expect("prepares");
            assert_ne!(place.current().expect("a folder"), spare, "it is not whole yet");
            switch.make().expect("switches");
            assert_eq!(place.current().expect("a folder"), spare);
        }
        assert!(!place.spare().expect("a folder").exists(), "the old store is gone");
    }

    #[test]
    fn without_knowing_which_folder_is_the_store_none_is_removed() {
        let home = tempfile::tempdir().expect("a folder");
        let (place, name) = (Place::within(home.path()), home.path().join(CURRENT));
        FOLDERS.iter().for_each(|folder| std::fs::create_dir(home.path().join(folder)).expect("a store"));
        std::fs::write(&name, "store.3").expect("a name");
        assert_eq!(place.spare().expect_err("no such store").kind(), ErrorKind::InvalidData);
        // It is there and cannot be read.
        std::fs::remove_file(&name).expect("removes");
        std::fs::create_dir(&name).expect("a folder");
        assert!(place.spare().is_err() && place.current().is_err() && place.prepare().is_err());
        assert!(FOLDERS.iter().all(|folder| home.path().join(folder).exists()));
    }
}
