//! The room of a replica on its node's disk: what it may take during a stream, and what it returns afterwards.

use super::replicas::{Replicas, Target, remove_all_but};
use super::subvolumes::{Top, in_namespace};
use crate::image::btrfs;
use crate::room::{self, Intake};
use crate::space::Space;
use crate::staging::lock;
use crate::volume::Volume;
use std::io;
use std::time::{Duration, Instant};

/// A replica on a full disk that has less room than this takes no more.
const LEAST_INTAKE_BYTES: u64 = 1 << 20;
/// A stream that has made an image grow by less has left nothing worth waiting for.
const GROWTH_BYTES: u64 = 32 << 20;
/// The next round and a takeover wait for a trim, so it gets only a part of the time that its round took, within bounds.
/// What is left follows the later rounds.
const TRIM_TIME_DIVISOR: u32 = 4;
const LEAST_TRIM_TIME: Duration = Duration::from_secs(3);
const MOST_TRIM_TIME: Duration = Duration::from_secs(20);
const CLEANER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A stream that a replica has begun to receive in the present round.
#[derive(Clone, Copy)]
pub struct Reception {
    pub is_full: bool,
    /// What the image occupied before.
    pub allocated_bytes: u64,
}

/// Fails unless the first blocks of a new replica stay above the disk's floor.
pub fn require_first_blocks(replica: &Volume, target: &Target) -> io::Result<()> {
    Space::measure(replica.root())?.require_copy(room::initial(target.size(), 0).reserved_bytes)
}

/// Keeps one stream above the disk's floor.
pub struct Allowance<'a> {
    replica: Volume,
    top: &'a Top,
    target: &'a Target,
    intake: Intake,
}

impl<'a> Allowance<'a> {
    pub fn new(replica: Volume, top: &'a Top, target: &'a Target) -> io::Result<Self> {
        let intake = admit(&replica, top, target)?;
        Ok(Self { replica, top, target, intake })
    }

    /// Counts bytes that were stored, and fails unless more fit.
    pub fn spend(&mut self, bytes: usize) -> io::Result<()> {
        match self.intake.bytes.checked_sub(bytes as u64) {
            Some(left_bytes) => self.intake.bytes = left_bytes,
            None => self.intake = admit(&self.replica, self.top, self.target)?,
        }
        Ok(())
    }

    /// Whether the disk keeps the replica from growing.
    pub fn is_short(&self) -> bool {
        self.intake.lacking_bytes > 0
    }
}

fn admit(replica: &Volume, top: &Top, target: &Target) -> io::Result<Intake> {
    let mut intake = room::admit(replica, &top.image, target.size())?;
    if intake.bytes < LEAST_INTAKE_BYTES {
        // The snapshots of earlier rounds may still have the room.
        wait_for_cleaner(top, Instant::now() + LEAST_TRIM_TIME)?;
        intake = room::admit(replica, &top.image, target.size())?;
    }
    if intake.bytes < LEAST_INTAKE_BYTES {
        Space::measure(replica.root())?.require_copy(intake.lacking_bytes)?;
    }
    Ok(intake)
}

/// Btrfs frees deleted subvolumes in the background, and then the chunks that have become empty.
fn wait_for_cleaner(top: &Top, deadline: Instant) -> io::Result<()> {
    // This commits, and wakes the cleaner.
    let wake = || btrfs(&["filesystem", "sync"], &[&top.path]).map(|_| std::thread::sleep(CLEANER_POLL_INTERVAL));
    wake()?;
    while Instant::now() < deadline && !btrfs(&["subvolume", "list", "-d"], &[&top.path])?.is_empty() {
        wake()?;
    }
    // One commit frees the extents, and the next their chunks.
    wake().and_then(|()| wake())
}

impl Replicas {
    /// Returns the blocks that a round's replicas no longer need: those of an abandoned stream, and of replaced data.
    pub(super) fn trim(&self, targets: &[Target], has_failed: bool, round_time: Duration) {
        let deadline = Instant::now() + (round_time / TRIM_TIME_DIVISOR).clamp(LEAST_TRIM_TIME, MOST_TRIM_TIME);
        for target in targets {
            if let Err(error) = self.trim_replica(target, has_failed, deadline) {
                tracing::warn!(directory = target.directory, %error, "a replica keeps blocks that it does not need");
            }
        }
    }

    fn trim_replica(&self, target: &Target, has_failed: bool, deadline: Instant) -> io::Result<()> {
        let replica = self.replica(&target.directory);
        let (reception, is_mounted) =
            self.session(&target.directory, |session| (session.reception.take(), session.mount.is_some()));
        let Some(image) = replica.btrfs_image().filter(|_| is_mounted) else { return Ok(()) };
        let has_leftovers = reception.is_some_and(|reception| {
            (has_failed || reception.is_full) && image.allocated_bytes() > reception.allocated_bytes + GROWTH_BYTES
        });
        let next_length = || room::cut_length(&replica, &image, target.size(), has_leftovers);
        if !has_leftovers && next_length()?.is_none() {
            return Ok(());
        }
        in_namespace(self.root(), |namespace| {
            if has_leftovers {
                let top = namespace.mount(&replica)?;
                remove_all_but(&top, self.synced(&target.directory).map(|synced| synced.snapshot))?;
                wait_for_cleaner(&top, deadline)?;
            }
            // Discards would leave holes, and an image's reservation is always at its start.
            let _lock = lock(replica.directory())?;
            while let Some(length_bytes) = next_length()? {
                image.resize_btrfs(length_bytes)?;
                if Instant::now() >= deadline {
                    break;
                }
            }
            Ok(())
        })
    }
}
