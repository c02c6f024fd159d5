//! Tells whether the clone of a volume without snapshots shows one point in time. As for a backup, it does if nothing has
//! changed while the volume was read.

use super::{Changes, KERNEL_TICK};
use crate::snapshots::remedy;
use crate::users::{Users, Watch};
use crate::volume::Volume;
use kubus_proto::sized_volumes::Format;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// After a copy in vain, the next one waits this many times as long as it took, unless the volume's pods stop.
const BACKOFF_FACTOR: u32 = 10;
const LEAST_BACKOFF: Duration = Duration::from_secs(30);

/// Until when each volume that changed during a copy is not copied again.
static BUSY: Mutex<BTreeMap<PathBuf, Instant>> = Mutex::new(BTreeMap::new());

fn busy() -> MutexGuard<'static, BTreeMap<PathBuf, Instant>> {
    let mut busy = BUSY.lock().unwrap_or_else(PoisonError::into_inner);
    busy.retain(|_, until| *until > Instant::now());
    busy
}

/// Watches a volume while it is copied. This works only in the agent's process.
pub struct WriteWatch {
    volume: Volume,
    pods: Watch,
    since: SystemTime,
    start: Instant,
}

impl WriteWatch {
    /// Fails if pods still use a volume that they changed during a recent copy.
    pub fn begin(volume: &Volume, users: &Users) -> io::Result<Self> {
        let pods = users.watch(volume.directory());
        let watch =
            Self { volume: volume.clone(), pods, since: SystemTime::now() - KERNEL_TICK, start: Instant::now() };
        if !watch.pods.has_been_used() {
            return Ok(watch);
        }
        if busy().contains_key(volume.directory()) {
            return Err(watch.refusal());
        }
        let files = match watch.format() {
            Some(Format::Btrfs | Format::Block) => return Ok(watch),
            Some(Format::Ext4) => volume.with_files(|files| File::open(files))?,
            // A pod may have closed its directory to an agent without root.
            None => File::open(volume.directory()).or_else(|_| File::open(volume.root()))?,
        };
        // A write to a mapped page changes the file's time only if the page is clean.
        nix::unistd::syncfs(files)?;
        Ok(watch)
    }

    /// Fails unless the volume is known to be as it was when the watch began.
    pub fn check(&self) -> io::Result<()> {
        if !self.pods.has_been_used() {
            return Ok(());
        }
        if self.format() != Some(Format::Block)
            && Changes::mark(&self.volume, self.since).is_ok_and(|changes| !changes.has_changed)
        {
            return Ok(());
        }
        let backoff = LEAST_BACKOFF.max(self.start.elapsed() * BACKOFF_FACTOR);
        busy().insert(self.volume.directory().to_owned(), Instant::now() + backoff);
        Err(self.refusal())
    }

    fn format(&self) -> Option<Format> {
        self.volume.image().map(|image| image.format)
    }

    fn refusal(&self) -> io::Error {
        let remedy = remedy(self.format() == Some(Format::Block));
        io::Error::other(format!(
            "a pod writes to the source claim, so a clone would not be one point in time; {remedy}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clone_of_a_directory_waits_until_its_writer_stops() {
        let root = tempfile::tempdir().expect("a directory");
        let volume = Volume::at(&root.path().join("data"));
        std::fs::create_dir(volume.directory()).expect("created");
        let users = Users::new(root.path());
        users.enter("writer", "pv", Some(volume.directory()), false).expect("recorded");
        let begin = || WriteWatch::begin(&volume, &users);

        let idle = WriteWatch { since: SystemTime::now() + Duration::from_secs(60), ..begin().expect("begins") };
        idle.check().expect("a pod that only reads is no obstacle");

        let written = WriteWatch { since: SystemTime::now() - Duration::from_secs(60), ..begin().expect("begins") };
        std::fs::write(volume.directory().join("log"), "row").expect("written");
        assert!(written.check().is_err_and(|error| error.to_string().contains("stop its pods")));
        assert!(begin().is_err(), "the next copy would be in vain too");

        users.leave("writer").expect("recorded");
        begin().and_then(|watch| watch.check()).expect("its pod has stopped");
    }
}
