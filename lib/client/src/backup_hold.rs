//! Keeps a shorter backup interval from displacing the earlier backups. Pure.
//!
//! Retention is a count, so 24 backups at an interval of 6 s would replace a day's backups within three minutes.

use anyhow::Context;
use jiff::Timestamp;
use kubus_proto::time_span::Unit;
use serde::{Deserialize, Serialize};

/// The backups from before a change of the interval expire as they would have without it: one in each old interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hold {
    /// When the interval was shortened.
    pub changed: Timestamp,
    /// The interval until then.
    pub interval_s: u64,
}

impl Hold {
    /// How many backups it still keeps, with a retention of `count`.
    pub fn remaining(&self, count: usize, now: Timestamp) -> usize {
        let elapsed_s = u64::try_from(now.duration_since(self.changed).as_secs()).unwrap_or(0);
        count.saturating_sub(usize::try_from(elapsed_s / self.interval_s.max(1)).unwrap_or(usize::MAX))
    }
}

/// The times of the backups that stay in addition to the newest `count`.
pub fn held(holds: &[Hold], newest_first: &[Timestamp], count: usize, now: Timestamp) -> Vec<Timestamp> {
    let mut times = Vec::new();
    for hold in holds {
        times.extend(newest_first.iter().filter(|time| **time <= hold.changed).take(hold.remaining(count, now)));
    }
    times
}

impl std::fmt::Display for Hold {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{}/{}s", self.changed, self.interval_s)
    }
}

impl std::str::FromStr for Hold {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (changed, interval) =
            text.split_once('/').context("expected TIME/DURATION, such as 2030-01-02T15:04:05Z/1h")?;
        Ok(Self { changed: changed.parse()?, interval_s: Unit::SECONDS.count(interval)? })
    }
}
