//! Holds a volume without snapshots still, while a backup reads again the files that changed during its first pass.

use super::changes::Changes;
use super::pause::{Freezer, PAUSE_TIMEOUT, Pause};
use crate::users::Users;
use crate::view::View;
use crate::volume::Volume;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::time::{Duration, Instant, SystemTime};

/// With more than this to read or to walk, the pass would outlast the pause, so the pods are not paused.
const CHANGED_LIMIT_BYTES: u64 = 128 << 20;
const ENTRY_LIMIT: u64 = 20_000;

/// The pods resume when it is dropped, or after the longest pause.
pub struct LastPass<'a> {
    volume: &'a Volume,
    users: &'a Users,
    pods: BTreeSet<String>,
    /// With its start. `None` if there is no pod, or one cannot be paused; the pass then counts if nothing writes.
    pause: Option<(Pause, Instant)>,
    since: SystemTime,
}

impl<'a> LastPass<'a> {
    /// `None` if a pause would be in vain. `changes` are those during the first pass.
    pub fn begin(volume: &'a Volume, view: &View, users: &'a Users, changes: &Changes) -> io::Result<Option<Self>> {
        if changes.changed_bytes > CHANGED_LIMIT_BYTES || changes.entry_count > ENTRY_LIMIT {
            return Ok(None);
        }
        let pods = users.pods_using(volume.directory());
        let freezers = Freezer::of_pods(&pods);
        let can_pause = pods.iter().all(|uid| freezers.iter().any(|freezer| freezer.is_of_pod(uid)));
        if pods.is_empty() || !can_pause {
            let since = SystemTime::now();
            // A write to a mapped page changes the file's time only if the page is clean.
            nix::unistd::syncfs(File::open(view.path())?)?;
            return Ok(Some(Self { volume, users, pods, pause: None, since }));
        }
        let start = Instant::now();
        match Pause::begin(freezers, PAUSE_TIMEOUT) {
            Ok(pause) => Ok(Some(Self { volume, users, pods, pause: Some((pause, start)), since: SystemTime::now() })),
            // The first pass is still worth keeping.
            Err(error) => {
                tracing::warn!(volume = %volume.directory().display(), %error, "cannot pause a volume's pods");
                Ok(None)
            }
        }
    }

    /// Resumes the pods. Returns whether the volume has stayed as it was, and the length of the pause.
    pub fn end(self) -> io::Result<(bool, Option<Duration>)> {
        let is_unchanged = !Changes::mark(self.volume, self.since)?.has_changed
            && self.pause.as_ref().is_none_or(|(pause, _)| pause.holds())
            && self.users.pods_using(self.volume.directory()).is_subset(&self.pods);
        let length = self.pause.map(|(_pause, start)| start.elapsed().min(PAUSE_TIMEOUT));
        Ok((is_unchanged, length))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_pass_counts_only_if_it_is_short_and_nothing_writes() {
        let root = tempfile::tempdir().expect("a directory");
        let volume = Volume::at(root.path());
        let view = volume.view().expect("opens");
        let users = Users::new(&root.path().join("node"));
        let begin = |changes: Changes| LastPass::begin(&volume, &view, &users, &changes).expect("begins");
        assert!(begin(Changes { changed_bytes: CHANGED_LIMIT_BYTES + 1, ..Changes::default() }).is_none());
        assert_eq!(begin(Changes::default()).expect("short").end().expect("ends"), (true, None));

        let pass = begin(Changes::default()).expect("short");
        let deadline = Instant::now() + Duration::from_secs(60);
        // File times follow the clock in steps.
        while !Changes::mark(&volume, pass.since).expect("walks").has_changed {
            std::fs::write(root.path().join("log"), "row").expect("written");
            assert!(Instant::now() < deadline);
        }
        assert_eq!(pass.end().expect("ends"), (false, None));
    }
}
