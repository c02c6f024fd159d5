//! Which finished guards are deleted. Pure.

use jiff::Timestamp;
use kubus_api::release_guard::ReleaseGuard;
use std::collections::BTreeMap;
use std::time::Duration;

/// Every guard stays this long, so that its command can read the outcome.
pub const SHORTEST: Duration = Duration::from_mins(5);
const ORDINARY: Duration = Duration::from_hours(24);
/// A guard that took back an annotated workload's release is the record that prevents a second undo.
const OF_RECORDS: Duration = Duration::from_hours(30 * 24);
/// How many of each of the two sorts a namespace keeps.
const COUNT_LIMIT: usize = 100;

pub fn expired<'a>(all: &[&'a ReleaseGuard], now: Timestamp) -> Vec<&'a ReleaseGuard> {
    let mut finished = all.to_vec();
    finished.retain(|guard| guard.status.phase.is_finished() && !guard.is_deleted());
    finished.sort_by_key(|guard| std::cmp::Reverse(guard.status.completion_time));
    let mut counts: BTreeMap<(&str, bool), usize> = BTreeMap::new();
    finished.retain(|guard| {
        let is_record = guard.status.has_undone() && !guard.spec.template_hash.is_empty();
        let count = counts.entry((guard.namespace(), is_record)).or_default();
        *count += 1;
        let lifetime = if is_record { OF_RECORDS } else { ORDINARY };
        let lifetime = if *count > COUNT_LIMIT { SHORTEST } else { lifetime };
        guard.status.completion_time.is_none_or(|end| end < now - lifetime)
    });
    finished
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Status;
    use kubus_api::release_guard::{Outcome, Step};

    #[test]
    fn record_of_an_undo_outlasts_other_guards() {
        let start = Timestamp::UNIX_EPOCH;
        let running = ReleaseGuard::default();
        let mut healthy = running.clone();
        healthy.spec.template_hash = "a-1".into();
        healthy.status.finish(Outcome::Healthy, "", start);
        let mut undone = healthy.clone();
        undone.status.step = Step::Recovering;
        let all = [vec![&healthy; COUNT_LIMIT + 1], vec![&undone, &running]].concat();
        let counts = [0, 1, 25, 1_000].map(|hours| expired(&all, start + Duration::from_hours(hours)).len());
        assert_eq!(counts, [0, 1, COUNT_LIMIT + 1, COUNT_LIMIT + 2]);
    }
}
