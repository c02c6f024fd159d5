//! The names of a bucket's objects, the backups that they make up, and which of those to delete. Pure.
//!
//! A backup is the directory `TIME-CLUSTER`. It has one archive for each node's volumes, and one for the cluster, which is
//! uploaded last and so shows that the backup is finished.

use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const SUFFIX: &str = ".tar.zst.age";
const VOLUMES: &str = "volumes-";
/// The age from which another host cannot still be writing an unfinished backup.
const ABANDONED_AFTER: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Unfinished,
    /// It lacks the volumes of some node.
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
}

impl Backup {
    pub fn new(time: Timestamp, cluster: &str) -> Self {
        Self { time, cluster: cluster.to_owned(), state: State::Unfinished, nodes: Vec::new(), bytes: 0 }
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
}

/// The backups among `objects`, oldest first. Other objects are ignored.
pub fn backups(objects: &[(String, u64)]) -> Vec<Backup> {
    let mut found = BTreeMap::new();
    for (name, bytes) in objects {
        let Some((directory, file)) = name.strip_suffix(SUFFIX).and_then(|name| name.split_once('/')) else { continue };
        let Some((time, cluster)) = directory.split_once('-') else { continue };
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
            _ => backup.nodes.extend(file.strip_prefix(VOLUMES).map(str::to_owned)),
        }
    }
    found.into_values().collect()
}

/// The backups of `cluster` beyond the newest `retention`. The newest complete one stays, however many partial ones follow.
pub fn expired<'a>(all: &'a [Backup], cluster: &str, retention: usize, now: Timestamp) -> Vec<&'a Backup> {
    let own = || all.iter().rev().filter(|backup| backup.cluster == cluster);
    let last_complete = own().find(|backup| backup.state == State::Complete).map(|backup| backup.time);
    let old = own().filter(|backup| backup.state != State::Unfinished).skip(retention);
    let abandoned =
        own().filter(|own| own.state == State::Unfinished && now.duration_since(own.time) > ABANDONED_AFTER);
    old.filter(|backup| Some(backup.time) != last_complete).chain(abandoned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_spares_other_clusters_running_uploads_and_the_last_complete_backup() {
        let names = [
            "01T000000Z-other/cluster",
            "02T000000Z-own/cluster",
            "03T000000Z-own/volumes-a",
            "04T000000Z-own/cluster",
            "04T000000Z-own/volumes-a",
            "05T000000Z-own/partial",
            "06T000000Z-own/partial",
            "07T000000Z-own/volumes-a",
        ];
        let objects = names.iter().map(|name| (format!("203001{name}{SUFFIX}"), 1));
        let all = backups(&objects.chain([("notes-own/cluster.txt".to_owned(), 1)]).collect::<Vec<_>>());
        assert_eq!((all.len(), all[3].volumes_object("a")), (7, format!("203001{}{SUFFIX}", names[4])));
        let expired = expired(&all, "own", 1, "2030-01-07T01:00:00Z".parse().expect("a time"));
        let days: Vec<String> = expired.iter().map(|backup| backup.time.strftime("%d").to_string()).collect();
        assert_eq!(days, ["05", "02", "03"]);
    }
}
