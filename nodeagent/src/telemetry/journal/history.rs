//! The measurements of space and the exits that a node remembers, and the trend of the space. Pure.

use kubus_telemetry::{EXITS_RETENTION_S, Exit, Space, SpaceQuery};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const HOUR_MS: i64 = 3_600_000;
/// The time between two kept measurements.
const STEP_MS: i64 = 300_000;
/// The trend is the steeper one of these times, so that a sudden fast growth is not averaged away.
const LONG_WINDOW_MS: i64 = 6 * HOUR_MS;
const SHORT_WINDOW_MS: i64 = HOUR_MS;
/// The fewest measurements that show a trend.
const TREND_MINIMUM: usize = 6;
/// How long a claim is still reported without a measurement. This bridges a restart of its pod or of the agent.
const STALE_MS: i64 = 300_000;
const VOLUMES_LIMIT: usize = 1_024;
const EXITS_PER_POD_LIMIT: usize = 32;

/// A time in Unix milliseconds, and what was left then.
type Level = (i64, u64);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Series {
    latest: Space,
    bytes: Vec<Level>,
    inodes: Vec<Level>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// By `namespace/claim`.
    volumes: BTreeMap<String, Series>,
    /// By the pod's uid on the node.
    exits: BTreeMap<String, Vec<Exit>>,
}

impl History {
    pub fn add_space(&mut self, measured: Vec<Space>, now_ms: i64) {
        // Times in the future are from before the clock was set back.
        let window = now_ms - LONG_WINDOW_MS..=now_ms;
        self.volumes.retain(|_, series| window.contains(&series.latest.at_ms));
        for space in measured {
            let series = self.volumes.entry(format!("{}/{}", space.namespace, space.claim)).or_default();
            for (levels, left) in [(&mut series.bytes, space.bytes.left), (&mut series.inodes, space.inodes.left)] {
                levels.retain(|(at_ms, _)| window.contains(at_ms));
                if levels.last().is_none_or(|(at_ms, _)| now_ms - at_ms >= STEP_MS) {
                    levels.push((now_ms, left));
                }
            }
            series.latest = Space { at_ms: now_ms, ..space };
        }
        if self.volumes.len() > VOLUMES_LIMIT {
            self.volumes.retain(|_, series| series.latest.at_ms == now_ms);
        }
    }

    pub fn space(&self, query: &SpaceQuery, now_ms: i64) -> Vec<Space> {
        let is_selected = |series: &&Series| query.selects(&series.latest) && now_ms - series.latest.at_ms < STALE_MS;
        let with_trend = |series: &Series| {
            let mut space = series.latest.clone();
            space.bytes.used_per_hour = trend(&series.bytes, now_ms);
            space.inodes.used_per_hour = trend(&series.inodes, now_ms);
            space
        };
        self.volumes.values().filter(is_selected).map(with_trend).collect()
    }

    /// Takes the exits that pods' statuses show, with the pods' uids. Returns whether one is new.
    pub fn add_exits(&mut self, shown: Vec<(String, Exit)>, now_s: i64) -> bool {
        let is_recent = |exit: &Exit| now_s - exit.at_s < EXITS_RETENTION_S;
        self.exits.values_mut().for_each(|exits| exits.retain(is_recent));
        self.exits.retain(|_, exits| !exits.is_empty());
        let mut has_new = false;
        for (uid, exit) in shown.into_iter().filter(|(_, exit)| is_recent(exit)) {
            let exits = self.exits.entry(uid).or_default();
            if !exits.contains(&exit) {
                exits.insert(exits.partition_point(|other| other.at_s < exit.at_s), exit.clone());
                exits.drain(..exits.len().saturating_sub(EXITS_PER_POD_LIMIT));
                has_new |= exits.contains(&exit);
            }
        }
        has_new
    }

    pub fn exits(&self, uid: &str) -> Vec<Exit> {
        self.exits.get(uid).cloned().unwrap_or_default()
    }
}

fn trend(levels: &[Level], now_ms: i64) -> u64 {
    let recent = &levels[levels.partition_point(|(at_ms, _)| now_ms - at_ms > SHORT_WINDOW_MS)..];
    // Usage that has been this high before is in a cycle, as between a database's compactions.
    let lowest = |levels: &[Level]| levels.iter().map(|(_, left)| *left).min().unwrap_or(u64::MAX);
    let is_new_low = lowest(recent) < lowest(&levels[..levels.len() - recent.len()]);
    steady_use(levels).max(steady_use(recent).filter(|_| is_new_low)).unwrap_or(0)
}

/// The use per hour. The most that was left must fall from each third of the time to the next, so neither one large copy
/// nor temporary files are a trend.
fn steady_use(levels: &[Level]) -> Option<u64> {
    if levels.len() < TREND_MINIMUM {
        return None;
    }
    let highest = |part: &[Level]| Some((part.first()?.0, part.iter().map(|(_, left)| *left).max()?));
    let mut thirds = levels.rchunks(levels.len() / 3).filter_map(highest);
    let last = thirds.next()?;
    let middle = thirds.next()?;
    let first = thirds.next()?;
    let rate = |from: Level, to: Level| from.1.saturating_sub(to.1) as f64 * HOUR_MS as f64 / (to.0 - from.0) as f64;
    Some(rate(first, middle).min(rate(middle, last)) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_telemetry::Supply;

    /// The trend after `minutes`, in which the bytes in use follow `used`.
    fn trend_after(minutes: u64, used: fn(u64) -> u64) -> u64 {
        let mut history = History::default();
        let at_ms = |minute: u64| minute.cast_signed() * 60_000;
        for minute in 0..=minutes {
            let bytes = Supply { left: 100_000 - used(minute), ..Supply::default() };
            history.add_space(vec![Space { claim: "data".into(), bytes, ..Space::default() }], at_ms(minute));
        }
        assert_eq!(history.space(&SpaceQuery::default(), at_ms(minutes) + STALE_MS), []);
        history.space(&SpaceQuery::default(), at_ms(minutes))[0].bytes.used_per_hour
    }

    #[test]
    fn only_steady_growth_is_a_trend() {
        assert_eq!(trend_after(600, |minute| minute * 10), 600);
        assert_eq!(trend_after(600, |minute| minute.saturating_sub(540) * 100), 6_000, "a sudden growth");
        assert_eq!(trend_after(10, |minute| minute * 10), 0, "too early to tell");
        for minutes in (400..600).step_by(7) {
            assert_eq!(trend_after(minutes, |minute| u64::from(minute > 390) * 50_000), 0, "one copy");
            assert_eq!(trend_after(minutes, |minute| minute % 120 * 100), 0, "compactions");
        }
    }

    #[test]
    fn exit_is_recorded_once_and_expires() {
        let mut history = History::default();
        let shown = |at_s| vec![("uid".to_owned(), Exit { at_s, ..Exit::default() })];
        assert_eq!([0, 0, 900].map(|at_s| history.add_exits(shown(at_s), 1_000)), [true, false, true]);
        assert_eq!(history.exits("uid").len(), 2);
        assert!(!history.add_exits(shown(900), 900 + EXITS_RETENTION_S));
        assert!(history.exits.is_empty());
    }
}
