//! Which partial backups count as restore points of which claim. Pure.

use super::catalog::Backup;
use super::manifest::{Manifest, fingerprint};
use super::survey::LocalVolume;
use std::collections::BTreeSet;

/// The value of [`super::catalog::Retention::claims`]. The cluster's objects count as a claim that every backup has.
///
/// A claim also has a series of only its consistent copies, so that those that may be unusable never displace them.
pub fn by_claim(partial: &[(&Backup, Option<Manifest>)], volumes: &[LocalVolume]) -> Vec<BTreeSet<String>> {
    let of_objects: BTreeSet<String> = partial.iter().map(|(backup, _)| backup.name()).collect();
    let mut series = BTreeSet::from([of_objects]);
    for volume in volumes.iter().filter(|volume| !volume.policy.is_excluded) {
        let id = fingerprint(volume.directory());
        let mut all = BTreeSet::new();
        let mut consistent = BTreeSet::new();
        for (backup, manifest) in partial {
            let (has_volume, is_consistent) = match manifest {
                Some(manifest) => (manifest.volumes.contains_key(&id), !manifest.inconsistent.contains(&id)),
                None => (backup.nodes.contains(&volume.node), true),
            };
            if has_volume {
                all.insert(backup.name());
            }
            if has_volume && is_consistent {
                consistent.insert(backup.name());
            }
        }
        series.extend([all, consistent]);
    }
    series.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsite::catalog::{Retention, State, expired};
    use jiff::Timestamp;

    #[test]
    fn busy_claim_keeps_its_last_consistent_copy_and_other_backups_expire() {
        let at = |hour: i64| Timestamp::constant(hour * 3_600, 0);
        let all = [1, 2, 25, 26, 49, 50].map(|hour| Backup { state: State::Partial, ..Backup::new(at(hour), "own") });
        let mut partial = Vec::new();
        for backup in &all {
            let mut manifest = Manifest::default();
            manifest.volumes.insert(fingerprint("data"), "node".to_owned());
            if backup.time > at(1) {
                manifest.inconsistent.insert(fingerprint("data"));
            }
            partial.push((backup, Some(manifest)));
        }
        let claims = by_claim(&partial, &[LocalVolume::example(serde_json::json!({}), "node", "data")]);
        let retention = Retention {
            cluster: "own",
            epoch: 0,
            count: 1,
            daily: 2,
            weekly: 0,
            holds: &[],
            of_deleted: &[].into(),
            claims: &claims,
            needed: &[].into(),
        };
        let times = Vec::from_iter(expired(&all, &retention, at(50)).iter().map(|backup| backup.time));
        assert_eq!(times, [at(49), at(25), at(2)]);
    }
}
