//! The names of a bucket's objects, the backups that they make up, and which of those to delete. Pure.
//!
//! A backup is the directory `TIME-CLUSTER`. It has one archive for each node's volumes, a signed manifest, and an archive
//! for the cluster, which appears last and so shows that the backup is finished. Release 0.3.0 wrote no manifest.

use jiff::{SignedDuration, Timestamp};
use kubus_client::backup_hold::{Hold, held};
use std::collections::{BTreeMap, BTreeSet};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".tar.zst.age";
const VOLUMES: &str = "volumes-";
const MANIFEST: &str = "manifest-";
/// The age from which another host cannot still be writing an unfinished backup.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Unfinished,
    /// It lacks a volume or a loaded image.
    Partial,
    Complete,
}

#[derive(Clone, Debug)]
pub struct Backup {
    pub time: Timestamp,
    pub cluster: String,
    pub state: State,
    /// The nodes whose volumes it has.
    pub nodes: Vec<String>,
    pub bytes: u64,
    /// The epoch of the cluster that uploaded it, from the name of its manifest.
    pub epoch: Option<u64>,
}

impl Backup {
    pub fn new(time: Timestamp, cluster: &str) -> Self {
        Self { time, cluster: cluster.to_owned(), state: State::Unfinished, nodes: Vec::new(), bytes: 0, epoch: None }
    }

    pub fn name(&self) -> String {
        format!("{}-{}", self.time.strftime(TIME_FORMAT), self.cluster)
    }

    pub fn cluster_object(&self) -> String {
        format!("{}/{}{SUFFIX}", self.name(), if self.state == State::Partial { "partial" } else { "cluster" })
    }

    pub fn volumes_object(&self, node: &str) -> String {
        format!("{}/{VOLUMES}{node}{SUFFIX}", self.name())
    }

    pub fn manifest_object(&self) -> Option<String> {
        self.epoch.map(|epoch| format!("{}/{MANIFEST}{epoch}.json", self.name()))
    }

    pub fn is_finished(&self) -> bool {
        self.state != State::Unfinished
    }
}

/// The backups among `objects`, oldest first. Other objects are ignored.
pub fn backups(objects: &[(String, u64)]) -> Vec<Backup> {
    let mut found = BTreeMap::new();
    for (name, bytes) in objects {
        let Some((directory, file)) = name.split_once('/') else { continue };
        let epoch = file.strip_prefix(MANIFEST).and_then(|rest| rest.strip_suffix(".json")?.parse().ok());
        let Some(file) = file.strip_suffix(SUFFIX).or(epoch.map(|_| MANIFEST)) else { continue };
        // The name becomes a cluster's ID, and is printed.
        let is_id = |(_, cluster): &(&str, &str)| cluster.chars().all(|character| character.is_ascii_alphanumeric());
        let Some((time, cluster)) = directory.split_once('-').filter(is_id) else { continue };
        let Ok(time) = jiff::civil::DateTime::strptime(TIME_FORMAT, time)
            .and_then(|time| jiff::tz::Offset::UTC.to_timestamp(time))
        else {
            continue;
        };
        let backup = found.entry(directory).or_insert_with(|| Backup::new(time, cluster));
        backup.bytes += bytes;
        match file {
            "cluster" => backup.state = State::Complete,
            "partial" => backup.state = State::Partial,
            MANIFEST => backup.epoch = epoch,
            _ => backup.nodes.extend(file.strip_prefix(VOLUMES).map(str::to_owned)),
        }
    }
    found.into_values().collect()
}

/// What one cluster keeps.
pub struct Retention<'a> {
    pub cluster: &'a str,
    pub epoch: u64,
    pub count: usize,
    /// For how many days, and weeks, the last backup of each stays too.
    pub daily: usize,
    pub weekly: usize,
    pub holds: &'a [Hold],
    /// The names of the backups that have the last copy of some volume.
    pub needed: &'a BTreeSet<String>,
    /// The names of the last backups of deleted volumes. The newest `count` of them stay for `daily` days.
    pub of_deleted: &'a BTreeSet<String>,
    /// For each claim, the names of the partial backups that have it. For that claim, these are as good as complete ones.
    pub claims: &'a [BTreeSet<String>],
}

