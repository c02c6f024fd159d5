//! Decides, from one poll after another, what becomes of a release. Pure: each decision is a change of the guard's status.

use crate::compare::{Comparison, percent};
use crate::routes::{leads_to, sentence};
use crate::status::Status;
use crate::take_back::{blocked_by_earlier_failure, left_in_members, with_undone_values};
use jiff::{SignedDuration, Timestamp};
use kubus_api::release_guard::{Outcome, ReleaseGuard, RouteResult, Step};
use kubus_why::rollout::{MEMBER_FAILED, MEMBER_UNREACHABLE, Monitor, Stage, Standing, Verdict};
use kubus_why::{Health, Report};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// What a failed object weighs against a mended one although it costs no replica or request, in percentage points.
const FAILED_OBJECT_LOSS: f64 = 25.0;
/// How long a route that failed before the release is watched after the undo. Its outage may have ended since.
pub const RECOVERY_WATCH: SignedDuration = SignedDuration::from_secs(30);
/// Fewer requests in that time do not show that it has.
const RECOVERY_REQUESTS: u64 = 20;

/// One poll.
#[derive(Default)]
pub struct Observation {
    pub now: Timestamp,
    pub standings: Vec<Standing>,
    /// The requests of the watch. Before the watch and after an undo, the latest ones.
    pub routes: Vec<RouteResult>,
    /// Those of its second half, once its time is over.
    pub late_routes: Vec<RouteResult>,
}

/// What the judgement remembers beside the status. Losing it only delays a verdict.
pub struct Judge {
    monitor: Monitor,
    first_poll: Timestamp,
    /// The uids of the pods that were failing then.
    failing_at_first: BTreeSet<String>,
    /// The failures that are no worse than before the release, by object. They must not end the watch of the others.
    tolerated: BTreeMap<usize, String>,
    reported: Vec<String>,
    /// When the reverted objects were first healthy.
    recovered_at: Option<Timestamp>,
}

impl Judge {
    pub fn new(guard: &ReleaseGuard, first: &Observation) -> Self {
        let watched_since = guard.status.step_time.filter(|_| guard.status.step == Step::Watching);
        Self {
            monitor: watched_since.map(|since| Monitor::healthy_since(&first.standings, since)).unwrap_or_default(),
            first_poll: first.now,
            failing_at_first: first.standings.iter().flat_map(|standing| standing.failing_pods.clone()).collect(),
            tolerated: BTreeMap::new(),
            reported: vec![String::new(); first.standings.len()],
            recovered_at: None,
        }
    }

    pub fn step(&mut self, guard: &mut ReleaseGuard, seen: &Observation) {
        self.report_progress(guard, &seen.standings);
        let comparison = Comparison { guard, standings: &seen.standings, routes: &seen.routes };
        self.tolerated.retain(|index, _| comparison.is_no_worse(*index) && !seen.standings[*index].is_superseded);
        let worse_route = comparison.failing_routes().find(|(_, route)| comparison.route_loss(route) > 0.0);
        let worse_route = worse_route.map(|(index, route)| (index, format!("{} (--max-error-rate)", sentence(route))));
        let is_watched = guard.status.time_in_step(seen.now).as_secs() >= guard.spec.watch_seconds.into();
        match (guard.status.step, self.verdict(guard, seen), worse_route) {
            (Step::Recovering, Verdict::Failed(index, failure), _) => {
                guard.status.failed_objects = vec![index];
                finish_undone(guard, Some(failure), seen.now);
            }
            (Step::Recovering, Verdict::Healthy, _) => self.finish_recovery(guard, seen),
            (_, Verdict::Failed(index, failure), _) => self.object_failed(guard, seen, index, failure),
            (Step::Watching, _, Some((index, failure))) => fail(guard, seen, index, failure, 0.0),
            (Step::Waiting, Verdict::Healthy, _) if guard.spec.watch_seconds > 0 => begin_watch(guard, seen),
            (_, Verdict::Healthy, _) if is_watched => self.finish(guard, seen),
            _ => {}
        }
    }

    /// The verdict on the objects whose failure is not tolerated.
    fn verdict(&mut self, guard: &ReleaseGuard, seen: &Observation) -> Verdict {
        let mut standings = seen.standings.clone();
        for index in self.tolerated.keys() {
            standings[*index] = Standing { stage: Stage::Done, ..Standing::default() };
        }
        let verdict = self.monitor.step(&standings, seen.now.duration_since(self.first_poll).unsigned_abs());
        match open_objects(&standings).first() {
            Some(&index) if verdict == Verdict::Waiting && overtime(guard, seen.now).is_some() => {
                let object = &standings[index].report.object;
                Verdict::Failed(
                    index,
                    format!("{object} is not healthy after {} s (--timeout)", guard.spec.timeout_seconds),
                )
            }
            _ => verdict,
        }
    }

