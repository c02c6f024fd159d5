//! Translates between the store's time and dates.
//!
//! The store's time advances only as the leader's monotonic clock does (`raft/clock.rs`), so no wall clock can make
//! anything expire. The two start out equal. They part when the wall clock jumps or the cluster is down, and the leader
//! then records their new offset in a Lease. That is an ordinary object, so every release replicates it alike, and
//! snapshots and backups contain it.

use crate::state::{Action, Draft, Key, Object, Op, Require, State};
use kubus_proto::kinds::lease;
use kubus_proto::server_status::ClockJump;
use serde::{Deserialize, Serialize};
use serde_json::json;

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kubus-clock";
/// The annotation that holds the [`Timeline`] as JSON.
const ANNOTATION: &str = "kubus.io/timeline";
/// Maximum number of periods. Older ones take the offset of the oldest that is kept.
const PERIODS_LIMIT: usize = 256;
/// A jump is a correction if it misses an earlier offset by less than this fraction of its size.
const CORRECTION_FRACTION: u64 = 8;
/// A gap between two leaders that is shorter than this is not reported, in milliseconds.
const USUAL_DOWNTIME_MS: i64 = 60 * 60 * 1_000;
/// How long a jump is reported, in milliseconds of the store's time.
const REPORTED_MS: i64 = 24 * 60 * 60 * 1_000;

/// A span of the store's time in which the wall clock did not jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Period {
    from_ms: i64,
    /// The wall clock minus the store's time.
    offset_ms: i64,
    /// The leader when it began.
    member: u64,
}

impl Period {
    fn date(&self, at_ms: i64) -> i64 {
        at_ms.saturating_add(self.offset_ms)
    }
}

/// The offsets between the store's time and the leaders' wall clocks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// Oldest first. The first starts at `i64::MIN`.
    periods: Vec<Period>,
    /// The last jump that is worth reporting, and the store's time then.
    jump: Option<(i64, ClockJump)>,
}

impl Default for Timeline {
    fn default() -> Self {
        Self { periods: vec![Period { from_ms: i64::MIN, offset_ms: 0, member: 0 }], jump: None }
    }
}

impl Timeline {
    /// The key of the Lease.
    pub fn key() -> Key {
        Key::new(lease::ROW.resource_key(), NAMESPACE, NAME)
    }

    /// The timeline of `state`.
    pub fn of(state: &State) -> Self {
        Self::read(state.get(&Self::key()).map(|lease| &**lease))
    }

    /// Reads the Lease. If it was deleted or damaged, the leader's next write replaces it.
    pub fn read(lease: Option<&Object>) -> Self {
        let read = || serde_json::from_str(lease?.decode().ok()?["metadata"]["annotations"][ANNOTATION].as_str()?).ok();
        read().unwrap_or_default()
    }

    /// The current difference between the wall clock and the store's time.
    pub fn offset_ms(&self) -> i64 {
        self.periods.last().map_or(0, |period| period.offset_ms)
    }

    /// The date of the store's time `at_ms`. Dates never decrease: none is after the start of a later period.
    pub fn date(&self, at_ms: i64) -> i64 {
        let own = self.periods.partition_point(|period| period.from_ms <= at_ms).saturating_sub(1);
        let dates = self.periods[own..].iter().map(|period| period.date(at_ms.max(period.from_ms)));
        dates.min().unwrap_or(at_ms)
    }

    /// The last time of the store whose date is not after `date_ms`.
    pub fn time_at(&self, date_ms: i64) -> i64 {
        let mut end_ms = i64::MAX;
        for period in self.periods.iter().rev() {
            if period.date(period.from_ms) <= date_ms {
                return date_ms.saturating_sub(period.offset_ms).min(end_ms);
            }
            end_ms = period.from_ms.saturating_sub(1);
        }
        end_ms
    }

    /// The last jump, if it is recent at the store's time `now_ms`.
    pub fn recent_jump(&self, now_ms: i64) -> Option<ClockJump> {
        self.jump.clone().filter(|(at_ms, _)| now_ms.saturating_sub(*at_ms) < REPORTED_MS).map(|(_, jump)| jump)
    }