/// The backups to delete. Partial backups never displace complete ones. They outlast the next complete one, which after a
/// restore may have older data.
pub fn expired<'a>(all: &'a [Backup], retention: &Retention<'_>, now: Timestamp) -> Vec<&'a Backup> {
    // A later epoch is a cluster that has replaced this one.
    let is_own = |backup: &&Backup| backup.cluster == retention.cluster && backup.epoch <= Some(retention.epoch);
    let mut own: Vec<&Backup> = all.iter().rev().filter(is_own).collect();
    // Those from a clock that was ahead count as the oldest.
    own.sort_by_key(|backup| backup.time.duration_since(now) > ABANDONED_AFTER);
    let mut kept = Vec::new();
    for partial in retention.claims.iter().chain([&BTreeSet::new()]) {
        let usable = own.iter().filter(|backup| backup.state == State::Complete || partial.contains(&backup.name()));
        let times: Vec<Timestamp> = usable.map(|backup| backup.time).collect();
        kept.extend(times.iter().copied().take(retention.count));
        kept.extend(last_of_periods(&times, "%F", retention.daily));
        kept.extend(last_of_periods(&times, "%G-%V", retention.weekly));
    }
    // The last backup of a day lacks a claim that was deleted on that day.
    let is_recent = |time: &Timestamp| now.duration_since(*time).as_hours() / 24 < retention.daily as i64;
    let of_deleted = own.iter().filter(|backup| retention.of_deleted.contains(&backup.name()));
    kept.extend(of_deleted.map(|backup| backup.time).filter(is_recent).take(retention.count));
    for state in [State::Complete, State::Partial] {
        let times: Vec<Timestamp> =
            own.iter().filter(|backup| backup.state == state).map(|backup| backup.time).collect();
        kept.extend(held(retention.holds, &times, retention.count, now));
    }
    let mut complete = 0;
    let mut partial = 0;
    own.retain(|backup| match backup.state {
        State::Unfinished => now.duration_since(backup.time) > ABANDONED_AFTER,
        State::Partial => {
            partial += 1;
            complete >= retention.count || partial > retention.count
        }
        State::Complete => {
            complete += 1;
            complete > retention.count
        }
    });
    own.retain(|backup| !retention.needed.contains(&backup.name()) && !kept.contains(&backup.time));
    own
}

/// The last time in each of the newest periods that have one. `format` names a time's period, in UTC.
fn last_of_periods(newest_first: &[Timestamp], format: &str, count: usize) -> Vec<Timestamp> {
    let mut times = newest_first.to_vec();
    times.dedup_by_key(|time| time.strftime(format).to_string());
    times.truncate(count);
    times
}

/// The newest backup that another copy of the cluster has uploaded since this copy's previous one.
pub fn rival<'a>(all: &'a [Backup], cluster: &str, epoch: u64) -> Option<&'a Backup> {
    let signed = || all.iter().filter(|backup| backup.cluster == cluster && backup.epoch.is_some());
    let previous = signed().rfind(|backup| backup.epoch == Some(epoch))?;
    signed().rfind(|backup| backup.time > previous.time)
}

