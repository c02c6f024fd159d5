//! Decides when the files of a Btrfs volume are counted, and what its pods are doing. No I/O.

use super::plan::{self, Activity, Facts};
use super::usage::Usage;
use kubus_proto::sized_volumes::Size;
use std::time::{Duration, Instant};

/// A volume is idle once its counters have stood still for this long.
const IDLE_AFTER: Duration = Duration::from_secs(10);
/// Pods are appending if the files grow by this between two counts, and by less than [`OVERWRITTEN_BYTES`] otherwise.
const APPENDED_BYTES: u64 = 16 << 20;
const OVERWRITTEN_BYTES: u64 = 4 << 20;
/// How long that is assumed afterwards. A writer that has filled the file system stands still while Btrfs flushes.
const APPENDING_FOR: Duration = Duration::from_secs(5);
/// The time between two counts, as a multiple of the time that one takes.
const COUNT_PAUSE_FACTOR: u32 = 20;
/// The time between two counts of a volume that may be full.
const FULL_COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// What is known about a volume since it was mounted.
#[derive(Debug, Default)]
pub struct Tracker {
    usage: Usage,
    changed_at: Option<Instant>,
    appended_at: Option<Instant>,
    count: Option<Count>,
}

#[derive(Clone, Copy, Debug)]
struct Count {
    ended_at: Instant,
    duration: Duration,
    live_bytes: u64,
    /// What overwritten data and snapshots occupied.
    overhead_bytes: u64,
    /// What was written since. The files cannot have grown by more.
    written_bytes: u64,
    is_outdated: bool,
}

impl Tracker {
    pub fn observe(&mut self, usage: Usage, now: Instant) {
        let has_changed =
            usage.data_bytes != self.usage.data_bytes || usage.metadata_bytes != self.usage.metadata_bytes;
        if has_changed {
            self.changed_at = Some(now);
        }
        if let Some(count) = &mut self.count {
            count.written_bytes += usage.used_bytes().saturating_sub(self.usage.used_bytes());
            count.is_outdated |= has_changed;
        }
        self.usage = usage;
    }

    /// Records a count of the files that has ended just before the last observation.
    pub fn record_count(&mut self, live_bytes: u64, duration: Duration, now: Instant) {
        let overhead_bytes = self.usage.data_bytes.saturating_sub(live_bytes);
        let (earlier_live, earlier_overhead) =
            self.count.map_or((0, 0), |count| (count.live_bytes, count.overhead_bytes));
        let appended_bytes = live_bytes.saturating_sub(earlier_live);
        // The files grow while they are counted, which looks like a little overhead.
        if overhead_bytes >= earlier_overhead + OVERWRITTEN_BYTES.max(appended_bytes / 2) || live_bytes < earlier_live {
            self.appended_at = None;
        } else if appended_bytes >= APPENDED_BYTES {
            self.appended_at = Some(now);
        }
        self.count =
            Some(Count { ended_at: now, duration, live_bytes, overhead_bytes, written_bytes: 0, is_outdated: false });
    }

    pub fn facts(&self, size: Size, spare_bytes: u64, now: Instant) -> Facts {
        let is_within = |time: Option<Instant>, period| time.is_some_and(|time| now - time < period);
        let activity = if is_within(self.appended_at, APPENDING_FOR) {
            Activity::Appending
        } else if is_within(self.changed_at, IDLE_AFTER) {
            Activity::Changing
        } else {
            Activity::Idle
        };
        let live_bytes = self.count.map_or(self.usage.data_bytes.min(size.bytes), |count| count.live_bytes);
        Facts { size, usage: self.usage, live_bytes, spare_bytes, activity }
    }

    /// The files are counted before the file system grows, and while they may exceed the size.
    pub fn is_count_due(&self, facts: &Facts, now: Instant) -> bool {
        let Some(count) = self.count else { return true };
        let age = now - count.ended_at;
        if !count.is_outdated || age < count.duration * COUNT_PAUSE_FACTOR {
            return false;
        }
        let would_grow =
            plan::next(&Facts { activity: Activity::Changing, ..*facts }).length_bytes > facts.usage.length_bytes;
        let most_live_bytes = (count.live_bytes + count.written_bytes).min(facts.usage.used_bytes());
        would_grow || (most_live_bytes > facts.size.bytes && age >= FULL_COUNT_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A claim of 1,000 MiB, whose tracker gets one observation a second.
    struct Claim {
        tracker: Tracker,
        now: Instant,
        length: u64,
    }

    impl Claim {
        fn new() -> Self {
            Self { tracker: Tracker::default(), now: Instant::now(), length: 1_000 }
        }

        /// Returns whether the files were counted, and the new length.
        fn check(&mut self, data: u64, live: u64) -> (bool, u64) {
            self.now += Duration::from_secs(1);
            let data_bytes = data << 20;
            let usage =
                Usage { length_bytes: self.length << 20, data_bytes, chunk_bytes: data_bytes, ..Usage::default() };
            self.tracker.observe(usage, self.now);
            let facts = |claim: &Self| claim.tracker.facts(Size::converted(1_000 << 20), 1 << 40, claim.now);
            let is_counted = self.tracker.is_count_due(&facts(self), self.now);
            if is_counted {
                self.tracker.record_count(live << 20, Duration::from_millis(1), self.now);
            }
            self.length = plan::next(&facts(self)).length_bytes >> 20;
            (is_counted, self.length)
        }
    }

    #[test]
    fn fast_writer_gets_only_the_size_and_a_margin_once_it_rests() {
        let mut claim = Claim::new();
        let lengths = [300, 600, 900, 900, 900, 900, 900, 900].map(|bytes| claim.check(bytes, bytes).1);
        assert_eq!(lengths, [1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 1_800]);
        assert_eq!(claim.check(900, 900), (false, 1_800), "an idle claim is not counted");
    }

    #[test]
    fn first_overwrite_gets_the_margin_at_once() {
        let mut claim = Claim::new();
        assert_eq!([claim.check(900, 900).1, claim.check(910, 900).1], [1_000, 1_820]);
    }

    #[test]
    fn slow_writer_is_stopped_at_the_size_until_it_deletes() {
        let mut claim = Claim::new();
        let shortest_at_the_end = (950..1_004).map(|bytes| claim.check(bytes, bytes).1).last();
        assert!(shortest_at_the_end < Some(1_030), "{shortest_at_the_end:?}");
        assert_eq!(claim.check(600, 600).1, 1_200);
    }
}