    fn object_failed(&mut self, guard: &mut ReleaseGuard, seen: &Observation, index: usize, failure: String) {
        let comparison = Comparison { guard, standings: &seen.standings, routes: &seen.routes };
        if let Some((set, pod)) = blocked_by_earlier_failure(&seen.standings, index, &self.failing_at_first) {
            let message = format!(
                "the release stays, but has not run yet: {set} does not replace pod/{pod}, which was failing before it; \
                 run: kubus delete pod {pod} -n {}",
                set.namespace
            );
            guard.status.failed_objects = vec![index];
            guard.status.finish(Outcome::Kept, &message, seen.now);
        } else if seen.standings[index].is_superseded {
            let consequence = if guard.status.commit.is_empty() { "" } else { ", so nothing was taken back" };
            guard.status.finish(Outcome::Superseded, &format!("{failure}{consequence}"), seen.now);
        } else if waits_for_member(&seen.standings[index]) {
            let message =
                format!("{failure}, because a member is down; the release stays; see: kubus federation status");
            guard.status.failed_objects = vec![index];
            guard.status.finish(Outcome::Kept, &message, seen.now);
        } else if comparison.is_no_worse(index) {
            guard.status.report_progress(&format!("No worse than before the release: {failure}"));
            self.tolerated.insert(index, failure);
        } else {
            fail(guard, seen, index, failure, FAILED_OBJECT_LOSS);
        }
    }

    fn finish_recovery(&mut self, guard: &mut ReleaseGuard, seen: &Observation) {
        let is_first_poll = self.recovered_at.is_none();
        let is_watched = seen.now >= *self.recovered_at.get_or_insert(seen.now) + RECOVERY_WATCH;
        if is_watched || own_routes_before(guard, seen).next().is_none() {
            finish_undone(guard, left_after_undo(guard, seen), seen.now);
        } else if is_first_poll {
            let seconds = RECOVERY_WATCH.as_secs();
            guard.status.report(&format!("Requests failed before the release too; watching them for {seconds} s."));
        }
    }

    /// Ends a release that has made nothing worse.
    fn finish(&self, guard: &mut ReleaseGuard, seen: &Observation) {
        for Standing { report, warning, stage, .. } in &seen.standings {
            if let Some(warning) = warning {
                guard.status.warn(&format!("{} {warning}", report.object));
            }
            if report.health != Health::Healthy && *stage == Stage::Done {
                let unchecked = report.unchecked.first().map(|what| format!("; not checked: {what}"));
                guard.status.warn(&format!("{}{}", state(report), unchecked.unwrap_or_default()));
            }
        }
        let comparison = Comparison { guard, standings: &seen.standings, routes: &seen.routes };
        let object = self.tolerated.iter().find(|(index, _)| seen.standings[**index].stage != Stage::Done);
        // Requests that hung in the earlier pods are counted when they end, which is early in the watch.
        let has_recovered = |route: &RouteResult| {
            find_route(&seen.late_routes, route).is_some_and(|late| percent(late) <= guard.spec.max_error_percent)
        };
        let route = comparison.failing_routes().find(|(_, route)| guard.spec.watches_routes() && !has_recovered(route));
        let route = route.map(|(index, route)| {
            let before = comparison
                .route_before(route)
                .map(|before| format!(", and {} of {} before it", before.failed, before.requests));
            (index, format!("{}{}", sentence(route), before.unwrap_or_default()))
        });
        let Some((index, failure)) = object.map(|(index, failure)| (*index, failure.clone())).or(route) else {
            return guard.status.finish(Outcome::Healthy, "The release is healthy.", seen.now);
        };
        let message =
            format!("the release is not healthy, but stays because the state before it was no better: {failure}");
        guard.status.failed_objects = vec![index];
        guard.status.failure = failure;
        guard.status.finish(Outcome::Kept, &message, seen.now);
    }

    /// Reports the states that have changed, except those of objects that were done from the start.
    fn report_progress(&mut self, guard: &mut ReleaseGuard, standings: &[Standing]) {
        let count = (0..standings.len()).filter(|index| is_awaited(guard, *index)).count();
        let done = count.saturating_sub(open_objects(standings).len());
        for (standing, reported) in standings.iter().zip(&mut self.reported) {
            let line = state(&standing.report);
            if line != *reported && !(reported.is_empty() && standing.stage == Stage::Done) {
                guard.status.report_progress(&format!("[{done}/{count}] {line}"));
                *reported = line;
            }
        }
    }
}

/// Whether only an outage of a federation's member keeps a workload from being done. An undo would not end that.
fn waits_for_member(standing: &Standing) -> bool {
    let reason = standing.report.cause.as_ref().map_or("", |cause| cause.reason.as_str());
    standing.stage == Stage::Waiting
        && standing.crashes.is_empty()
        && [MEMBER_FAILED, MEMBER_UNREACHABLE].contains(&reason)
}

pub fn is_awaited(guard: &ReleaseGuard, index: usize) -> bool {
    if guard.status.step == Step::Recovering {
        guard.status.awaited_objects.contains(&index)
    } else {
        !guard.spec.objects[index].pruned
    }
}

