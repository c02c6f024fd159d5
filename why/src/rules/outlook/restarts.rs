//! Finds containers that keep crashing, but too slowly for a crash loop, as with a memory leak.

use crate::finding::{Finding, Log};
use crate::health::is_recurring;
use crate::phrase::{Name, Phrase, phrase};
use crate::rules::pod::{Status, is_planned_stop, memory_before_kill};
use crate::rules::pods::can_change_template;
use crate::typed::{OrEmpty, Pod, time};
use crate::view::View;
use kubus_proto::duration::human;
use kubus_proto::pod::statuses;
use kubus_telemetry::{EXITS_RETENTION_S, Exit};
use std::cmp::Reverse;

const OOM_KILLED: &str = "OOMKilled";
/// The fewest incidents in a day that make a finding.
const OOM_KILLS_MINIMUM: usize = 2;
const CRASHES_MINIMUM: usize = 3;
/// The most pods of a workload whose nodes are asked. The others count with the one exit in their status.
const PODS_LIMIT: usize = 3;

struct Crash<'a> {
    pod: Pod<'a>,
    status: Status<'a>,
    exit: Exit,
    /// Whether its node has the earlier exits. An agent of release 0.4.0 does not.
    has_history: bool,
}

impl Crash<'_> {
    fn is_oom_kill(&self) -> bool {
        self.exit.reason == OOM_KILLED
    }

    fn describe(&self, view: &View) -> Phrase {
        let how = match self.exit.code {
            _ if self.is_oom_kill() => phrase!("was OOM-killed"),
            0 => phrase!("failed its liveness probe"),
            code => phrase!("exited with code {}", code),
        };
        let age = human((view.now().as_second() - self.exit.at_s).max(0));
        phrase!("container {} of {} {} {} ago", Name(self.status.name), self.pod.reference(), how, Name(age))
    }

    /// Adds what the pod still has of this crash.
    fn explain(&self, view: &View, mut finding: Finding) -> Finding {
        let Self { pod, status, .. } = *self;
        let mut log = Log::from_container(pod, status.name, time(&status.previous.started_at));
        log.previous = true;
        log.run.until = status.running_since();
        finding.log = Some(log);
        finding = finding.next(format!("{} -c {} --previous", pod.reference().command("logs"), status.name));
        if self.is_oom_kill() && can_change_template(&pod.workload()) {
            finding = finding.next(format!(
                "{} -c {} --limits=memory=SIZE",
                pod.workload().command("set resources"),
                status.name
            ));
        }
        let shows_usage = status.previous.reason.or_empty() == OOM_KILLED && !view.cache.is_routine;
        finding.evidence(shows_usage.then(|| memory_before_kill(view, pod, status.name, status.previous)).flatten())
    }
}

/// A worker may exit with 0 on purpose, but so does a server that its liveness probe stops.
fn is_crash(view: &View, pod: Pod, exit: &Exit) -> bool {
    let fails_probe = || {
        let start = format!("Container {} failed liveness probe", exit.container);
        view.events(&pod).iter().any(|event| event.message.starts_with(&start))
    };
    view.now().as_second() - exit.at_s < EXITS_RETENTION_S
        && !is_planned_stop(&exit.reason)
        && exit.reason != "ContainerStatusUnknown"
        && (exit.code != 0 || exit.reason == OOM_KILLED || fails_probe())
}

/// The crashes of the last day, oldest first. Pods without a recent restart cost no request.
fn crashes<'a>(view: &View, pods: &[Pod<'a>]) -> Vec<Crash<'a>> {
    let last_exit = |pod: &Pod| pod.statuses().filter_map(|status| time(&status.previous.finished_at)).max();
    let mut restarted: Vec<Pod> =
        pods.iter().copied().filter(|pod| view.age(last_exit(pod)) < EXITS_RETENTION_S).collect();
    restarted.sort_by_key(|pod| Reverse(last_exit(pod)));
    let mut crashes = Vec::new();
    for (index, pod) in restarted.into_iter().enumerate() {
        let is_asked = index < PODS_LIMIT && pod.statuses().any(|status| status.restarts > 1);
        let mut exits = if is_asked { view.exits(pod) } else { Vec::new() };
        let has_history = !is_asked || !exits.is_empty();
        let unrecorded: Vec<Exit> =
            statuses(pod.whole).filter_map(Exit::from_status).filter(|exit| !exits.contains(exit)).collect();
        exits.extend(unrecorded);
        for exit in exits.into_iter().filter(|exit| is_crash(view, pod, exit)) {
            let status = pod.statuses().find(|status| status.name == exit.container);
            crashes.extend(status.map(|status| Crash { pod, status, exit, has_history }));
        }
    }
    crashes.sort_by_key(|crash| crash.exit.at_s);
    crashes
}

pub fn of_pods(view: &View, pods: &[Pod], (ready, wanted): (i32, i32)) -> Option<Finding> {
    let crashes = crashes(view, pods);
    let latest = crashes.last()?;
    let now_s = view.now().as_second();
    let finding = |reason: &str, what: Phrase, last: &Crash| {
        let summary = phrase!("has {} of {} pods ready, but {}; {}", ready, wanted, what, last.describe(view));
        Some(last.explain(view, Finding::unhealthy(reason, summary)))
    };
    let oom_kills: Vec<&Crash> = crashes.iter().filter(|crash| crash.is_oom_kill()).collect();
    for (reason, verb, minimum, counted) in [
        ("RepeatedOOMKills", "ran out of memory", OOM_KILLS_MINIMUM, oom_kills),
        ("RepeatedCrashes", "crashed", CRASHES_MINIMUM, crashes.iter().collect()),
    ] {
        if is_recurring(counted.iter().map(|crash| crash.exit.at_s).collect(), minimum, now_s) {
            let span = human(now_s - counted.first()?.exit.at_s);
            return finding(reason, phrase!("{} {} times in {}", verb, counted.len(), Name(span)), counted.last()?);
        }
    }
    // Without the node's history, the restart count is the only sign of earlier kills.
    let is_probably_repeated = !latest.has_history && latest.is_oom_kill() && latest.status.restarts >= CRASHES_MINIMUM;
    if is_probably_repeated && is_recurring(vec![latest.exit.at_s], 1, now_s) {
        return finding("RepeatedOOMKills", phrase!("restarted {} times", latest.status.restarts), latest);
    }
    Some(Finding::healthy("").evidence([latest.describe(view)]))
}
