//! Keeps the room of one sized volume while the node agent runs.

use super::compact::{Compaction, Schedule, is_snapshot_too_costly, is_urgent, is_worthwhile};
use super::plan::{self, Activity, Facts};
use super::tracker::Tracker;
use super::usage::{Usage, live_bytes};
use crate::image::Image;
use crate::space::Space;
use crate::staging::lock;
use crate::volume::Volume;
use kubus_proto::sized_volumes::{Format, Size};
use std::fs::File;
use std::io;
use std::time::{Duration, Instant};

/// The time between two checks of a volume that changes, and of any other.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the volume's present size, or `None` once its upkeep is to stop.
type SizeSource<'a> = &'a dyn Fn() -> Option<Size>;

/// The upkeep of a sized volume.
#[derive(Debug)]
pub struct Upkeep {
    volume: Volume,
    tracker: Tracker,
    compactions: Schedule,
    adjusted_at: Instant,
    /// When it last gave up the snapshots for its standby.
    standby_checked_at: Option<Instant>,
}

impl Upkeep {
    /// That of `volume`.
    pub fn new(volume: Volume) -> Self {
        Self {
            volume,
            tracker: Tracker::default(),
            compactions: Schedule::default(),
            adjusted_at: Instant::now(),
            standby_checked_at: None,
        }
    }

    /// Does what is due, and returns the time until the next call. Usually this only reads counters.
    pub fn run(&mut self, size: &dyn Fn() -> Option<Size>) -> io::Result<Duration> {
        match self.check(size) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(IDLE_INTERVAL),
            result => result,
        }
    }

    fn check(&mut self, size: SizeSource<'_>) -> io::Result<Duration> {
        let Some((wanted, image)) = size().zip(self.volume.image()) else { return Ok(IDLE_INTERVAL) };
        let Some(facts) = self.observe(&image, wanted)? else {
            self.tracker = Tracker::default();
            if !wanted.is_thin {
                self.volume.refill(wanted.bytes)?;
            }
            return Ok(IDLE_INTERVAL);
        };
        // A volume that cannot be counted still needs its room.
        let counted = if self.tracker.is_count_due(&facts, Instant::now()) { self.count(&image, size) } else { Ok(()) };
        let facts = self.adjust(&image, size)?;
        counted?;
        if facts.is_cramped() {
            self.give_up_snapshots()?;
        }
        if self.compactions.is_due(&facts, Instant::now()) {
            self.compact(&image, size)?;
        }
        Ok(if facts.activity == Activity::Idle { IDLE_INTERVAL } else { BUSY_INTERVAL })
    }

    /// Deletes the snapshots for the standby. This fails while a slow round is still sending one.
    fn give_up_snapshots(&mut self) -> io::Result<()> {
        if self.standby_checked_at.is_none_or(|time| time.elapsed() >= IDLE_INTERVAL) {
            self.standby_checked_at = Some(Instant::now());
            crate::standby::drop_snapshots(&self.volume)?;
        }
        Ok(())
    }

    /// `None` unless it is a mounted Btrfs volume.
    fn observe(&mut self, image: &Image, size: Size) -> io::Result<Option<Facts>> {
        if image.format != Format::Btrfs {
            return Ok(None);
        }
        let Some(usage) = Usage::read(image)? else { return Ok(None) };
        let now = Instant::now();
        self.tracker.observe(usage, now);
        Ok(Some(self.tracker.facts(size, Space::measure(self.volume.root())?.spare_bytes(), now)))
    }

    /// Fails with `Interrupted` if the volume is no longer mounted or wanted.
    fn facts(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<Facts> {
        let size = size().ok_or(io::ErrorKind::Interrupted)?;
        self.observe(image, size)?.ok_or_else(|| io::ErrorKind::Interrupted.into())
    }

    fn adjust(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<Facts> {
        self.adjusted_at = Instant::now();
        let facts = self.facts(image, size)?;
        let layout = plan::next(&facts);
        if layout.length_bytes == facts.usage.length_bytes && layout.reserved_bytes <= facts.usage.allocated_bytes {
            return Ok(facts);
        }
        // An expansion or a restore may have had the lock.
        let _lock = lock(self.volume.directory())?;
        let facts = self.facts(image, size)?;
        super::apply(&self.volume, image, facts.usage, plan::next(&facts)).map(|()| facts)
    }

    /// For the steps of long work, during which the pods keep writing.
    fn adjust_if_due(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<()> {
        if self.adjusted_at.elapsed() < BUSY_INTERVAL { Ok(()) } else { self.adjust(image, size).map(drop) }
    }

    fn count(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<()> {
        let files = self.volume.with_files(|files| File::open(files))?;
        let began = Instant::now();
        self.adjusted_at = began;
        let bytes = live_bytes(&files, || self.adjust_if_due(image, size))?;
        let facts = self.facts(image, size)?;
        self.volume.record_limit(facts.size.bytes);
        self.tracker.record_count(bytes, began.elapsed(), Instant::now());
        Ok(())
    }

    fn compact(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<()> {
        let result = self.try_compact(image, size);
        if let Err(kind @ (io::ErrorKind::ResourceBusy | io::ErrorKind::TimedOut)) =
            result.as_ref().map_err(io::Error::kind)
        {
            self.compactions.postpone(Instant::now());
            if kind == io::ErrorKind::TimedOut && is_snapshot_too_costly(&self.facts(image, size)?) {
                _ = self.give_up_snapshots();
            }
            return Ok(());
        }
        let facts = self.facts(image, size)?;
        self.compactions.finish(&facts, Instant::now());
        result
    }

    fn try_compact(&mut self, image: &Image, size: SizeSource<'_>) -> io::Result<()> {
        let files = self.volume.with_files(|files| File::open(files))?;
        let mut compaction = Compaction::begin(files, self.compactions.rewritten_round.take())?;
        let result = self.run_compaction(&mut compaction, image, size);
        self.compactions.rewritten_round = compaction.rewritten_round;
        result
    }

    fn run_compaction(&mut self, compaction: &mut Compaction, image: &Image, size: SizeSource<'_>) -> io::Result<()> {
        self.count(image, size)?;
        let before = self.facts(image, size)?;
        if !is_worthwhile(&before) {
            return Ok(());
        }
        compaction.run(&self.volume.clone(), &before, || {
            let facts = self.adjust(image, size)?;
            if facts.is_cramped() || is_urgent(&facts) {
                _ = self.give_up_snapshots();
            }
            Ok(facts)
        })?;
        let gained_bytes = before.usage.data_bytes.saturating_sub(self.facts(image, size)?.usage.data_bytes);
        tracing::info!(directory = %self.volume.directory().display(), gained_bytes, "compacted a Btrfs volume");
        Ok(())
    }
}
