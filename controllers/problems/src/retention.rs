//! Limits the history of problems. Pure.

use jiff::{SignedDuration, Timestamp};
use kubus_api::problems::{Delivery, Problem};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

const RETENTION: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The most resolved problems of a namespace and of the cluster. `tracker` limits the open ones.
const NAMESPACE_LIMIT_BYTES: usize = 128 << 10;
const CLUSTER_LIMIT_BYTES: usize = 2 << 20;

pub fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// Drops the oldest resolved problems, and those that a receiver still lacks last. Returns how many of the latter.
pub fn trim(problems: &mut Vec<Problem>, now: Timestamp) -> u64 {
    let is_delivered = |problem: &Problem| problem.deliveries.values().all(|delivery| *delivery == Delivery::Resolved);
    problems.sort_by_cached_key(|problem| (is_delivered(problem), Reverse(problem.resolved)));
    let mut namespace_bytes: BTreeMap<String, usize> = BTreeMap::new();
    let mut cluster_bytes = 0;
    let mut undelivered = 0;
    problems.retain(|problem| {
        let Some(resolved) = problem.resolved else { return true };
        let bytes = size(problem);
        let used = namespace_bytes.entry(problem.object.namespace.clone()).or_default();
        let fits = *used + bytes <= NAMESPACE_LIMIT_BYTES && cluster_bytes + bytes <= CLUSTER_LIMIT_BYTES;
        if !fits || now.duration_since(resolved) > RETENTION {
            undelivered += u64::from(!is_delivered(problem));
            return false;
        }
        *used += bytes;
        cluster_bytes += bytes;
        true
    });
    problems.sort_by_cached_key(|problem| problem.began);
    undelivered
}
