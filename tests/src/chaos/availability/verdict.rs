//! Compares what clients observed during a scenario with its target.

use super::api_clients::{Revisions, Watcher};
use super::bulk::LargeWrite;
use super::catalog::{Scenario, Target};
use super::requests::Tally;
use std::ops::Range;
use std::time::{Duration, Instant};

/// 1.5 times the 5.5 s for which a write of 900 kB delays etcd 3.4 at 5 Mbit/s.
const LARGE_WRITE_LIMIT: Duration = Duration::from_millis(8_250);

impl Target {
    /// The longest interval without a write or an event, and the longest wait of a request at an Ingress.
    pub(super) fn gap_limit(self) -> Duration {
        match self {
            Self::OneFault | Self::BrokenWorker => Duration::from_secs(5),
            Self::SlowLinks => LARGE_WRITE_LIMIT,
            Self::GrayFailure | Self::Resumes => Duration::from_secs(10),
            Self::Progresses => Duration::from_secs(30),
        }
    }

    /// How long a new pod may take to become Ready.
    pub(super) fn pod_limit(self) -> Duration {
        match self {
            Self::OneFault | Self::BrokenWorker | Self::GrayFailure | Self::SlowLinks => Duration::from_secs(15),
            Self::Resumes => Duration::from_secs(25),
            Self::Progresses => Duration::from_secs(60),
        }
    }
}

/// What clients observed.
#[derive(Clone, Debug, Default)]
pub(super) struct Measurements {
    /// The longest interval without a write at the API address.
    pub write_gap: Option<Duration>,
    /// The longest interval in which any one NATS client got no response.
    pub nats_gap: Option<Duration>,
    /// The longest interval without an event, and the watcher that had it.
    pub watch_gap: Option<(Duration, Watcher)>,
    pub new_pod: Option<Duration>,
    /// Through Services, and through the Ingress.
    pub requests: [Tally; 2],
    pub large_write: Option<LargeWrite>,
    pub recovery: Option<Duration>,
    /// The problems that `kubus status` reported during the fault.
    pub status: Option<String>,
    /// The start time, the hosts and their roles, and the machine's load.
    pub context: String,
    /// Failures that need no comparison with a limit.
    pub failures: Vec<String>,
}

impl Measurements {
    /// The longest wait of a request at an Ingress, whether it succeeded or not.
    pub fn ingress_wait(&self) -> Option<Duration> {
        let [_, ingress] = &self.requests;
        ingress.longest_wait
    }
}

/// The result of one scenario.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub(super) scenario: Scenario,
    pub(super) measured: Measurements,
}

impl Verdict {
    /// The targets that were missed. Empty if the scenario passed.
    pub fn violations(&self) -> Vec<String> {
        let measured = &self.measured;
        let target = self.scenario.target;
        let watch = measured.watch_gap.map(|(_, watcher)| format!("{watcher} paused for")).unwrap_or_default();
        let mut violations = measured.failures.clone();
        for (what, duration, limit) in [
            ("writes at the API address paused for", measured.write_gap, target.gap_limit()),
            ("a NATS client got no response for", measured.nats_gap, target.gap_limit()),
            (&watch, measured.watch_gap.map(|(gap, _)| gap), target.gap_limit()),
            ("a request at the Ingress waited for", measured.ingress_wait(), target.gap_limit()),
            ("the new pod took", measured.new_pod, target.pod_limit()),
            ("the large write took", measured.large_write.map(|write| write.duration), LARGE_WRITE_LIMIT),
        ] {
            let excess = duration.filter(|duration| *duration > limit);
            violations.extend(excess.map(|duration| format!("{what} {duration:.1?}; the target is {limit:?}")));
        }
        if measured.large_write.is_some_and(|write| write.elections > 0) {
            violations.push("the large write caused an election".to_owned());
        }
        for (route, Tally { failures, .. }) in ["a Service", "the Ingress"].iter().zip(&measured.requests) {
            let describe = |first| format!("{} requests through {route} failed, first at {first}", failures.len());
            violations.extend(failures.iter().min().map(describe));
        }
        violations
    }
}

/// The longest part of `window` without an entry of `log`.
pub(super) fn longest_gap(log: &Revisions, window: &Range<Instant>) -> Duration {
    let inside = log.iter().map(|(at, _)| *at).filter(|at| window.contains(at));
    let times: Vec<Instant> = [window.start].into_iter().chain(inside).chain([window.end]).collect();
    times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
}

/// Whether a watcher received each acknowledged write once and in order, up to its last event.
pub(super) fn is_gapless(events: &Revisions, writes: &Revisions) -> bool {
    let received: Vec<u64> = events.iter().map(|(_, revision)| *revision).collect();
    let mut due = writes.iter().map(|(_, revision)| revision).filter(|revision| Some(*revision) <= received.last());
    received.is_sorted_by(|earlier, later| earlier < later) && due.all(|revision| received.contains(revision))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::availability::SCENARIOS;

    #[test]
    fn gap_includes_both_ends_of_the_window() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        for (seconds, gap) in [(&[][..], 10), (&[1, 18, 19], 8), (&[11, 13, 25], 7)] {
            let log = seconds.iter().map(|second| (at(*second), 0)).collect();
            assert_eq!(longest_gap(&log, &(at(10)..at(20))).as_secs(), gap);
        }
    }

    #[test]
    fn skipped_repeated_and_reordered_events_are_found() {
        let log = |revisions: &[u64]| revisions.iter().map(|revision| (Instant::now(), *revision)).collect();
        for (events, expected) in [(&[1, 2, 3][..], true), (&[1, 5], false), (&[1, 1, 3], false), (&[3, 1], false)] {
            assert_eq!(is_gapless(&log(events), &log(&[1, 3, 5])), expected, "{events:?}");
        }
    }

    #[test]
    fn limit_depends_on_the_target() {
        for (target, count) in [(Target::OneFault, 3), (Target::GrayFailure, 0), (Target::Resumes, 0)] {
            let gap = Duration::from_secs(6);
            let measured = Measurements {
                write_gap: Some(gap),
                watch_gap: Some((gap, Watcher::ApiAddress)),
                requests: [Tally::default(), Tally { longest_wait: Some(gap), ..Tally::default() }],
                ..Measurements::default()
            };
            assert_eq!(Verdict { scenario: Scenario { target, ..SCENARIOS[0] }, measured }.violations().len(), count);
        }
    }
}
