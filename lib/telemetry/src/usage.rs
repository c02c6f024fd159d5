//! The history of resource usage: its route, its messages, and the merge of the nodes' responses.

use crate::node::{MissingNode, NodeError, NodeQuery};
use crate::parameters::{InvalidParameter, Parameters, invalid};
use crate::scope::Scope;
use jiff::{SignedDuration, Timestamp};
use kubus_proto::usage::USAGE_INTERVAL_MS;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `GET`: returns a [`UsageHistory`]. The parameters are those of [`UsageQuery`] and [`Scope`].
pub const USAGE_PATH: &str = "/kubus/v1/usage";
/// How long a node keeps every sample.
pub const FINE_RETENTION: SignedDuration = SignedDuration::from_hours(6);
/// The resolution of older usage, in milliseconds.
pub const COARSE_STEP_MS: i64 = 300_000;
/// The most points in a response, over all series.
pub const POINTS_LIMIT: usize = 20_000;
const STEPS_LIMIT: u32 = 1_000;
const DEFAULT_STEPS: u32 = 120;
const DEFAULT_RANGE: SignedDuration = SignedDuration::from_hours(1);

/// What a series stands for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grouping {
    /// `pods`: one pod.
    #[default]
    Pods,
    /// `containers`: one container of one pod. It has no network or volume usage.
    Containers,
    /// `workloads`: the sum of a workload's pods.
    Workloads,
    /// `replicas`: one container of a workload, in whichever pod it used most.
    Replicas,
    /// `nodes`: one node, with processes outside pods. Its volume is the disk of the pods' files.
    Nodes,
}

/// A query of usage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageQuery {
    /// The pods, or the node.
    pub scope: Scope,
    /// Parameter `of`.
    pub of: Grouping,
    /// Parameter `since`, in RFC 3339, rounded down to a step. The default is an hour before `until`.
    pub since_ms: i64,
    /// Parameter `until`. The default is now.
    pub until_ms: i64,
    /// The time between points, so that parameter `points` (120 by default) about covers the range.
    pub step_ms: i64,
}

impl NodeQuery for UsageQuery {
    const NAME: &'static str = "usage";
    type Response = Vec<Series>;
}

impl UsageQuery {
    /// Reads and checks the query string of a request.
    pub fn from_url(query: &str, now: Timestamp) -> Result<Self, InvalidParameter> {
        use Grouping::{Containers, Nodes, Pods, Replicas, Workloads};
        let mut parameters = Parameters::of(query);
        let (scope, (since, until)) = (Scope::read(&mut parameters)?, parameters.range()?);
        let groupings = [
            ("pods", Pods),
            ("containers", Containers),
            ("workloads", Workloads),
            ("replicas", Replicas),
            ("nodes", Nodes),
        ];
        let of = parameters.choice("of", &groupings)?;
        let steps = parameters.number("points", 1..=STEPS_LIMIT)?.unwrap_or(DEFAULT_STEPS);
        parameters.finish()?;
        if of == Nodes && scope != (Scope { node: scope.node.clone(), ..Scope::default() }) {
            return Err(invalid("of", "nodes can be selected only with `node`"));
        }
        if !scope.container.is_empty() && !matches!(of, Containers | Replicas) {
            return Err(invalid("container", "it needs `of=containers` or `of=replicas`"));
        }
        let until_ms = until.unwrap_or(now).as_millisecond();
        let since_ms = since.map_or(until_ms - DEFAULT_RANGE.as_secs() * 1_000, Timestamp::as_millisecond);
        let wanted = (until_ms - since_ms).max(1).unsigned_abs().div_ceil(steps.into());
        let is_fine = now.as_millisecond() - since_ms <= FINE_RETENTION.as_secs() * 1_000;
        let is_fine = is_fine && wanted < COARSE_STEP_MS.unsigned_abs();
        let unit = if is_fine { USAGE_INTERVAL_MS } else { COARSE_STEP_MS.unsigned_abs() };
        let step_ms = wanted.next_multiple_of(unit).cast_signed();
        Ok(Self { scope, of, since_ms: since_ms - since_ms.rem_euclid(step_ms), until_ms, step_ms })
    }
}

/// Names a series. A field is empty if the [`Grouping`] does not tell series apart by it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct SeriesKey {
    /// The pods' namespace.
    pub namespace: String,
    /// Their workload, as `Kind/name`.
    pub workload: String,
    /// The pod's name.
    pub pod: String,
    /// The container's name.
    pub container: String,
    /// The node's name.
    pub node: String,
    /// The pod's uid.
    pub uid: String,
}

