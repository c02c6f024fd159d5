//! Averages samples over time, and groups them into series. Pure.

use super::{Sample, Subject};
use crate::{
    COARSE_STEP_MS, Grouping, NodeError, POINTS_LIMIT, PodInfo, Point, Series, SeriesKey, UsageQuery, too_many_points,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Points weighted by their seconds.
#[derive(Clone, Copy, Default)]
struct Mean {
    sum: Point,
    seconds: f32,
}

fn scaled(point: Point, factor: f32) -> Point {
    point.combine(Point::default(), |average, _| average * factor, |peak, _| peak)
}

impl Mean {
    fn add(&mut self, point: Point, seconds: f32) {
        self.sum = self.sum.combine(scaled(point, seconds), |a, b| a + b, f32::max);
        self.seconds += seconds;
    }

    fn over(&self, seconds: f32) -> Point {
        scaled(self.sum, if seconds > 0.0 { seconds.recip() } else { 0.0 })
    }
}

/// One sample for each coarse step.
pub(super) fn downsample(samples: impl Iterator<Item = Sample>) -> Vec<Sample> {
    type Step = (f32, BTreeMap<(String, String), (Arc<Subject>, Mean)>);
    let mut steps: BTreeMap<i64, Step> = BTreeMap::new();
    for sample in samples {
        let (total, means) = steps.entry(sample.at_ms - sample.at_ms.rem_euclid(COARSE_STEP_MS)).or_default();
        *total += sample.seconds;
        for (subject, point, seconds) in sample.rows {
            let (latest, mean) = means.entry(subject.key()).or_default();
            *latest = subject;
            mean.add(point, seconds);
        }
    }
    let sample = |(at_ms, (seconds, means)): (i64, Step)| {
        let rows = means.into_values().map(|(subject, mean)| (subject, mean.over(mean.seconds), mean.seconds));
        Sample { at_ms, seconds, rows: rows.collect() }
    };
    steps.into_iter().map(sample).collect()
}

/// The series of one query on one node.
pub(super) struct Aggregate<'a> {
    node: &'a str,
    query: &'a UsageQuery,
    is_selected: Box<dyn Fn(&PodInfo) -> bool + 'a>,
    /// The seconds that the node has measured in each step.
    measured: BTreeMap<i64, f32>,
    series: BTreeMap<SeriesKey, BTreeMap<i64, Mean>>,
    points: usize,
}

impl<'a> Aggregate<'a> {
    pub fn new(node: &'a str, query: &'a UsageQuery) -> Self {
        let is_selected = Box::new(query.scope.matcher());
        Self { node, query, is_selected, measured: BTreeMap::new(), series: BTreeMap::new(), points: 0 }
    }

    /// The series that a subject belongs to, if any.
    fn key(&self, Subject { pod, container }: &Subject) -> Option<SeriesKey> {
        let (of, mut key) = (self.query.of, SeriesKey::default());
        let Some(pod) = pod else {
            return (of == Grouping::Nodes).then(|| SeriesKey { node: self.node.to_owned(), ..key });
        };
        let is_wanted = match of {
            Grouping::Pods | Grouping::Workloads => container.is_empty(),
            Grouping::Containers | Grouping::Replicas => {
                !container.is_empty() && self.query.scope.has_container(container)
            }
            Grouping::Nodes => false,
        };
        if !is_wanted || !(self.is_selected)(pod) {
            return None;
        }
        (key.namespace, key.workload, key.container) = (pod.namespace.clone(), pod.workload(), container.clone());
        if matches!(of, Grouping::Pods | Grouping::Containers) {
            (key.pod, key.uid, key.node) = (pod.name.clone(), pod.uid.clone(), self.node.to_owned());
        }
        Some(key)
    }

    pub fn add(&mut self, sample: &Sample) -> Result<(), NodeError> {
        let (of, step) = (self.query.of, sample.at_ms - sample.at_ms.rem_euclid(self.query.step_ms.max(1)));
        *self.measured.entry(step).or_default() += sample.seconds;
        let mut merged: BTreeMap<SeriesKey, (Point, f32)> = BTreeMap::new();
        for (subject, point, seconds) in &sample.rows {
            let Some(key) = self.key(subject) else { continue };
            // A pod that ran for part of the window adds only that share to its workload.
            let (point, seconds) = match of {
                Grouping::Workloads => {
                    (Mean { sum: scaled(*point, *seconds), seconds: 0.0 }.over(sample.seconds), sample.seconds)
                }
                _ => (*point, *seconds),
            };
            let entry = merged.entry(key).or_default();
            *entry = (entry.0.merge(point, of), entry.1.max(seconds));
        }
        for (key, (point, seconds)) in merged {
            let steps = self.series.entry(key).or_default();
            self.points += usize::from(!steps.contains_key(&step));
            steps.entry(step).or_default().add(point, seconds);
        }
        if self.points > POINTS_LIMIT { Err(too_many_points()) } else { Ok(()) }
    }

    pub fn finish(self) -> Vec<Series> {
        let point = |(at_ms, mean): (i64, Mean)| {
            let measured = self.measured.get(&at_ms).filter(|_| self.query.of == Grouping::Workloads);
            Point { at_ms, ..mean.over(measured.copied().unwrap_or(mean.seconds)) }
        };
        self.series
            .into_iter()
            .map(|(key, steps)| Series { key, points: steps.into_iter().map(point).collect() })
            .collect()
    }
}
