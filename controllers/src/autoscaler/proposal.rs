//! The replica count for one metric: `ceil(pods × (current value ÷ target value))`, conservative about pods without
//! samples. <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#algorithm-details>

use super::samples::{Sample, Samples};
use crate::{object, pods};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The CPU initialization period, during which a pod's CPU usage is unreliable.
const CPU_START: SignedDuration = SignedDuration::from_mins(5);
/// How long after its start a pod that is not ready counts as never having been.
const FIRST_READINESS: SignedDuration = SignedDuration::from_secs(30);

/// The fraction by which a metric may deviate from its target without scaling.
#[derive(Clone, Copy, Debug)]
pub struct Tolerance {
    /// Above it.
    pub up: f64,
    /// Below it.
    pub down: f64,
}

impl Tolerance {
    /// Whether that is near enough.
    pub fn covers(self, ratio: f64) -> bool {
        ratio >= 1.0 - self.down && ratio <= 1.0 + self.up
    }
}

/// What is wanted of each pod.
#[derive(Clone, Copy, Debug)]
pub enum Goal<'a> {
    /// A percentage of what it requests.
    Utilization {
        /// The percentage.
        percent: i64,
        /// Thousandths that each pod requests.
        requests: &'a BTreeMap<String, i64>,
    },
    /// So many thousandths.
    Average(i64),
}

/// What a metric comes to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// How many pods it asks for.
    pub replicas: i32,
    /// Average of the pods that were measured, in thousandths.
    pub average: i64,
    /// The same as a percentage of requests, where that is the goal.
    pub percent: Option<i32>,
}

/// Pods by the state of their samples.
struct Groups<'a> {
    /// Measured and at work.
    ready: usize,
    /// Starting.
    unready: Vec<&'a str>,
    /// Not measured.
    missing: Vec<&'a str>,
}

fn group<'a>(now: Timestamp, all: &'a [Arc<Pod>], samples: &mut Samples, is_cpu: bool) -> Groups<'a> {
    let mut groups = Groups { ready: 0, unready: Vec::new(), missing: Vec::new() };
    for pod in all {
        let name = object::name(&pod.metadata);
        if object::is_deleting(&pod.metadata) || pods::phase(pod) == "Failed" {
            samples.remove(name);
        } else if pods::phase(pod) == "Pending" {
            samples.remove(name);
            groups.unready.push(name);
        } else {
            match samples.get(name) {
                None => groups.missing.push(name),
                Some(sample) if is_cpu && is_starting(now, pod, sample) => {
                    samples.remove(name);
                    groups.unready.push(name);
                }
                Some(_) => groups.ready += 1,
            }
        }
    }
    groups
}

/// Whether a pod's CPU sample may reflect its startup.
fn is_starting(now: Timestamp, pod: &Pod, sample: &Sample) -> bool {
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    let (Some(ready), Some(started)) = (pods::condition(pod, "Ready"), started) else { return true };
    let is_unready = ready.status == "False";
    let changed = ready.last_transition_time.as_ref().map_or(started.0, |time| time.0);
    if now.duration_since(started.0) < CPU_START {
        let window = SignedDuration::try_from(sample.window).unwrap_or(SignedDuration::ZERO);
        return is_unready || sample.at.duration_since(changed) < window;
    }
    is_unready && changed.duration_since(started.0) < FIRST_READINESS
}

