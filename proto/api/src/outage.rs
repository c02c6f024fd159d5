//! What all messages about a host that is down share: the next step, and where its claims' data can be had.

use crate::backups::newest_backup;
use crate::host::REBOOTING_UNTIL;
use crate::standby::{Cause, ClaimName, Failover, Obstacle, Protection, VolumeStandby};
use crate::{ObjectMeta, kept_data};
use jiff::Timestamp;
use kubus_proto::duration::human;
use serde_json::Value;
use std::collections::BTreeMap;

/// How a backup's name starts.
const BACKUP_TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// The next step for a host that does not respond.
pub fn lost_command(host: &str) -> String {
    format!("kubus host lost {host}    # if it is gone for good; this shows what would be lost, and asks first")
}

/// Words that follow the data of a claim whose `primary` has booted from an older disk. `time` is that of the standby's data.
pub fn outdated_predicate(primary: &str, standby: &str, time: Timestamp) -> String {
    format!("has gone back in time on {primary}: its standby on {standby} has newer data, from {time:.0}")
}

/// The next step for such a claim.
pub fn adopt_command(claim: &ClaimName, primary: &str, standby: &str) -> String {
    let ClaimName { namespace, name } = claim;
    format!("kubus volume adopt {name} -n {namespace} --node {standby}    # or --node {primary} for the older data")
}

/// When the planned reboot of a Node with these annotations is overdue. `None` if it is, or if there is no such reboot.
pub fn reboot_deadline(annotations: Option<&BTreeMap<String, String>>, now: Timestamp) -> Option<Timestamp> {
    annotations?.get(REBOOTING_UNTIL)?.parse().ok().filter(|deadline| *deadline > now)
}

/// The best source of a claim whose node is down, as far as the API shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// The standby on this node is taking over, so a user has nothing to do.
    Takeover(String),
    Standby {
        node: String,
        /// Why it has not taken over, although the claim asks for that.
        obstacle: Option<Obstacle>,
    },
    Backup {
        name: String,
        time: Option<Timestamp>,
    },
    OldCopy {
        node: String,
        time: Timestamp,
    },
    Nothing,
}

impl Fallback {
    /// The newest of the backups and old copies of the PersistentVolume `volume`, whose data is in `path`.
    ///
    /// `ledger` is as for [`newest_backup`], and `nodes` are the Nodes that are ready.
    pub fn without_standby<'a>(
        volume: &str,
        path: &str,
        ledger: &Value,
        nodes: impl IntoIterator<Item = &'a ObjectMeta>,
    ) -> Self {
        let directory = path.rsplit('/').next().unwrap_or_default();
        let mut sources = Vec::new();
        for node in nodes {
            let copies = kept_data::entries(node).into_values().filter(|entry| entry.directory == directory);
            let copy = |time| Self::OldCopy { node: node.name.clone().unwrap_or_default(), time };
            sources.extend(copies.filter_map(|entry| entry.data_time).map(copy));
        }
        sources.extend(newest_backup(ledger, volume).map(|name| Self::Backup { time: backup_time(&name), name }));
        sources.into_iter().max_by_key(Self::time).unwrap_or(Self::Nothing)
    }

    /// For a volume on the node `host`: its standby if that can be used, or else this.
    pub fn unless_standby(self, host: &str, standby: Option<&VolumeStandby>) -> Self {
        standby.and_then(|standby| Self::from_standby(standby, host)).unwrap_or(self)
    }

    /// The time of a backup's or an old copy's data.
    pub fn time(&self) -> Option<Timestamp> {
        match self {
            Self::Backup { time, .. } => *time,
            Self::OldCopy { time, .. } => Some(*time),
            Self::Takeover(_) | Self::Standby { .. } | Self::Nothing => None,
        }
    }

    fn from_standby(standby: &VolumeStandby, host: &str) -> Option<Self> {
        let spec = &standby.spec;
        if spec.primary != host {
            // The PersistentVolume has yet to follow a promotion.
            let is_following = spec.promotion.as_ref().is_some_and(|last| last.from == host && !last.is_complete);
            return is_following.then(|| Self::Takeover(spec.primary.clone()));
        }
        let has_copy = matches!(standby.protection(), Protection::Current | Protection::Behind(_));
        if !has_copy || matches!(spec.obstacle, Some(Obstacle::StandbyUnavailable | Obstacle::NewerCopy)) {
            return None;
        }
        let report = standby.status.standby.as_ref()?;
        let is_due = spec.failover == Failover::Automatic && spec.obstacle.is_none() && report.is_primary_silent;
        // A switchover needs the primary.
        if is_due || matches!(spec.takeover, Some(Cause::Automatic | Cause::Declared)) {
            return Some(Self::Takeover(spec.standby.clone()));
        }
        Some(Self::Standby { node: spec.standby.clone(), obstacle: spec.obstacle })
    }

    /// Words that follow the claim. Ages count back from the node's `failure`, so that the text stays true.
    pub fn predicate(&self, failure: Option<Timestamp>) -> String {
        let age = |time: &Option<Timestamp>| match time.zip(failure) {
            Some((time, failure)) => {
                format!(" from {} before the failure", human(failure.duration_since(time).as_secs().max(0)))
            }
            None => String::new(),
        };
        match self {
            Self::Takeover(node) => format!("is being failed over to its standby on {node}"),
            Self::Standby { node, obstacle: None } => format!("has a standby on {node}"),
            Self::Standby { node, obstacle: Some(obstacle) } => {
                format!("has a standby on {node}, but is not failed over: {}", obstacle.explanation())
            }
            Self::Backup { name, time } => format!("has a backup{}: {name}", age(time)),
            Self::OldCopy { node, time } => format!("has an old copy on {node}, with data from {time:.0}"),
            Self::Nothing => "has no usable standby and no known backup".to_owned(),
        }
    }
}

fn backup_time(name: &str) -> Option<Timestamp> {
    let time = jiff::civil::DateTime::strptime(BACKUP_TIME_FORMAT, name.split('-').next()?).ok()?;
    jiff::tz::Offset::UTC.to_timestamp(time).ok()
}
