//! Opens several volumes at one point in time. Each Btrfs image has its own snapshot, so their pods are paused meanwhile.

mod changes;
mod last_pass;
mod pause;
mod write_watch;

pub use changes::Changes;
pub use last_pass::LastPass;
pub use write_watch::WriteWatch;

use crate::disks::Disks;
use crate::staging::lock;
use crate::users::Users;
use crate::view::hand_made::{self, Mount};
use crate::view::{Subvolume, View};
use crate::volume::Volume;
use pause::{Freezer, PAUSE_TIMEOUT, Pause};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::time::{Duration, Instant, SystemTime};

/// How often the pods are paused, if the pause ends too early or another pod starts.
const ATTEMPTS: u32 = 2;
/// How far the time of a file can be behind the clock.
const KERNEL_TICK: Duration = Duration::from_millis(10);

/// Views of volumes that belong together.
pub struct Capture {
    /// In the order of the volumes.
    pub views: Vec<io::Result<View>>,
    /// Whether the stable views show the same moment. They do unless a pod has no cgroup that this process can freeze.
    pub is_simultaneous: bool,
    /// For how long pods were paused.
    pub pause: Option<Duration>,
    /// Whether a pod had frozen a Btrfs volume, which takes no snapshot in that state.
    pub has_thawed: bool,
    /// The views have every write to the files that last changed before this time.
    pub since: SystemTime,
    /// The views of hand-made volumes need these.
    _mounts: Vec<Mount>,
}

/// A volume after the slow steps, which need no pause.
enum Prepared<'a> {
    Open(View),
    Subvolume(Subvolume),
    Reflink(&'a Volume),
}

impl<'a> Prepared<'a> {
    fn new(volume: &'a Volume, has_thawed: &mut bool, mounts: &mut Vec<Mount>, disks: &Disks) -> io::Result<Self> {
        if !volume.is_hand_made()
            && let Some(image) = volume.btrfs_image()
        {
            let subvolume = Subvolume::mount(volume, &image, lock(volume.directory())?)?;
            *has_thawed |= subvolume.thaw();
            subvolume.prepare()?;
            return Ok(Self::Subvolume(subvolume));
        }
        let (view, mount) =
            if volume.is_hand_made() { hand_made::open(volume, disks)? } else { (View::open(volume, true)?, None) };
        mounts.extend(mount);
        if view.is_block() && view.is_stable() {
            return Ok(Self::Reflink(volume));
        }
        if !view.is_block() && !view.is_stable() {
            // A write to a mapped page changes the file's time only if the page is clean.
            nix::unistd::syncfs(File::open(view.path())?)?;
        }
        Ok(Self::Open(view))
    }

    fn open(self) -> io::Result<View> {
        match self {
            Self::Open(view) => Ok(view),
            Self::Subvolume(subvolume) => subvolume.snapshot(),
            Self::Reflink(volume) => volume.view(),
        }
    }
}

impl Capture {
    /// `volumes` must be distinct and sorted by their directories, because it holds their locks at once.
    /// The views are prepared for restic, which opens files by their paths and trusts their times.
    pub fn take(volumes: &[Volume], users: &Users, disks: &Disks) -> io::Result<Self> {
        let mut has_thawed = false;
        for _ in 0..ATTEMPTS {
            let since = SystemTime::now() - KERNEL_TICK;
            let mut mounts = Vec::new();
            let prepared: Vec<_> =
                volumes.iter().map(|volume| Prepared::new(volume, &mut has_thawed, &mut mounts, disks)).collect();
            let snapshots = prepared.iter().flatten().filter(|volume| !matches!(volume, Prepared::Open(_))).count();
            let writers = || if snapshots > 1 { pods_of(volumes, users) } else { BTreeSet::new() };
            let pods = writers();
            let freezers = Freezer::of_pods(&pods);
            let is_simultaneous = pods.iter().all(|uid| freezers.iter().any(|freezer| freezer.is_of_pod(uid)));

            let start = Instant::now();
            let pause = (!freezers.is_empty()).then(|| Pause::begin(freezers, PAUSE_TIMEOUT)).transpose()?;
            let views = open_all(prepared);
            let has_held = pause.as_ref().is_none_or(Pause::holds) && writers().is_subset(&pods);
            let pause = pause.map(drop).map(|()| start.elapsed());
            if has_held {
                return Ok(Self { views, is_simultaneous, pause, has_thawed, since, _mounts: mounts });
            }
        }
        Err(io::Error::other(format!(
            "the snapshots of its pod's claims took longer than the pause of {PAUSE_TIMEOUT:?}, or more pods kept starting; \
             check the load on the node's disk"
        )))
    }

    /// Resumes the pods of these volumes, in case a pause's watchdog was killed together with its supervisor.
    pub fn resume(volumes: &[Volume], users: &Users) {
        Freezer::of_pods(&pods_of(volumes, users)).iter().for_each(Freezer::thaw);
    }
}

/// Runs `work` while the pods of these volumes are paused, and tells it whether all are. One that is starting or ending
/// has no cgroup. Returns whether the pause has held.
pub(crate) fn while_paused(
    mut volumes: Vec<Volume>,
    users: &Users,
    work: impl FnOnce(bool) -> io::Result<()>,
) -> io::Result<bool> {
    // A backup's pause holds the same locks, so neither ends the other.
    volumes.sort_by(|first, second| first.directory().cmp(second.directory()));
    let _locks: Vec<File> = volumes.iter().map(|volume| lock(volume.directory())).collect::<io::Result<_>>()?;
    let pods = pods_of(&volumes, users);
    let freezers = Freezer::of_pods(&pods);
    let are_all_paused = pods.iter().all(|uid| freezers.iter().any(|freezer| freezer.is_of_pod(uid)));
    let pause = (!freezers.is_empty()).then(|| Pause::begin(freezers, PAUSE_TIMEOUT)).transpose()?;
    work(are_all_paused)?;
    Ok(pause.as_ref().is_none_or(Pause::holds) && pods_of(&volumes, users).is_subset(&pods))
}

fn pods_of(volumes: &[Volume], users: &Users) -> BTreeSet<String> {
    volumes.iter().flat_map(|volume| users.pods_using(volume.directory())).collect()
}

/// In parallel, so that a pause is as long as its slowest snapshot.
fn open_all(prepared: Vec<io::Result<Prepared<'_>>>) -> Vec<io::Result<View>> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = prepared.into_iter().map(|volume| scope.spawn(|| volume?.open())).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}