    /// Starts a period in which the clock of `member` reads `date_ms` at the store's time `now_ms`.
    ///
    /// A clock that returns to an earlier offset was wrong in between, so those periods are dropped, and their changes
    /// get the dates that the earlier clock would have given them.
    pub(crate) fn jump(&mut self, member: u64, now_ms: i64, date_ms: i64, is_at_takeover: bool) -> ClockJump {
        let (offset_ms, mut jump) = (date_ms.saturating_sub(now_ms), ClockJump::default());
        jump.by_ms = offset_ms.saturating_sub(self.offset_ms());
        (jump.member, jump.to_ms, jump.is_at_takeover) = (member, date_ms, is_at_takeover);
        let misses = self.periods.iter().map(|period| period.offset_ms.abs_diff(offset_ms)).enumerate();
        if let Some((nearest, miss)) = misses.rev().min_by_key(|(_, miss)| *miss)
            && miss < jump.by_ms.unsigned_abs() / CORRECTION_FRACTION
        {
            (jump.member, jump.is_correction) = (self.periods.last().map_or(member, |wrong| wrong.member), true);
            self.periods.truncate(nearest + 1);
        }
        if self.periods.len() >= PERIODS_LIMIT {
            self.periods.remove(0);
            self.periods[0].from_ms = i64::MIN;
        }
        self.periods.push(Period { from_ms: now_ms, offset_ms, member });
        if jump.is_correction || !is_at_takeover || !(0..USUAL_DOWNTIME_MS).contains(&jump.by_ms) {
            self.jump = Some((now_ms, jump.clone()));
        }
        jump
    }

    /// The operation that stores this timeline in place of the Lease `current`, or in a new one.
    pub(crate) fn write(&self, current: Option<&Object>, new_uid: uuid::Uuid, date_ms: i64) -> Option<Op> {
        let created = format!("{:.0}", jiff::Timestamp::from_millisecond(date_ms).unwrap_or_default());
        let new = || json!({"namespace": NAMESPACE, "name": NAME, "uid": new_uid, "creationTimestamp": created});
        let mut metadata =
            current.and_then(|lease| lease.decode().ok()).map_or_else(new, |old| old["metadata"].clone());
        metadata["annotations"] = json!({ANNOTATION: serde_json::to_string(self).ok()?});
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": {}});
        let require = current.map_or_else(Require::absent, |lease| Require::revision(lease.revision));
        Some(Op { key: Self::key(), require, action: Action::Put(Draft::encode(&lease::ROW, &lease).ok()?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const DAY: i64 = 86_400_000;

    /// A period starts at each multiple of 1,000.
    fn with_offsets(offsets: &[i64]) -> Timeline {
        let mut timeline = Timeline::default();
        for (at_ms, offset_ms) in (1_000..).step_by(1_000).zip(offsets) {
            timeline.jump(1, at_ms, at_ms + offset_ms, true);
        }
        timeline
    }

    #[test]
    fn a_corrected_clock_redates_its_changes_and_downtime_does_not() {
        for (offsets, dates) in [
            (&[300 * DAY, 50][..], [500, 1_500, 2_550]),
            (&[-300 * DAY, 50], [500, 1_500, 2_550]),
            (&[30 * DAY, 40 * DAY], [500, 30 * DAY + 1_500, 40 * DAY + 2_500]),
            (&[30 * DAY, -300 * DAY, 30 * DAY], [500, 30 * DAY + 1_500, 30 * DAY + 2_500]),
            (&[-800], [200, 700, 1_700]),
        ] {
            assert_eq!([500, 1_500, 2_500].map(|at_ms| with_offsets(offsets).date(at_ms)), dates, "{offsets:?}");
        }
    }

    #[test]
    fn jumps_are_reported_for_a_day_and_short_downtime_is_not() {
        assert_eq!(with_offsets(&[600_000]).recent_jump(1_000), None);
        let mut timeline = with_offsets(&[-DAY]);
        assert_eq!(timeline.recent_jump(1_000).map(|jump| (jump.by_ms, jump.is_correction)), Some((-DAY, false)));
        timeline.jump(2, 2_000, 2_000, true);
        assert_eq!(timeline.recent_jump(2_000).map(|jump| (jump.member, jump.is_correction)), Some((1, true)));
        assert_eq!(timeline.recent_jump(2_000 + DAY), None);
    }

    #[test]
    fn periods_are_limited() {
        let timeline = with_offsets(&Vec::from_iter((1..1_000).map(|days| days * DAY)));
        assert_eq!((timeline.periods.len(), timeline.date(999_000)), (PERIODS_LIMIT, 999 * DAY + 999_000));
    }

    proptest! {
        #[test]
        fn dates_never_decrease_and_time_at_inverts_them(
            offsets in prop::collection::vec(-5_000_i64..5_000, 0..8),
            date_ms in -9_000_i64..15_000,
        ) {
            let timeline = with_offsets(&offsets);
            prop_assert!((0..9_000).step_by(50).map(|at_ms| timeline.date(at_ms)).is_sorted());
            let at_ms = timeline.time_at(date_ms);
            prop_assert!(timeline.date(at_ms) <= date_ms && timeline.date(at_ms + 1) > date_ms);
        }
    }
}
