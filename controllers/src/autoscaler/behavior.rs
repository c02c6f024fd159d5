//! An autoscaler's scaling behavior: stabilization windows and rate limits, based on its recent recommendations.
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#configurable-scaling-behavior>

use crate::object::Key;
use k8s_openapi::api::autoscaling::v2::{HPAScalingPolicy, HPAScalingRules, HorizontalPodAutoscalerBehavior};
use kubus_proto::rng::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

/// The longest window that a behavior can have.
const HISTORY: Duration = Duration::from_secs(3_600);
/// The default stabilization window for scaling down.
const SCALE_DOWN_WINDOW_SECONDS: i32 = 300;

/// The result of one evaluation of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recommendation {
    /// When, monotonic.
    pub at: Duration,
    /// The replica count that the metrics recommended.
    pub wanted: i32,
    /// The replica count before scaling.
    pub before: i32,
    /// The replica count after scaling.
    pub replicas: i32,
}

/// The last hour's recommendations of all autoscalers.
#[derive(Debug, Default)]
pub struct Recommendations(Mutex<HashMap<(Key, String), Vec<Recommendation>>>);

impl Recommendations {
    /// One autoscaler's history. An empty one is seeded with `current`, so that a new leader observes a full window
    /// before it acts.
    pub fn of(&self, key: &Key, uid: &str, now: Duration, current: i32) -> Vec<Recommendation> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let history = all.entry((key.clone(), uid.to_owned())).or_default();
        if history.is_empty() {
            history.push(Recommendation { at: now, wanted: current, before: current, replicas: current });
        }
        history.clone()
    }

    /// Discards all history, which is stale after another replica has led.
    pub fn clear(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// When an autoscaler was last evaluated.
    pub fn last(&self, key: &Key, uid: &str) -> Option<Duration> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.get(&(key.clone(), uid.to_owned())).and_then(|history| history.last()).map(|entry| entry.at)
    }

    /// Records a recommendation and drops expired ones.
    pub fn note(&self, key: &Key, uid: &str, entry: Recommendation) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, history| history.last().is_some_and(|last| last.at + HISTORY > entry.at));
        let history = all.entry((key.clone(), uid.to_owned())).or_default();
        history.retain(|old| old.at + HISTORY > entry.at);
        history.push(entry);
    }

    /// Reverts the last scale change, which the API server rejected.
    pub fn take_back(&self, key: &Key, uid: &str) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = all.get_mut(&(key.clone(), uid.to_owned())).and_then(|history| history.last_mut()) {
            last.replicas = last.before;
        }
    }
}

/// The reason and message of a condition.
pub type Why = (&'static str, &'static str);

/// Applies the stabilization windows: scale down no further than the highest recent recommendation, and up no further
/// than the lowest.
pub fn stabilize(
    now: Duration,
    history: &[Recommendation],
    behavior: Option<&HorizontalPodAutoscalerBehavior>,
    (current, wanted): (i32, i32),
) -> (i32, Why) {
    let window = |rules: Option<&HPAScalingRules>, default| {
        let seconds = rules.and_then(|rules| rules.stabilization_window_seconds).unwrap_or(default);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
    };
    let (up, down) = rules(behavior);
    let within =
        |window: Duration| history.iter().filter(move |entry| entry.at + window > now).map(|entry| entry.wanted);
    let least = within(window(up, 0)).fold(wanted, i32::min);
    let most = within(window(down, SCALE_DOWN_WINDOW_SECONDS)).fold(wanted, i32::max);
    let size = current.max(least).min(most);
    let why = match size.cmp(&wanted) {
        std::cmp::Ordering::Equal => ("ReadyForNewScale", "recommended size matches current size"),
        std::cmp::Ordering::Greater => (
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        ),
        std::cmp::Ordering::Less => (
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        ),
    };
    (size, why)
}

