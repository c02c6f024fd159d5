//! Selects images for garbage collection, least recently used first. Pure.
//! <https://kubernetes.io/docs/concepts/architecture/garbage-collection/#containers-images>

use super::pulled::Pulled;
use jiff::{SignedDuration, Timestamp};
use kubus_proto::usage::DiskUsage;
use std::collections::{BTreeMap, BTreeSet};

/// Image garbage collection policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Disk usage in percent at which collection starts.
    pub high_percent: u64,
    /// Disk usage in percent at which it stops.
    pub low_percent: u64,
    /// Minimum age of a removable image, in seconds.
    pub min_age_s: i64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { high_percent: 85, low_percent: 80, min_age_s: 120 }
    }
}

/// How much of a disk is used, in percent.
pub fn used_percent(disk: DiskUsage) -> u64 {
    100 - (u128::from(disk.available_bytes) * 100 / u128::from(disk.capacity_bytes.max(1))).min(100) as u64
}

/// Bytes that are to be freed; none while there is room.
pub fn wanted_bytes(disk: DiskUsage, policy: Policy) -> Option<u64> {
    if used_percent(disk) < policy.high_percent || policy.high_percent >= 100 {
        return None;
    }
    let free = u128::from(disk.capacity_bytes) * u128::from(100 - policy.low_percent.min(100)) / 100;
    Some(u64::try_from(free).unwrap_or(u64::MAX).saturating_sub(disk.available_bytes))
}

/// Ids of removable images, in removal order. `in_use` holds the images of all containers on the Docker daemon.
pub fn candidates(
    images: &BTreeMap<String, Pulled>,
    in_use: &BTreeSet<String>,
    policy: Policy,
    now: Timestamp,
) -> Vec<String> {
    let old = |pulled: &Pulled| now.duration_since(pulled.pulled_at) >= SignedDuration::from_secs(policy.min_age_s);
    // One that is about to be used was looked at just now.
    let idle = |pulled: &Pulled| now.duration_since(pulled.used_at) >= SignedDuration::from_secs(policy.min_age_s);
    let mut free: Vec<_> =
        images.iter().filter(|(id, pulled)| !in_use.contains(*id) && old(pulled) && idle(pulled)).collect();
    free.sort_by_key(|(_, pulled)| (pulled.used_at, pulled.pulled_at));
    free.into_iter().map(|(id, _)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_disk_says_how_much_must_go() {
        for (available, percent, wanted) in [(100, 0, None), (16, 84, None), (15, 85, Some(5)), (0, 100, Some(20))] {
            let disk = DiskUsage { capacity_bytes: 100, available_bytes: available, ..DiskUsage::default() };
            assert_eq!((used_percent(disk), wanted_bytes(disk, Policy::default())), (percent, wanted), "{available}");
        }
    }

    #[test]
    fn what_was_not_used_for_the_longest_time_goes_first() {
        let at = |second| Timestamp::from_second(second).expect("in range");
        let image = |pulled, used| Pulled {
            reference: "r".to_owned(),
            size_bytes: 1,
            pulled_at: at(pulled),
            used_at: at(used),
        };
        let images = [
            ("old", image(0, 500)),
            ("older", image(0, 100)),
            ("running", image(0, 50)),
            ("about to run", image(0, 990)),
            ("new", image(950, 950)),
            ("as old, came first", image(-1, 500)),
        ];
        let images = images.into_iter().map(|(id, image)| (id.to_owned(), image)).collect();
        let in_use = ["running".to_owned(), "somebody's".to_owned()].into();
        assert_eq!(candidates(&images, &in_use, Policy::default(), at(1_000)), ["older", "as old, came first", "old"]);
    }
}