/// The replica count for per-pod samples. Pods without a sample are assumed to oppose the change, and starting pods
/// count as idle when scaling up.
pub fn per_pod(
    now: Timestamp,
    current: i32,
    all: &[Arc<Pod>],
    mut samples: Samples,
    goal: Goal<'_>,
    (is_cpu, tolerance): (bool, Tolerance),
) -> Result<Proposal, String> {
    if all.is_empty() {
        return Err("no pods returned by selector while calculating replica count".to_owned());
    }
    let groups = group(now, all, &mut samples, is_cpu);
    if samples.is_empty() {
        return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
    }
    let mut values: BTreeMap<&str, i64> = samples.iter().map(|(name, s)| (name.as_str(), s.milli)).collect();
    let (ratio, percent) = ratio(&values, goal)?;
    let average = values.values().sum::<i64>() / i64::try_from(values.len()).unwrap_or(1);
    let proposal = |replicas| Proposal { replicas, average, percent };
    let counts_starting = !groups.unready.is_empty() && ratio > 1.0;
    // Exactly on target there is no change that pods without a value could hold back.
    if !counts_starting && (groups.missing.is_empty() || ratio == 1.0) {
        return Ok(proposal(if tolerance.covers(ratio) { current } else { times(ratio, groups.ready) }));
    }
    for name in &groups.missing {
        let value = match goal {
            _ if ratio > 1.0 => 0,
            Goal::Average(wanted) => wanted,
            Goal::Utilization { percent, requests } => {
                requests.get(*name).copied().unwrap_or(0) * percent.max(100) / 100
            }
        };
        values.insert(name, value);
    }
    if counts_starting {
        groups.unready.iter().for_each(|name| {
            values.insert(name, 0);
        });
    }
    let (careful, _) = self::ratio(&values, goal)?;
    let turns = (ratio < 1.0 && careful > 1.0) || (ratio > 1.0 && careful < 1.0);
    let replicas = times(careful, values.len());
    let contradicts = (careful < 1.0 && replicas > current) || (careful > 1.0 && replicas < current);
    Ok(proposal(if tolerance.covers(careful) || turns || contradicts { current } else { replicas }))
}

/// The ratio of the values to the target, and their utilization in percent.
fn ratio(values: &BTreeMap<&str, i64>, goal: Goal<'_>) -> Result<(f64, Option<i32>), String> {
    let total: i64 = values.values().sum();
    match goal {
        Goal::Average(wanted) => {
            let count = i64::try_from(values.len()).unwrap_or(1);
            Ok((fraction(total / count, wanted), None))
        }
        Goal::Utilization { percent, requests } => {
            let requested: i64 = values.keys().filter_map(|name| requests.get(*name)).sum();
            if requested == 0 {
                return Err("no metrics returned matched known pods".to_owned());
            }
            let current = total * 100 / requested;
            Ok((fraction(current, percent), Some(i32::try_from(current).unwrap_or(i32::MAX))))
        }
    }
}

/// The ratio of two amounts. Both fit into a float as exactly as anything here was measured.
pub fn fraction(value: i64, wanted: i64) -> f64 {
    value as f64 / wanted.max(1) as f64
}

/// So many pods times a ratio, rounded up.
pub fn times(ratio: f64, count: usize) -> i32 {
    (ratio * count as f64).ceil().clamp(0.0, f64::from(i32::MAX)) as i32
}

/// The replica count for an object or external metric.
pub fn shared(value: i64, (current, ready): (i32, usize), goal: SharedGoal, tolerance: Tolerance) -> Proposal {
    let count = i64::from(current.max(1));
    let ratio = match goal {
        SharedGoal::Average(wanted) => fraction(value, wanted.saturating_mul(count)),
        SharedGoal::Value(wanted) => fraction(value, wanted),
    };
    let replicas = match goal {
        _ if current > 0 && tolerance.covers(ratio) => current,
        SharedGoal::Average(wanted) => times(fraction(value, wanted), 1),
        SharedGoal::Value(_) if current == 0 => times(ratio, 1),
        SharedGoal::Value(_) => times(ratio, ready),
    };
    Proposal { replicas, average: (value + count - 1) / count, percent: None }
}

/// What is wanted of a metric that belongs to no pod, in thousandths.
#[derive(Clone, Copy, Debug)]
pub enum SharedGoal {
    /// Of each pod.
    Average(i64),
    /// Of all together.
    Value(i64),
}