fn rules(behavior: Option<&HorizontalPodAutoscalerBehavior>) -> (Option<&HPAScalingRules>, Option<&HPAScalingRules>) {
    (behavior.and_then(|b| b.scale_up.as_ref()), behavior.and_then(|b| b.scale_down.as_ref()))
}

/// Applies the replica bounds and scaling policies. Also returns whether the count was limited, and why.
pub fn limit(
    now: Duration,
    history: &[Recommendation],
    behavior: Option<&HorizontalPodAutoscalerBehavior>,
    (current, wanted): (i32, i32),
    (least, most): (i32, i32),
) -> (i32, bool, Why) {
    let (up, down) = rules(behavior);
    if wanted > current {
        let rate_limit = match behavior {
            // Without a behavior, the legacy rule applies: at most double per evaluation, but allow four replicas.
            None => current.saturating_mul(2).max(4),
            Some(_) => reach(now, history, up, current, true).max(current),
        };
        if wanted > rate_limit.min(most) {
            let why = if rate_limit < most {
                ("ScaleUpLimit", "the desired replica count is increasing faster than the maximum scale rate")
            } else {
                ("TooManyReplicas", "the desired replica count is more than the maximum replica count")
            };
            return (rate_limit.min(most), true, why);
        }
    } else if wanted < current {
        let rate_limit = reach(now, history, down, current, false).min(current);
        if wanted < rate_limit.max(least) {
            let why = if rate_limit > least {
                ("ScaleDownLimit", "the desired replica count is decreasing faster than the maximum scale rate")
            } else {
                ("TooFewReplicas", "the desired replica count is less than the minimum replica count")
            };
            return (rate_limit.max(least), true, why);
        }
    }
    let bounded = wanted.clamp(least, most);
    if bounded < wanted {
        return (
            bounded,
            true,
            ("TooManyReplicas", "the desired replica count is more than the maximum replica count"),
        );
    }
    if bounded > wanted {
        return (bounded, true, ("TooFewReplicas", "the desired replica count is less than the minimum replica count"));
    }
    (wanted, false, ("DesiredWithinRange", "the desired count is within the acceptable range"))
}

/// The furthest replica count that one direction's policies allow. Each starts from the count without the autoscaler's
/// own changes in its period, so manual scaling does not use up the allowance.
fn reach(now: Duration, history: &[Recommendation], rules: Option<&HPAScalingRules>, current: i32, is_up: bool) -> i32 {
    let policy = |kind: &str, value| HPAScalingPolicy { type_: kind.to_owned(), value, period_seconds: 15 };
    let default = if is_up { vec![policy("Pods", 4), policy("Percent", 100)] } else { vec![policy("Percent", 100)] };
    let select = rules.and_then(|rules| rules.select_policy.as_deref()).unwrap_or("Max");
    if select == "Disabled" {
        return current;
    }
    let policies = rules.and_then(|rules| rules.policies.clone()).filter(|all| !all.is_empty()).unwrap_or(default);
    let size = |policy: &HPAScalingPolicy| {
        let period = Duration::from_secs(u64::try_from(policy.period_seconds).unwrap_or(0));
        let recent = history.iter().filter(|entry| entry.at + period > now);
        let own: i64 = recent.map(|entry| i64::from(entry.replicas) - i64::from(entry.before)).sum();
        let start = i64::from(current) - own;
        let value = i64::from(policy.value);
        let size = match (policy.type_.as_str(), is_up) {
            ("Percent", true) => (start * (100 + value) + 99) / 100,
            ("Percent", false) => start * (100 - value) / 100,
            (_, true) => start + value,
            (_, false) => start - value,
        };
        i32::try_from(size.max(0)).unwrap_or(i32::MAX)
    };
    let sizes = policies.iter().map(size);
    // The policy that changes most is the one with the highest size upwards and with the lowest downwards.
    let farthest = if is_up == (select != "Min") { sizes.max() } else { sizes.min() };
    farthest.unwrap_or(current)
}
