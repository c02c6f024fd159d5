//! Schedules probes, counts their results against the thresholds, and acts on failures.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#container-probes>

use super::machine::{Out, after, named};
use super::message::Command;
use super::state::{Intent, PodState, Run, Running, Sandbox};
use super::{restart, stop};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Probe};

/// Default `periodSeconds`.
const DEFAULT_PERIOD_S: i64 = 10;
/// Default `failureThreshold`.
const DEFAULT_FAILURES: u32 = 3;

/// What a probe is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Whether the application has started; the other probes wait for it.
    Startup,
    /// Whether it still works; if not, the container is started again.
    Liveness,
    /// Whether it can serve; if not, services leave it out.
    Readiness,
}

impl Kind {
    /// As events write it.
    pub fn title(self) -> &'static str {
        match self {
            Kind::Startup => "Startup",
            Kind::Liveness => "Liveness",
            Kind::Readiness => "Readiness",
        }
    }

    /// The container's probe of this kind.
    pub fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Kind::Startup => container.startup_probe.as_ref(),
            Kind::Liveness => container.liveness_probe.as_ref(),
            Kind::Readiness => container.readiness_probe.as_ref(),
        }
    }
}

/// The result of one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The container is fine.
    Success,
    /// It succeeded with a warning.
    Warning(String),
    /// It is not.
    Failure(String),
    /// The probe could not be run, which counts as neither success nor failure.
    Error(String),
}

/// One probe of one run of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tracker {
    kind: Kind,
    initial_delay_s: i64,
    period_s: i64,
    success_threshold: u32,
    failure_threshold: u32,
    grace_s: Option<i64>,
    /// Not before this moment; none before the first try.
    next_at: Option<Timestamp>,
    in_flight: bool,
    /// The last result and its consecutive count.
    row: (bool, u32),
    /// The probe's state, once a threshold was reached.
    verdict: Option<bool>,
}

impl Tracker {
    fn new(kind: Kind, probe: &Probe) -> Self {
        let at_least_one = |n: Option<i32>| n.and_then(|n| u32::try_from(n).ok()).filter(|n| *n > 0);
        Self {
            kind,
            initial_delay_s: probe.initial_delay_seconds.unwrap_or(0).into(),
            period_s: probe.period_seconds.filter(|s| *s > 0).map_or(DEFAULT_PERIOD_S, i64::from),
            success_threshold: at_least_one(probe.success_threshold).unwrap_or(1),
            failure_threshold: at_least_one(probe.failure_threshold).unwrap_or(DEFAULT_FAILURES),
            grace_s: probe.termination_grace_period_seconds,
            next_at: None,
            in_flight: false,
            row: (false, 0),
            verdict: None,
        }
    }

    /// Counts a result; true if the state changed.
    fn count(&mut self, success: bool) -> bool {
        self.row = if self.row.0 == success { (success, self.row.1 + 1) } else { (success, 1) };
        let needed = if success { self.success_threshold } else { self.failure_threshold };
        if self.row.1 < needed || self.verdict == Some(success) {
            return false;
        }
        self.verdict = Some(success);
        true
    }
}

/// The probes of one run of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes(Vec<Tracker>);

impl Probes {
    /// Of a container that starts.
    pub fn of(container: &Container) -> Self {
        let kinds = [Kind::Startup, Kind::Liveness, Kind::Readiness];
        Self(kinds.into_iter().filter_map(|kind| Some(Tracker::new(kind, kind.of(container)?))).collect())
    }

    fn holds(&self, kind: Kind) -> bool {
        self.0.iter().find(|t| t.kind == kind).is_none_or(|t| t.verdict == Some(true))
    }

    /// Whether the application has started.
    pub fn started(&self) -> bool {
        self.holds(Kind::Startup)
    }

    /// Whether it can serve.
    pub fn ready(&self) -> bool {
        self.started() && self.holds(Kind::Readiness)
    }

    /// Restores the results that a previous agent reported.
    pub fn resume(&mut self, started: bool, ready: bool) {
        for tracker in &mut self.0 {
            let known = match tracker.kind {
                Kind::Startup => started,
                Kind::Readiness => ready,
                Kind::Liveness => false,
            };
            tracker.verdict = tracker.verdict.or(known.then_some(true));
        }
    }
}

/// Starts the probes that are due. A terminating pod gets only readiness probes.
pub(super) fn run(state: &mut PodState, now: Timestamp, out: &mut Out) {
    let Sandbox::Ready(network) = state.sandbox.clone() else { return };
    let ends = state.intent != Intent::Run;
    for (index, container) in state.containers.iter_mut().enumerate() {
        let Run::Running(running) = &mut container.run else { continue };
        if running.post_start {
            continue;
        }
        let (started, stops) = (running.probes.started(), running.stop.is_some());
        for tracker in &mut running.probes.0 {
            let idle = match tracker.kind {
                Kind::Startup => started || ends || stops,
                Kind::Liveness => !started || ends || stops,
                Kind::Readiness => !started,
            };
            if idle || tracker.in_flight {
                continue;
            }
            let due = tracker.next_at.unwrap_or_else(|| after(running.started_at, tracker.initial_delay_s));
            if due > now {
                out.wake(due);
                continue;
            }
            tracker.in_flight = true;
            tracker.next_at = Some(after(now, tracker.period_s));
            let (id, kind, network) = (running.id.clone(), tracker.kind, network.clone());
            out.push(Command::Probe { index, id, kind, network });
        }
    }
}

/// Handles the result of a probe of the container `id`.
pub(super) fn handle_result(
    state: &mut PodState,
    id: &str,
    kind: Kind,
    outcome: Outcome,
    now: Timestamp,
    out: &mut Out,
) {
    let is_it = |run: &Run| matches!(run, Run::Running(Running { id: known, .. }) if known == id);
    let Some(index) = state.containers.iter().position(|c| is_it(&c.run)) else { return };
    let ends = state.intent != Intent::Run;
    let who = named(state, index);
    let title = kind.title();
    let success = match &outcome {
        Outcome::Success => Some(true),
        Outcome::Warning(text) => {
            out.record(true, "ProbeWarning", format!("{title} probe warning: {text}"), Some(who));
            Some(true)
        }
        Outcome::Failure(text) => {
            out.record(true, "Unhealthy", format!("{title} probe failed: {text}"), Some(who));
            Some(false)
        }
        Outcome::Error(text) => {
            let message = format!("{title} probe errored and resulted in unknown state: {text}");
            out.record(true, "Unhealthy", message, Some(who));
            None
        }
    };
    let Run::Running(running) = &mut state.containers[index].run else { return };
    let Some(tracker) = running.probes.0.iter_mut().find(|t| t.kind == kind) else { return };
    tracker.in_flight = false;
    let Some(success) = success else { return };
    let (turned, grace_s) = (tracker.count(success), tracker.grace_s);
    if !turned || success || kind == Kind::Readiness || ends {
        return;
    }
    let name = &state.containers[index].name;
    let mut message = format!("Container {name} failed {} probe", title.to_lowercase());
    let again = restart::after_failure(state, index);
    if again {
        message.push_str(", will be restarted");
    }
    let kill_at = after(now, grace_s.unwrap_or(state.grace_s()));
    stop::begin(state, index, kill_at, message, now, out);
    if let Run::Running(Running { stop: Some(stop), .. }) = &mut state.containers[index].run {
        stop.replaced = again;
    }
}