/// The usage during one step. Its numbers have about seven digits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Point {
    /// The start of the step, in Unix milliseconds.
    pub at_ms: i64,
    /// The average CPU usage in cores.
    pub cpu: f32,
    /// That of the busiest sample.
    pub cpu_peak: f32,
    /// The average working set in bytes.
    pub memory: f32,
    /// That of the largest sample.
    pub memory_peak: f32,
    /// Bytes received per second.
    pub received: f32,
    /// Bytes sent per second.
    pub sent: f32,
    /// Bytes used in volumes.
    pub volume: f32,
    /// Container restarts.
    pub restarts: u32,
}

impl Point {
    /// Combines each measurement with that of `other`, and adds the restarts.
    #[must_use]
    pub fn combine(self, other: Self, average: impl Fn(f32, f32) -> f32, peak: impl Fn(f32, f32) -> f32) -> Self {
        Self {
            at_ms: self.at_ms,
            cpu: average(self.cpu, other.cpu),
            cpu_peak: peak(self.cpu_peak, other.cpu_peak),
            memory: average(self.memory, other.memory),
            memory_peak: peak(self.memory_peak, other.memory_peak),
            received: average(self.received, other.received),
            sent: average(self.sent, other.sent),
            volume: average(self.volume, other.volume),
            restarts: self.restarts.saturating_add(other.restarts),
        }
    }

    /// Combines two parts of one series at the same time.
    #[must_use]
    pub fn merge(self, other: Self, of: Grouping) -> Self {
        let both = |a: f32, b: f32| if of == Grouping::Replicas { a.max(b) } else { a + b };
        self.combine(other, both, both)
    }
}

/// The usage of one thing over time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Series {
    /// What it is.
    pub key: SeriesKey,
    /// Oldest first. A step without samples has no point.
    pub points: Vec<Point>,
}

/// The response to a query of usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UsageHistory {
    /// The start of the first step, in Unix milliseconds.
    pub since_ms: i64,
    /// The end of the range.
    pub until_ms: i64,
    /// The time between points.
    pub step_ms: i64,
    /// Sorted by key.
    pub series: Vec<Series>,
    /// The nodes whose usage is missing.
    pub missing_nodes: Vec<MissingNode>,
}

/// The error for a result of more than [`POINTS_LIMIT`] points.
pub fn too_many_points() -> NodeError {
    NodeError::Limit(format!("the result exceeds {POINTS_LIMIT} points; select fewer pods, or group them by workload"))
}

/// The nodes' series, merged by key.
#[derive(Default)]
pub struct MergedUsage {
    series: BTreeMap<SeriesKey, BTreeMap<i64, Point>>,
    points: usize,
}

impl MergedUsage {
    /// Adds a node's response.
    pub fn merge(&mut self, response: Vec<Series>, of: Grouping) -> Result<(), NodeError> {
        for Series { key, points } in response {
            let known = self.series.entry(key).or_default();
            self.points -= known.len();
            for point in points {
                known.entry(point.at_ms).and_modify(|sum| *sum = sum.merge(point, of)).or_insert(point);
            }
            self.points += known.len();
        }
        if self.points > POINTS_LIMIT { Err(too_many_points()) } else { Ok(()) }
    }

    /// The response, once all nodes are merged.
    pub fn into_history(self, query: &UsageQuery, missing_nodes: Vec<MissingNode>) -> UsageHistory {
        let series =
            self.series.into_iter().map(|(key, points)| Series { key, points: points.into_values().collect() });
        let UsageQuery { since_ms, until_ms, step_ms, .. } = *query;
        UsageHistory { since_ms, until_ms, step_ms, series: series.collect(), missing_nodes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_are_multiples_of_what_the_nodes_still_have() {
        let now = "2026-01-08T12:00:00Z".parse().expect("a time");
        for (url, step_s) in [
            ("", 30),
            ("since=2026-01-08T11:59:00Z", 10),
            ("since=2026-01-08T06:00:00Z&points=60", 600),
            ("since=2026-01-07T06:00:00Z&until=2026-01-07T06:10:00Z", 300),
            ("since=2026-01-09T06:00:00Z", 10),
        ] {
            let query = UsageQuery::from_url(url, now).expect(url);
            assert_eq!((query.step_ms, query.since_ms % query.step_ms), (step_s * 1_000, 0), "{url}");
        }
    }

    #[test]
    fn workloads_are_summed_over_nodes_and_replicas_are_not() {
        let node =
            |cpu| vec![Series { points: vec![Point { cpu, restarts: 1, ..Point::default() }], ..Series::default() }];
        for (of, expected) in [(Grouping::Workloads, 3.0), (Grouping::Replicas, 2.0)] {
            let mut merged = MergedUsage::default();
            [1.0, 2.0].into_iter().try_for_each(|cpu| merged.merge(node(cpu), of)).expect("within the limit");
            let point = merged.into_history(&UsageQuery::default(), Vec::new()).series[0].points[0];
            assert_eq!((point.cpu, point.restarts), (expected, 2));
        }
    }
}
