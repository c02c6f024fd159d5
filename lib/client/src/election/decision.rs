//! Decides when a candidate may acquire the Lease. No I/O. It uses the local monotonic clock and ignores the Lease's
//! timestamps, because hosts' clocks may disagree.

use std::time::Duration;

/// The Lease as last read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Record {
    /// The holder identity; empty if released.
    pub(super) holder: String,
    /// `spec.leaseTransitions`.
    pub(super) transitions: i32,
    /// The resourceVersion, which changes with every renewal.
    pub(super) version: String,
}

/// The last observed record and when it changed.
#[derive(Clone, Debug, Default)]
pub(super) struct Observed {
    record: Option<Record>,
    changed_at: Duration,
}

/// What a candidate should do now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// There is no Lease: create it.
    Create,
    /// It is released or expired: acquire it.
    Take,
    /// It is ours: renew it.
    Renew,
    /// Another replica holds it for at least this long.
    Wait(Duration),
}

impl Observed {
    /// Records a read at `now`. Only a changed record restarts the expiry timer.
    pub(super) fn observe(&mut self, record: Option<Record>, now: Duration) {
        if record != self.record {
            self.record = record;
            self.changed_at = now;
        }
    }

    pub(super) fn record(&self) -> Option<&Record> {
        self.record.as_ref()
    }

    /// What `me` should do at `now` about a lease of duration `lease`.
    pub(super) fn decide(&self, me: &str, lease: Duration, now: Duration) -> Action {
        let Some(record) = &self.record else { return Action::Create };
        if record.holder == me {
            return Action::Renew;
        }
        let left = (self.changed_at + lease).saturating_sub(now);
        if record.holder.is_empty() || left.is_zero() { Action::Take } else { Action::Wait(left) }
    }
}

/// How long after its lease has ended a throttled holder leaves it to the standbys. They read it more often than that.
const HEAD_START: Duration = Duration::from_secs(2);

/// Keeps a holder that is throttled from locking out standbys that are not. It does not lengthen its lease, and lets them go
/// first once it has lost the lead. If none takes over, all are starved, and it leads with as long a lease as it needs.
#[derive(Default)]
pub(super) struct Deference {
    is_throttled: bool,
    /// Whether it has acquired the Lease in spite of its current starvation.
    is_last_resort: bool,
}

impl Deference {
    pub(super) fn observe(&mut self, is_starved: bool, is_throttled: bool) {
        self.is_throttled = is_throttled;
        self.is_last_resort &= is_starved;
    }

    pub(super) fn record_acquisition(&mut self) {
        self.is_last_resort = self.is_throttled;
    }

    fn applies(&self) -> bool {
        self.is_throttled && !self.is_last_resort
    }

    /// The duration of a renewal, if the holder would like `wanted` and the Lease states `stated`.
    pub(super) fn lease(&self, wanted: Duration, stated: Duration) -> Duration {
        if self.applies() { wanted.min(stated) } else { wanted }
    }

    /// What a replica does at `now` that has lost the lead, but finds that the Lease still names it.
    pub(super) fn after_lapse(&self, observed: &Observed, stated: Duration, now: Duration) -> Action {
        let left = (observed.changed_at + stated + HEAD_START).saturating_sub(now);
        if self.applies() && !left.is_zero() { Action::Wait(left) } else { Action::Renew }
    }
}

/// The maximum duration that a lease grows to in a slow cluster.
pub(super) const MAX_LEASE: Duration = Duration::from_secs(30);

/// The duration of the next lease after a renewal that `took` so long. Two renewals must fit into a lease. It shrinks by less than
/// the margin of [`valid_until`], so a shorter lease whose response is lost cannot end before the one that the holder relies on.
pub(super) fn next_lease(shortest: Duration, current: Duration, took: Duration) -> Duration {
    (took * 4).max(current * 9 / 10).clamp(shortest, MAX_LEASE)
}

/// How long the holder may act after a renewal sent at `sent`. The last fifth of the lease is a margin for clock drift.
pub(super) fn valid_until(sent: Duration, lease: Duration) -> Duration {
    sent + lease * 4 / 5
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_secs(4);

    fn at(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn record(holder: &str, version: u32) -> Option<Record> {
        Some(Record { holder: holder.into(), transitions: 0, version: version.to_string() })
    }

    #[test]
    fn a_lease_grows_with_latency_and_shrinks_slowly() {
        let s = Duration::from_secs;
        for (current, took, expected) in [(4, 0, 4), (4, 3, 12), (10, 0, 9), (4, 60, 30)] {
            let next = next_lease(s(4), s(current), s(took));
            assert_eq!(next, s(expected));
            assert!(next > valid_until(Duration::ZERO, s(current)));
        }
    }

    #[test]
    fn a_lease_is_taken_only_when_it_is_free() {
        for (what, seen, now, expected) in [
            ("there is none", vec![(0, None)], 0, Action::Create),
            ("it is ours", vec![(0, record("me", 1))], 90_000, Action::Renew),
            ("given up", vec![(0, record("", 1))], 0, Action::Take),
            ("seen first just now", vec![(1_000, record("you", 1))], 1_000, Action::Wait(LEASE)),
            ("not renewed", vec![(0, record("you", 1)), (3_000, record("you", 1))], 3_000, Action::Wait(at(1_000))),
            ("renewed", vec![(0, record("you", 1)), (3_000, record("you", 2))], 5_000, Action::Wait(at(2_000))),
            ("silent for long enough", vec![(0, record("you", 1)), (3_999, record("you", 1))], 4_000, Action::Take),
        ] {
            let mut observed = Observed::default();
            for (ms, record) in seen {
                observed.observe(record, at(ms));
            }
            assert_eq!(observed.decide("me", LEASE, at(now)), expected, "{what}");
        }
    }

    #[test]
    fn a_throttled_holder_keeps_its_lease_short_until_no_standby_has_taken_over() {
        let wanted = Duration::from_secs(20);
        let mut observed = Observed::default();
        observed.observe(record("me", 1), at(1_000));
        let plan = |deference: &Deference, now_ms| {
            (deference.lease(wanted, LEASE), deference.after_lapse(&observed, LEASE, at(now_ms)))
        };
        let mut deference = Deference::default();
        deference.record_acquisition();
        deference.observe(false, false);
        assert_eq!(plan(&deference, 5_000), (wanted, Action::Renew), "only writes are slow");
        deference.observe(true, false);
        assert_eq!(plan(&deference, 5_000), (wanted, Action::Renew), "it is busy");
        deference.observe(true, true);
        assert_eq!(plan(&deference, 5_000), (LEASE, Action::Wait(HEAD_START)), "it is throttled");
        assert_eq!(plan(&deference, 7_000).1, Action::Renew, "no standby has taken over");
        deference.record_acquisition();
        deference.observe(true, true);
        assert_eq!(plan(&deference, 5_000), (wanted, Action::Renew), "all are starved");
        deference.observe(false, false);
        deference.record_acquisition();
        deference.observe(true, true);
        assert_eq!(plan(&deference, 5_000), (LEASE, Action::Wait(HEAD_START)), "it is throttled again");
    }

    #[test]
    fn a_leader_stops_before_another_can_begin() {
        // The other sees the renewal no earlier than it was sent, and waits for the whole duration.
        let sent = at(10_000);
        let mut other = Observed::default();
        other.observe(record("me", 7), sent);
        let end = valid_until(sent, LEASE);
        assert!(matches!(other.decide("you", LEASE, end), Action::Wait(left) if left > at(500)));
    }
}
