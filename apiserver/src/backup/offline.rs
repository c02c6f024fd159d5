//! `kubus-apiserver backup`: verifies a backup, or creates one from a store's files. The CLI calls it.

use super::file;
use anyhow::Context;
use kubus_storage::encryption::Keyring;
use kubus_storage::raft::{Mark, guarded};
use kubus_storage::store::{SledDisk, StoreDirs};
use kubus_storage::{JOURNAL_FILE, Verified, backup_of_store, verify_backup};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::NamedTempFile;

/// The first argument that selects this command.
pub const COMMAND: &str = "backup";

/// Verify a backup, after creating it if --store is given
#[derive(Debug, clap::Parser)]
pub struct Offline {
    /// Backup file
    file: PathBuf,
    /// The cluster's EncryptionConfiguration
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// A member's data directory and watermark; if repeated, the intact member with the newest log is used
    #[arg(long, num_args = 2, value_names = ["DIR", "WATERMARK"])]
    store: Vec<PathBuf>,
}

impl Offline {
    /// Prints a line that describes the backup.
    pub fn run(&self) -> anyhow::Result<()> {
        let keyring = self.encryption_provider_config.as_deref().map(Keyring::load).transpose()?.unwrap_or_default();
        let keyring = Arc::new(keyring);
        if !self.store.is_empty() {
            let backups = self.store.as_chunks::<2>().0.iter().filter_map(|store| {
                let backup = self.read_store(&store[0], &store[1], keyring.clone());
                backup.inspect_err(|error| eprintln!("cannot back up {}: {error:#}", store[0].display())).ok()
            });
            let (_, newest) = backups.max_by_key(|(mark, _)| mark.last).context("this host has no intact store")?;
            newest.persist(&self.file)?;
        }
        let Verified { format, objects, revision, now_ms } = verify_backup(&self.file, &keyring)?;
        let checksum = if format == 1 { "format 1 has no checksum" } else { "checksum verified" };
        let time = jiff::Timestamp::from_millisecond(now_ms)?;
        println!("{objects} objects at revision {revision}, last written {time:.0}; {checksum}");
        Ok(())
    }

    /// Reads a copy, because sled locks a store and rewrites it on opening.
    fn read_store(
        &self,
        data_dir: &Path,
        watermark: &Path,
        keyring: Arc<Keyring>,
    ) -> anyhow::Result<(Mark, NamedTempFile)> {
        // Before the copy: a running member may move on.
        let (watermark, place) = (Mark::read(watermark)?, StoreDirs::within(data_dir));
        let copy = tempfile::tempdir_in(self.file.with_file_name("."))?;
        // The journal first: a running member overwrites only those of its entries that are in the store by then.
        let journal = data_dir.join(JOURNAL_FILE);
        if journal.try_exists()? {
            std::fs::copy(journal, copy.path().join(JOURNAL_FILE))?;
        }
        let path = copy.path().join("store");
        copy_directory(&place.current()?, &path)?;
        let target = self.file.clone();
        let backup = guarded(place.file_bytes()?, move || {
            let (mark, pieces) = backup_of_store(Arc::new(SledDisk::open(&path)?), watermark, keyring)?;
            Ok((mark, file::write(&target, pieces, |_| Ok(()))?))
        });
        backup.ok().context("sled panicked or hung while reading it")?
    }
}

fn copy_directory(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    std::fs::read_dir(from)?.try_for_each(|entry| {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() { copy_directory(&from, &to) } else { std::fs::copy(from, to).map(drop) }
    })
}
