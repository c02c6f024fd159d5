//! Decides which claims get a test restore, and what their status says afterwards. Pure.

use jiff::{SignedDuration, Timestamp};
use kubus_api::backups::{ClaimBackupStatus, RestoreTest, RestoreTestResult};

/// Half a day short of a week, so that the seventh daily check finds the claim due.
const INTERVAL: SignedDuration = SignedDuration::from_hours(6 * 24 + 12);

/// Whether the daily check tests the claim. A test downloads all its data.
pub fn is_due(status: &ClaimBackupStatus, now: Timestamp) -> bool {
    status.restore_test.as_ref().is_none_or(|test| match test.result {
        RestoreTestResult::Failed | RestoreTestResult::NotTried => true,
        RestoreTestResult::Passed | RestoreTestResult::TimedOut => now.duration_since(test.time).abs() >= INTERVAL,
    })
}

/// Sorts the least recently proven claim first. One that has used its time in vain goes behind all others.
pub fn rank(status: &ClaimBackupStatus) -> (bool, Option<Timestamp>) {
    let has_timed_out = status.restore_test.as_ref().is_some_and(|test| test.result == RestoreTestResult::TimedOut);
    (has_timed_out, status.last_proven)
}

/// The failed test, unless its repository has since been replaced. `damage_found` is the second of that.
pub fn failure(status: &ClaimBackupStatus, damage_found: Option<i64>) -> Option<&RestoreTest> {
    let test = status.restore_test.as_ref()?;
    (test.result == RestoreTestResult::Failed && Some(test.time.as_second()) > damage_found).then_some(test)
}

/// A test without a verdict does not end the report of a failure.
pub fn record(status: &mut ClaimBackupStatus, test: &RestoreTest, damage_found: Option<i64>) {
    match test.result {
        RestoreTestResult::Passed => status.last_proven = Some(test.time),
        RestoreTestResult::Failed => {}
        RestoreTestResult::NotTried | RestoreTestResult::TimedOut => {
            if failure(status, damage_found).is_some() {
                return;
            }
        }
    }
    status.restore_test = Some(test.clone());
}

#[cfg(test)]
mod tests {
    use super::*;
    use RestoreTestResult::{Failed, NotTried, Passed, TimedOut};

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(number * 24 * 60 * 60).expect("a time")
    }

    fn after(tests: &[(i64, RestoreTestResult)], damage_found: Option<i64>) -> ClaimBackupStatus {
        let mut status = ClaimBackupStatus::default();
        for &(number, result) in tests {
            record(&mut status, &RestoreTest { time: day(number), result, ..RestoreTest::default() }, damage_found);
        }
        status
    }

    #[test]
    fn restore_test_is_due_weekly_and_daily_after_a_failure_or_no_attempt() {
        assert!(is_due(&after(&[], None), day(1)));
        for (result, is_daily) in [(Passed, false), (TimedOut, false), (Failed, true), (NotTried, true)] {
            let status = after(&[(1, result)], None);
            assert_eq!([2, 7, 8].map(|number| is_due(&status, day(number))), [is_daily, is_daily, true]);
        }
    }

    #[test]
    fn least_recently_proven_claim_is_first_and_a_slow_one_last() {
        let ordered: [&[_]; 4] = [&[], &[(1, Passed), (9, NotTried)], &[(2, Passed)], &[(1, TimedOut)]];
        assert!(ordered.map(|tests| rank(&after(tests, None))).is_sorted_by(|first, second| first < second));
    }

    #[test]
    fn failed_restore_test_stays_until_a_pass_or_a_new_repository() {
        let tests = [(1, Passed), (2, Failed), (3, NotTried)];
        let status = after(&tests, None);
        assert!(failure(&status, None).is_some() && status.last_proven == Some(day(1)));
        assert!(failure(&after(&[(2, Failed), (3, Passed)], None), None).is_none());
        let replaced = Some(day(2).as_second());
        assert!(failure(&status, replaced).is_none());
        assert_eq!(after(&tests, replaced).restore_test.map(|test| test.result), Some(NotTried));
    }
}
