//! What a control plane does about the Lease of the API's address. No I/O.
//!
//! Each renewal costs a sync on every member, so the holder renews rarely, and reads the Lease in between. A standby that
//! cannot reach the address asks for a renewal, and takes over if none follows. Neither sign is enough alone: one broken
//! link may be the standby's, and when writes are slow, the holder's address still works.

use super::complaints::Verdict;
use std::time::Duration;

/// How long the holder has for a requested renewal. Short, because clients are cut off until it ends.
pub const DURATION: Duration = Duration::from_millis(800);
/// After this long without the requested renewal, one failed probe is enough. A starved holder passes some.
const OVERDUE: Duration = Duration::from_secs(2);
/// The interval of renewals that no standby has asked for.
pub const QUIET_RENEWAL: Duration = Duration::from_secs(2);
/// How long a holder that reaches the other hosts keeps the address without a confirmation.
pub const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// After this long without a renewal, the Lease is taken even if something has the address.
const TAKEOVER_LIMIT: Duration = QUIET_RENEWAL.saturating_add(HOLD_LIMIT).saturating_add(DURATION);
/// The same for a standby that is starved of CPU time. It would serve no better than a holder that is late.
const STARVED_TAKEOVER_LIMIT: Duration = Duration::from_secs(30);
/// How long a host's kernel may take to accept a connection, which it does however busy its processes are.
pub const ACCEPT_TIMEOUT: Duration = Duration::from_millis(400);

pub struct Observed<'a> {
    pub holder: &'a str,
    /// The age of the last renewal.
    pub unchanged: Duration,
    /// The age of a request for the next one.
    pub requested: Option<Duration>,
    /// Whether this supervisor has written the Lease as its holder, and no standby complains.
    pub is_settled: bool,
    pub verdict: Verdict,
    /// Whether this supervisor is starved of CPU time.
    pub is_starved: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    Write,
    /// The read counts as a renewal: a takeover needs a later request, and then [`DURATION`].
    Keep,
    RequestRenewal,
    /// Write after this time, unless the address accepts connections.
    TakeOver {
        after: Duration,
    },
    Wait,
}

/// Whether `holder` is this host, or its earlier supervisor. A Lease that release 0.3.0 stored has a random suffix.
pub fn is_own(holder: &str, identity: &str) -> bool {
    holder.split('_').next() == Some(identity)
}

pub fn decide(identity: &str, lease: &Observed<'_>) -> Action {
    if is_own(lease.holder, identity) {
        let is_quiet = lease.is_settled && lease.requested.is_none() && lease.unchanged < QUIET_RENEWAL;
        return if is_quiet { Action::Keep } else { Action::Write };
    }
    let takeover_limit = if lease.is_starved { STARVED_TAKEOVER_LIMIT } else { TAKEOVER_LIMIT };
    if lease.holder.is_empty() || lease.unchanged >= takeover_limit {
        return Action::Write;
    }
    if !lease.verdict.is_in_doubt() {
        return Action::Wait;
    }
    match lease.requested {
        None if lease.unchanged >= ACCEPT_TIMEOUT => Action::RequestRenewal,
        Some(age) if age >= OVERDUE && !lease.is_starved => Action::Write,
        // Early, so that the probe does not delay the takeover.
        Some(age) if age + ACCEPT_TIMEOUT >= DURATION => Action::TakeOver { after: DURATION.saturating_sub(age) },
        _ => Action::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn action(holder: &str, unchanged_ms: u64, requested_ms: Option<u64>, verdict: Verdict) -> Action {
        let unchanged = Duration::from_millis(unchanged_ms);
        let requested = requested_ms.map(Duration::from_millis);
        let is_settled = holder == "10.0.0.1";
        decide("10.0.0.1", &Observed { holder, unchanged, requested, is_settled, verdict, is_starved: false })
    }

    #[test]
    fn starved_standby_waits_longer_for_a_holder_that_responds() {
        let action = |unchanged, is_starved| {
            let verdict = Verdict::Reachable;
            let lease =
                Observed { holder: "10.0.0.2", unchanged, requested: None, is_settled: false, verdict, is_starved };
            decide("10.0.0.1", &lease)
        };
        assert_eq!(action(TAKEOVER_LIMIT, false), Action::Write);
        assert_eq!(action(TAKEOVER_LIMIT, true), Action::Wait);
        assert_eq!(action(STARVED_TAKEOVER_LIMIT, true), Action::Write);
    }

    #[test]
    fn starved_standby_leaves_an_overdue_holder_that_accepts_connections() {
        let lease = Observed {
            holder: "10.0.0.2",
            unchanged: HOLD_LIMIT,
            requested: Some(OVERDUE),
            is_settled: false,
            verdict: Verdict::Doubtful,
            is_starved: true,
        };
        assert_eq!(decide("10.0.0.1", &lease), Action::TakeOver { after: Duration::ZERO });
    }

    #[test]
    fn holder_renews_only_when_due_or_requested() {
        assert_eq!(action("10.0.0.1", 1_900, None, Verdict::Unknown), Action::Keep);
        assert_eq!(action("10.0.0.1", 2_000, None, Verdict::Unknown), Action::Write);
        assert_eq!(action("10.0.0.1", 0, Some(0), Verdict::Unknown), Action::Write);
        assert_eq!(action("10.0.0.1_8f3a", 0, None, Verdict::Unknown), Action::Write);
        assert_eq!(action("", 0, None, Verdict::Unknown), Action::Write);
    }

    #[test]
    fn takeover_needs_a_failed_probe_and_an_unanswered_request() {
        for (unchanged_ms, requested_ms, verdict, expected) in [
            (200, None, Verdict::Doubtful, Action::Wait),
            (9_000, None, Verdict::Unreachable, Action::RequestRenewal),
            (9_000, Some(200), Verdict::Doubtful, Action::Wait),
            (900, Some(500), Verdict::Doubtful, Action::TakeOver { after: Duration::from_millis(300) }),
            (3_000, Some(1_900), Verdict::Doubtful, Action::TakeOver { after: Duration::ZERO }),
            (3_000, Some(2_000), Verdict::Doubtful, Action::Write),
            (9_000, Some(5_000), Verdict::Reachable, Action::Wait),
            (12_000, None, Verdict::Unknown, Action::Wait),
            (13_000, None, Verdict::Reachable, Action::Write),
        ] {
            assert_eq!(action("10.0.0.11", unchanged_ms, requested_ms, verdict), expected, "{unchanged_ms} ms");
        }
    }
}
