//! How old the writes are that a standby lacks. Pure.

use jiff::Timestamp;
use kubus_api::standby::LAG_LIMIT;
use kubus_failover::Progress;
use kubus_volumes::standby::Unsent;
use std::time::Duration;

/// A standby often learns of its role just after the first offer, so the first failures are not reported.
const QUIET_FAILURES: u32 = 2;
/// Unsent writes are reported from this age on. Younger ones are usual, and each report is a write to the API.
const USUAL_LAG: Duration = Duration::from_secs(15);

/// A time on both clocks. Ages come from the monotonic one, and users see the other.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    pub monotonic: Duration,
    pub wall: Timestamp,
}

#[derive(Debug, Default)]
pub struct Lag {
    /// When the standby last had everything, and how old that was when this agent learned it. `None` before a check.
    synced: Option<(Moment, Duration)>,
    is_idle: bool,
    lacks_everything: bool,
    pub failures: u32,
    error: String,
}

impl Lag {
    /// A round that began at that moment has compared the volume with its snapshots.
    pub fn checked(&mut self, unsent: Unsent, began: Moment) {
        self.is_idle = unsent == Unsent::Nothing;
        self.lacks_everything = unsent == Unsent::Everything;
        let earlier = match unsent {
            Unsent::Since(time) => Timestamp::try_from(time).unwrap_or_default().min(began.wall),
            Unsent::Nothing | Unsent::Everything => began.wall,
        };
        if self.is_idle || self.synced.is_none() {
            self.synced = Some((Moment { wall: earlier, ..began }, began.wall.duration_since(earlier).unsigned_abs()));
        }
    }

    pub fn succeeded(&mut self, began: Moment) {
        *self = Self { synced: Some((began, Duration::ZERO)), is_idle: self.is_idle, ..Self::default() };
    }

    pub fn failed(&mut self, error: String, began: Moment) {
        if self.synced.is_none() {
            self.checked(Unsent::Everything, began);
        }
        self.failures += 1;
        self.error = error;
    }

    fn age(&self, now: Duration) -> Option<Duration> {
        self.synced.map(|(moment, age)| age + now.saturating_sub(moment.monotonic))
    }

    /// Zero for a volume that had nothing to send when it was last checked.
    pub fn unsent(&self, now: Duration) -> Option<Duration> {
        self.age(now).map(|age| if self.is_idle && age < LAG_LIMIT { Duration::ZERO } else { age })
    }

    pub fn progress(&self, now: Duration) -> Option<Progress> {
        let (synced, _) = self.synced?;
        let age = self.age(now)?;
        let since = Timestamp::from_second(synced.wall.as_second()).ok();
        if !self.lacks_everything && age < LAG_LIMIT {
            let is_late = !self.is_idle && (self.failures > 0 || age >= USUAL_LAG);
            return Some(Progress { unsent_since: if is_late { since } else { None }, ..Progress::default() });
        }
        let error = if self.failures > QUIET_FAILURES { self.error.clone() } else { String::new() };
        Some(Progress { behind_since: since, unsent_since: since, error })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Moment {
        Moment { monotonic: Duration::from_secs(second), wall: Timestamp::constant(1_000 + second.cast_signed(), 0) }
    }

    fn behind_since(lag: &Lag, second: u64) -> Option<Timestamp> {
        lag.progress(at(second).monotonic).expect("checked").behind_since
    }

    #[test]
    fn the_first_write_after_a_long_pause_is_as_old_as_the_last_check() {
        let mut lag = Lag::default();
        lag.checked(Unsent::Nothing, at(500));
        assert_eq!(lag.unsent(at(504).monotonic), Some(Duration::ZERO));
        lag.checked(Unsent::Since(at(0).wall.into()), at(505));
        assert_eq!(lag.unsent(at(506).monotonic), Some(Duration::from_secs(6)));
        assert_eq!([behind_since(&lag, 559), behind_since(&lag, 560)], [None, Some(at(500).wall)]);
    }

    #[test]
    fn failed_round_is_reported_at_once_only_if_it_had_writes() {
        let mut lag = Lag::default();
        let unsent_since = |lag: &Lag, second| lag.progress(at(second).monotonic).expect("checked").unsent_since;
        lag.checked(Unsent::Nothing, at(500));
        lag.failed("down".to_owned(), at(500));
        assert_eq!(unsent_since(&lag, 504), None);
        lag.checked(Unsent::Since(at(0).wall.into()), at(505));
        assert_eq!((unsent_since(&lag, 505), behind_since(&lag, 505)), (Some(at(500).wall), None));
    }

    #[test]
    fn a_new_agent_counts_from_the_snapshot_even_if_that_is_older_than_the_boot() {
        let mut lag = Lag::default();
        let snapshot = Timestamp::constant(100, 0);
        lag.checked(Unsent::Since(snapshot.into()), at(5));
        assert_eq!(behind_since(&lag, 5), Some(snapshot));
        lag.succeeded(at(5));
        assert_eq!(behind_since(&lag, 6), None);
    }

    #[test]
    fn a_standby_without_a_common_snapshot_is_behind_at_once() {
        let mut lag = Lag::default();
        lag.checked(Unsent::Everything, at(5));
        assert_eq!(behind_since(&lag, 5), Some(at(5).wall));
    }
}