/// How long ago the current step's timeout expired.
pub fn overtime(ReleaseGuard { spec, status, .. }: &ReleaseGuard, now: Timestamp) -> Option<Duration> {
    let watch = if status.step == Step::Watching { spec.watch_seconds } else { 0 };
    let limit = Duration::from_secs(u64::from(spec.timeout_seconds) + u64::from(watch));
    status.time_in_step(now).checked_sub(limit).filter(|_| spec.timeout_seconds > 0)
}

/// The objects that are not done, workloads first.
fn open_objects(standings: &[Standing]) -> Vec<usize> {
    let mut open: Vec<usize> = (0..standings.len()).filter(|index| standings[*index].stage != Stage::Done).collect();
    open.sort_by_key(|index| !standings[*index].is_provider);
    open
}

fn state(Report { object, summary, cause, .. }: &Report) -> String {
    let cause = cause.as_ref().filter(|cause| cause.object != *object).map(|cause| format!(" ({})", cause.reason));
    format!("{object} {summary}{}", cause.unwrap_or_default())
}

fn begin_watch(guard: &mut ReleaseGuard, seen: &Observation) {
    let message = format!("Watching for restarts and route errors for {} s.", guard.spec.watch_seconds);
    guard.status.report(&message);
    guard.status.enter(Step::Watching, &message, seen.now);
    if seen.standings.iter().any(|standing| standing.is_placed) {
        guard.status.warn("crashes in the federation's members are watched, but their requests are not counted");
    } else if seen.standings.iter().all(|standing| standing.crashes.is_empty() && standing.services.is_empty()) {
        guard
            .status
            .warn("the release has no running workload, so no restart is seen; apply the workloads that use it too");
    }
}

/// Decides on a release that has made something worse.
fn fail(guard: &mut ReleaseGuard, seen: &Observation, index: usize, failure: String, least_loss: f64) {
    let worse_before = Comparison { guard, standings: &seen.standings, routes: &seen.routes }.worse_before(least_loss);
    let others = if overtime(guard, seen.now).is_some() { open_objects(&seen.standings) } else { Vec::new() };
    let ReleaseGuard { spec, status, .. } = guard;
    status.failed_objects = std::iter::once(index).chain(others.into_iter().filter(|other| *other != index)).collect();
    if status.commit.is_empty() {
        status.finish(Outcome::Kept, &failure, seen.now);
    } else if !spec.taken_back_by.is_empty() {
        let message = format!(
            "{failure}; the release stays, because it was applied again after releaseguard/{} took it back; revert it at its source",
            spec.taken_back_by
        );
        status.finish(Outcome::Kept, &message, seen.now);
    } else if let Some(before) = worse_before {
        let message = format!(
            "{failure}; the release stays, because {before} before it; to go back anyway, run: kubus undo --commit {} --keep-data",
            status.commit
        );
        status.finish(Outcome::Kept, &message, seen.now);
    } else {
        let message = format!("Taking back commit {}.", status.commit);
        status.report(&format!("error: {failure}"));
        status.report(&message);
        status.enter(Step::Undoing, &message, seen.now);
    }
    status.failure = failure;
}

/// What is still wrong although the earlier objects are back and ready.
fn left_after_undo(guard: &ReleaseGuard, seen: &Observation) -> Option<String> {
    if let Some((workload, source)) = with_undone_values(guard, &seen.standings) {
        let restart = format!("kubus rollout restart {workload} -n {}", workload.namespace);
        return Some(format!("{workload} still runs with its values from {source}; run: {restart}"));
    }
    if let Some(left) = left_in_members(guard, &seen.standings) {
        return Some(left);
    }
    let is_healthy =
        |now: &RouteResult| now.requests >= RECOVERY_REQUESTS && percent(now) <= guard.spec.max_error_percent;
    let failing = own_routes_before(guard, seen).find(|route| !find_route(&seen.routes, route).is_some_and(is_healthy));
    failing.map(|route| format!("{} before it too", sentence(route)))
}

/// The routes to the release's objects that failed before it.
fn own_routes_before<'a>(guard: &'a ReleaseGuard, seen: &Observation) -> impl Iterator<Item = &'a RouteResult> {
    guard.status.routes_before.iter().filter(|route| seen.standings.iter().any(|standing| leads_to(route, standing)))
}

fn find_route<'a>(routes: &'a [RouteResult], wanted: &RouteResult) -> Option<&'a RouteResult> {
    let key = (&wanted.namespace, &wanted.route, &wanted.service);
    routes.iter().find(|route| (&route.namespace, &route.route, &route.service) == key)
}

fn finish_undone(guard: &mut ReleaseGuard, left: Option<String>, now: Timestamp) {
    let (outcome, message) = match left {
        Some(left) => (Outcome::UndoneUnhealthy, format!("the release was taken back, but {left}")),
        None => (Outcome::Undone, format!("the release was taken back: {}", guard.status.failure)),
    };
    guard.status.finish(outcome, &message, now);
}