/// The higher of this host's count and that of the ClusterSettings, which may have none.
pub fn higher_count(own: u16, shared: Option<&serde_json::Value>) -> u16 {
    shared.and_then(serde_json::Value::as_u64).map_or(own, |count| own.max(count.try_into().unwrap_or(u16::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row is a day of January 2030 and a cluster, with its files.
    fn listed(rows: &[(&str, &str)]) -> Vec<Backup> {
        let objects = rows.iter().flat_map(|(directory, files)| {
            let directory = format!("203001{}", directory.replace('-', "T000000Z-"));
            let suffix = |file: &str| if file.contains('.') { "" } else { SUFFIX };
            files.split(' ').map(move |file| (format!("{directory}/{file}{}", suffix(file)), 1))
        });
        backups(&objects.collect::<Vec<_>>())
    }

    fn days(backups: &[&Backup]) -> Vec<i8> {
        backups.iter().map(|backup| backup.time.to_zoned(jiff::tz::TimeZone::UTC).day()).collect()
    }

    #[test]
    fn retention_spares_other_clusters_running_uploads_and_the_last_copies() {
        let all = listed(&[
            ("01-other", "cluster"),
            ("01-own", "cluster volumes-a"),
            ("02-own", "cluster"),
            ("03-own", "volumes-a"),
            ("04-own", "partial"),
            ("05-own", "cluster volumes-a manifest-7.json"),
            ("06-own", "partial"),
            ("07-own", "partial"),
            ("08-own", "cluster manifest-8.json"),
            ("09-own", "volumes-a"),
            ("10-own", "notes.txt"),
            ("20-own", "cluster"),
        ]);
        assert_eq!(all.len(), 11);
        assert_eq!(all[5].manifest_object().as_deref(), Some("20300105T000000Z-own/manifest-7.json"));
        let retention = Retention {
            cluster: "own",
            epoch: 7,
            count: 1,
            daily: 0,
            weekly: 0,
            holds: &[],
            of_deleted: &[].into(),
            claims: &[],
            needed: &[all[1].name()].into(),
        };
        let now = "2030-01-09T01:00:00Z".parse().expect("a time");
        assert_eq!(days(&expired(&all, &retention, now)), [6, 4, 3, 2, 20]);
        assert_eq!(days(&expired(&all, &Retention { count: 3, ..retention }, now)), [3, 20]);
    }

    #[test]
    fn the_last_complete_backups_of_days_and_weeks_stay() {
        // The 7th and the 14th are Mondays.
        let names = ["05", "06", "07", "12", "13", "14", "15", "16"].map(|day| format!("{day}-own"));
        let all =
            listed(&names.each_ref().map(|name| (name.as_str(), if name == "13-own" { "partial" } else { "cluster" })));
        let retention = Retention {
            cluster: "own",
            epoch: 0,
            count: 1,
            daily: 2,
            weekly: 3,
            holds: &[],
            of_deleted: &[].into(),
            claims: &[],
            needed: &[].into(),
        };
        let now = "2030-01-16T01:00:00Z".parse().expect("a time");
        assert_eq!(days(&expired(&all, &retention, now)), [14, 13, 7, 5]);
    }

    #[test]
    fn each_claim_keeps_its_restore_points_while_every_backup_is_partial() {
        let all = listed(
            &["02-own", "03-own", "04-own", "05-own", "06-own", "07-own", "08-own", "09-own"]
                .map(|name| (name, "partial")),
        );
        // One claim is in all of them, and another has failed since the 5th. The 7th is a Monday.
        let claims = &[&all[..], &all[..3]].map(|backups| backups.iter().map(Backup::name).collect::<BTreeSet<_>>());
        let retention = Retention {
            cluster: "own",
            epoch: 0,
            count: 2,
            daily: 0,
            weekly: 2,
            holds: &[],
            of_deleted: &[].into(),
            claims,
            needed: &[].into(),
        };
        let now = "2030-01-09T01:00:00Z".parse().expect("a time");
        assert_eq!(days(&expired(&all, &retention, now)), [7, 5, 2]);
    }

    #[test]
    fn backups_from_before_a_shorter_interval_expire_at_the_old_pace() {
        let all = listed(&["01-own", "08-own", "09-own", "10-own", "11-own"].map(|name| (name, "cluster")));
        let holds = &["2030-01-08T12:00:00Z/1w".parse().expect("a hold")];
        let retention = Retention {
            cluster: "own",
            epoch: 0,
            count: 2,
            daily: 0,
            weekly: 0,
            holds,
            of_deleted: &[].into(),
            claims: &[],
            needed: &[].into(),
        };
        for (day, expected) in [(11, &[9][..]), (16, &[9, 1]), (23, &[9, 8, 1])] {
            let now = format!("2030-01-{day}T01:00:00Z").parse().expect("a time");
            assert_eq!(days(&expired(&all, &retention, now)), expected);
        }
    }

    #[test]
    fn a_rival_is_another_epoch_that_uploads_in_between() {
        let all = listed(&[
            ("01-own", "cluster manifest-1.json"),
            ("02-own", "cluster manifest-2.json"),
            ("03-own", "cluster"),
        ]);
        let rivals = [1, 2, 3].map(|epoch| rival(&all, "own", epoch).and_then(|backup| backup.epoch));
        assert_eq!(rivals, [Some(2), None, None]);
    }

    #[test]
    fn last_backup_of_a_deleted_claim_stays_as_long_as_the_daily_ones() {
        let at = |hour: i64| Timestamp::constant(hour * 3_600, 0);
        let all = [1, 2, 3].map(|hour| Backup { state: State::Complete, ..Backup::new(at(hour), "own") });
        let retention = Retention {
            cluster: "own",
            epoch: 0,
            count: 1,
            daily: 7,
            weekly: 0,
            holds: &[],
            of_deleted: &[all[0].name()].into(),
            claims: &[],
            needed: &[].into(),
        };
        let expired_at = |hour| Vec::from_iter(expired(&all, &retention, at(hour)).iter().map(|backup| backup.time));
        assert_eq!(expired_at(7 * 24), [at(2)]);
        assert_eq!(expired_at(7 * 24 + 1), [at(2), at(1)]);
    }

    #[test]
    fn higher_retention_of_the_cluster_applies_before_the_host_has_it() {
        for (shared, expected) in [(Some(100), 100), (Some(3), 24), (None, 24)] {
            assert_eq!(higher_count(24, shared.map(serde_json::Value::from).as_ref()), expected);
        }
    }
}
