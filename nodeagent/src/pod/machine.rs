//! A pod's state machine: `step(state, event, now)` applies an event and returns the commands to run.
//!
//! Commands depend only on the state, which marks whatever is in flight. So duplicate, late and lost events (which the
//! next relist finds) all converge to the same result.

use super::hook::{self, Hook};
use super::message::{Command, Event, Fetched, Found, ImageFailure, Record, StartFailure};
use super::restart::{self, Wants};
use super::state::{
    Cause, ContainerState, Ended, Image, Intent, PodState, Removal, Role, Run, Running, Sandbox, Verdict, Volumes,
    Waiting, spec,
};
use super::{adopt, definition, ephemeral, interruption, probe, resize, restart_all, stop};
use crate::runtime::{Exit, ImageInfo, Interruption, RunState, SandboxInfo};
use jiff::{SignedDuration, Timestamp};

/// How long a pull's error is shown before its back-off is, in seconds.
const IMAGE_ERROR_SHOWN_S: i64 = 3;
/// How long something that failed (sandbox, volumes, configuration) waits to be tried again, in seconds.
const RETRY_S: i64 = 5;

/// Collects commands and the earliest wake-up time.
#[derive(Default)]
pub(super) struct Out {
    pub(super) commands: Vec<Command>,
    wake: Option<Timestamp>,
}

impl Out {
    pub(super) fn push(&mut self, command: Command) {
        self.commands.push(command);
    }

    pub(super) fn wake(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }

    pub(super) fn record(
        &mut self,
        warning: bool,
        reason: &'static str,
        message: String,
        container: Option<Named<'_>>,
    ) {
        let field_path = container.map_or_else(String::new, |c| c.field_path());
        self.push(Command::Record(Record { warning, reason, message, field_path }));
    }
}

/// A container as events name it.
#[derive(Clone, Copy)]
pub(super) struct Named<'a> {
    pub(super) name: &'a str,
    pub(super) role: Role,
}

impl Named<'_> {
    fn field_path(self) -> String {
        format!("spec.{}{{{}}}", self.role.list(), self.name)
    }
}

pub(super) fn named(state: &PodState, index: usize) -> Named<'_> {
    Named { name: &state.containers[index].name, role: state.containers[index].role }
}

/// Seconds after `now`.
pub(super) fn after(now: Timestamp, seconds: i64) -> Timestamp {
    now.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX)
}

/// Applies `event` to `state` and returns the commands to run.
pub fn step(mut state: PodState, event: Event, now: Timestamp) -> (PodState, Vec<Command>) {
    let mut out = Out::default();
    let finish = fold(&mut state, event, now, &mut out);
    if finish {
        out.push(Command::Finish);
        return (state, out.commands);
    }
    if state.adopted {
        if let Intent::Run = state.intent {
            run(&mut state, now, &mut out);
        }
        if let Intent::Stop { kill_at, cause } = state.intent {
            stop::stop(&mut state, kill_at, cause, now, &mut out);
        }
        probe::run(&mut state, now, &mut out);
    }
    if let Some(at) = out.wake {
        out.push(Command::WakeAt(at));
    }
    (state, out.commands)
}

/// Applies an event; true when the pod's task is finished.
fn fold(state: &mut PodState, event: Event, now: Timestamp, out: &mut Out) -> bool {
    match event {
        Event::Updated(pod) => {
            definition::take(state, pod);
            ephemeral::take_up(state);
            if state.pod.metadata.deletion_timestamp.is_some() {
                stop::intend(state, Cause::Deleted, after(now, state.grace_s()));
            } else if matches!(state.api_phase(), "Succeeded" | "Failed") {
                stop::intend(state, Cause::Settled, after(now, state.grace_s()));
            }
        }
        Event::Vanished { grace_s } => {
            if state.removal == Removal::Done {
                return true;
            }
            stop::intend(state, Cause::Vanished, after(now, grace_s.unwrap_or(state.grace_s())));
        }
        Event::Adopted(found) => adopt::adopt(state, found, now, out),
        Event::Volumes(Ok(())) => state.volumes = Volumes::Ready,
        Event::Volumes(Err(message)) => {
            state.volumes = Volumes::Failed { retry_at: after(now, RETRY_S) };
            out.record(true, "FailedMount", message, None);
        }
        Event::SandboxStarted(Ok(info)) => state.sandbox = Sandbox::Ready(info),
        Event::SandboxStarted(Err(message)) => {
            state.sandbox = Sandbox::Failed { retry_at: after(now, RETRY_S) };
            out.record(true, "FailedCreatePodSandBox", format!("Failed to create pod sandbox: {message}"), None);
        }
        Event::SandboxEnded { id } => {
            if matches!(&state.sandbox, Sandbox::Ready(SandboxInfo { id: known, .. }) if *known == id) {
                state.sandbox = Sandbox::Dead { id, retry_at: None };
                if state.intent == Intent::Run && !restart::wants(state).finished {
                    let message = "Pod sandbox changed, it will be killed and re-created.";
                    out.record(false, "SandboxChanged", message.to_owned(), None);
                }
            }
        }
        Event::SandboxRemoved(result) => {
            if let Sandbox::Removing { id } = &state.sandbox {
                match result {
                    Ok(()) => sandbox_removed(state, out),
                    Err(_) => {
                        state.sandbox = Sandbox::Dead { id: id.clone(), retry_at: Some(after(now, RETRY_S)) };
                    }
                }
            }
        }
        Event::Image { index, name, .. } if name != definition::image(&state.pod, index) => {
            // The spec names another image by now, which must be fetched.
            state.containers[index].image = Image::Unknown;
        }
        Event::Image { index, result, .. } => image(state, index, result, now, out),
        Event::ImageLoaded => {
            for container in &mut state.containers {
                if let Image::Failed { retry_at, .. } = &mut container.image {
                    *retry_at = now;
                }
            }
        }
        Event::Started { index, result } => started(state, index, result, now, out),
        Event::Ended { id, exit, message, interruption } => {
            ended(state, &id, interruption, |image| Ended::new(id.clone(), image, exit, message));
        }
        Event::Lost { id } => ended(state, &id, None, |image| Ended::lost(id.clone(), image, now)),
        Event::Probed { id, kind, outcome } => probe::handle_result(state, &id, kind, outcome, now, out),
        Event::Hooked { id, hook, result } => hook::handle_result(state, &id, hook, result, now, out),
        Event::Removed(result) => {
            state.removal = match result {
                Ok(()) => Removal::Done,
                Err(_) => Removal::Failed { retry_at: after(now, RETRY_S) },
            };
            if state.removal == Removal::Done {
                state.sandbox = Sandbox::None;
            }
        }
        Event::Condemned { verdict, grace_s } => condemn(state, verdict, grace_s, now, out),
        Event::Tick => {}
    }
    false
}

/// Terminates a pod that the node cannot keep. For one that is already terminating, it can only shorten the grace
/// period.
fn condemn(state: &mut PodState, verdict: Verdict, grace_s: i64, now: Timestamp, out: &mut Out) {
    let ends = state.intent != Intent::Run || restart::wants(state).finished;
    if !ends {
        // A node shutdown records no event per pod.
        if verdict.reason != "Terminated" {
            out.record(true, verdict.reason, verdict.message.clone(), None);
        }
        state.verdict = Some(verdict);
    }
    if state.intent != Intent::Run || !ends {
        stop::intend(state, Cause::Failed, after(now, grace_s.min(state.grace_s())));
    }
}

fn sandbox_removed(state: &mut PodState, out: &mut Out) {
    state.sandbox = Sandbox::None;
    state.sandbox_attempt += 1;
    restart_from_init(state, out);
}

/// In a new sandbox, every container that has not finished for good starts again.
pub(super) fn restart_from_init(state: &mut PodState, out: &mut Out) {
    if state.intent != Intent::Run || restart::wants(state).finished {
        return;
    }
    for index in 0..state.containers.len() {
        let Run::Ended(ended) = state.containers[index].run.clone() else { continue };
        if state.containers[index].role.is_init() || restart::restarts(state, index, &ended) {
            retire(&mut state.containers[index], out);
        }
    }
}

/// Makes a container that has exited wait for its next attempt.
pub(super) fn retire(container: &mut ContainerState, out: &mut Out) {
    let Run::Ended(ended) = container.run.clone() else { return };
    // Only the last dead container is kept for its logs.
    if let Some(older) = container.last.replace(ended).filter(|older| !older.id.is_empty()) {
        out.push(Command::RemoveContainer { id: older.id });
    }
    container.attempt += 1;
    container.run = Run::Idle;
    container.waiting = None;
}

fn image(state: &mut PodState, index: usize, result: Result<Fetched, ImageFailure>, now: Timestamp, out: &mut Out) {
    let pod = named(state, index);
    match result {
        Ok(fetched) => {
            out.record(false, "Pulled", fetched.message, Some(pod));
            let container = &mut state.containers[index];
            container.image = Image::Ready(fetched.image);
            container.image_backoff = super::backoff::Backoff::default();
            container.waiting = None;
        }
        Err(failure) => {
            let text = if failure.reason == "ErrImagePull" {
                let image = definition::image(&state.pod, index);
                format!("Failed to pull image \"{image}\": {}", failure.message)
            } else {
                failure.message.clone()
            };
            let reason = match failure.reason {
                "ErrImageNeverPull" => "ErrImageNeverPull",
                "InvalidImageName" => "InspectFailed",
                _ => "Failed",
            };
            out.record(true, reason, text, Some(pod));
            out.record(true, "Failed", format!("Error: {}", failure.reason), Some(pod));
            let container = &mut state.containers[index];
            container.image_backoff.advance(now, now);
            container.waiting = Some(Waiting { reason: failure.reason.to_owned(), message: failure.message.clone() });
            container.image = Image::Failed {
                shown_until: after(now, IMAGE_ERROR_SHOWN_S),
                retry_at: container.image_backoff.until(now).unwrap_or(now),
                message: failure.message,
                reason: failure.reason.to_owned(),
            };
        }
    }
}

fn started(
    state: &mut PodState,
    index: usize,
    result: Result<Box<Found>, StartFailure>,
    now: Timestamp,
    out: &mut Out,
) {
    let who = named(state, index);
    match result {
        Ok(found) => {
            let Found { observed, message, interruption } = *found;
            out.record(false, "Created", format!("Created container: {}", who.name), Some(who));
            out.record(false, "Started", format!("Started container {}", who.name), Some(who));
            let post_start = matches!(observed.state, RunState::Running { .. })
                && hook::start(state, index, &observed.id, Hook::PostStart, out);
            state.containers[index].waiting = None;
            state.containers[index].run = match observed.state {
                RunState::Running { started_at } => {
                    let running = Running::new(&observed, started_at, &state.containers[index]);
                    Run::Running(Running { post_start, ..running })
                }
                RunState::Exited(exit) => {
                    let ended = Ended::new(observed.id, observed.image, exit, message);
                    Run::Ended(interruption::judge(state, index, ended, interruption, false))
                }
                RunState::Created => Run::Idle,
            };
        }
        Err(StartFailure::Create { reason, message }) => {
            out.record(true, "Failed", format!("Error: {message}"), Some(who));
            let container = &mut state.containers[index];
            container.waiting = Some(Waiting { reason: reason.to_owned(), message });
            container.retry_at = Some(after(now, RETRY_S));
            // Nothing was started: the next try is the same attempt.
            container.run = Run::Idle;
        }
        Err(StartFailure::Run { id, exit_code, message }) => {
            out.record(false, "Created", format!("Created container: {}", who.name), Some(who));
            out.record(true, "Failed", format!("Error: {message}"), Some(who));
            let container = &mut state.containers[index];
            let exit = Exit { code: exit_code, oom: false, error: message, started_at: None, finished_at: now };
            container.waiting = None;
            container.run = Run::Ended(Ended::new(id, ImageInfo::default(), exit, String::new()));
        }
    }
}

fn ended(state: &mut PodState, id: &str, interruption: Option<Interruption>, how: impl FnOnce(ImageInfo) -> Ended) {
    for index in 0..state.containers.len() {
        if let Run::Running(running) = &state.containers[index].run
            && running.id == id
        {
            let replaced = running.stop.is_some_and(|stop| stop.replaced);
            let ended = Ended { replaced, ..how(running.image.clone()) };
            let ended = interruption::judge(state, index, ended, interruption, running.stop.is_some());
            let container = &mut state.containers[index];
            container.run = Run::Ended(ended);
            container.waiting = None;
            return;
        }
    }
}

/// What a pod that is to run needs next.
fn run(state: &mut PodState, now: Timestamp, out: &mut Out) {
    if let Some(seconds) = spec(&state.pod).active_deadline_seconds {
        let deadline = after(state.start_time, seconds);
        if deadline <= now && !restart::wants(state).finished {
            let message = "Pod was active on the node longer than the specified deadline".to_owned();
            out.record(false, "DeadlineExceeded", message.clone(), None);
            state.verdict = Some(Verdict { reason: "DeadlineExceeded", message, disrupted: false });
            stop::intend(state, Cause::Failed, after(now, state.grace_s()));
            return;
        }
        if deadline > now {
            out.wake(deadline);
        }
    }
    if restart_all::run(state, now, out) {
        return;
    }
    let wants = restart::wants(state);
    // The work is done, and the dead containers stay for their logs; or a new sandbox is to come.
    if wants.finished || matches!(state.sandbox, Sandbox::Dead { .. }) {
        let kill_at = after(now, state.grace_s());
        if stop::containers(state, kill_at, now, out) {
            stop::drop_sandbox(state, now, out);
        }
        return;
    }
    definition::run(state, now, out);
    resize::run(state, now, out);
    stop::advance(state, now, out);
    prepare(state, &wants, now, out);
    for index in wants.start {
        start(state, index, now, out);
    }
}

fn prepare(state: &mut PodState, wants: &Wants, now: Timestamp, out: &mut Out) {
    if wants.start.is_empty() {
        return;
    }
    let volumes_due = match state.volumes {
        Volumes::None => true,
        Volumes::Failed { retry_at } if retry_at > now => {
            out.wake(retry_at);
            false
        }
        Volumes::Failed { .. } => true,
        Volumes::InFlight | Volumes::Ready => false,
    };
    if volumes_due {
        state.volumes = Volumes::InFlight;
        out.push(Command::PrepareVolumes);
    }
    let sandbox_due = match state.sandbox {
        Sandbox::None => true,
        Sandbox::Failed { retry_at } if retry_at > now => {
            out.wake(retry_at);
            false
        }
        Sandbox::Failed { .. } => true,
        Sandbox::Starting | Sandbox::Ready(_) | Sandbox::Dead { .. } | Sandbox::Removing { .. } => false,
    };
    if sandbox_due {
        state.sandbox = Sandbox::Starting;
        out.push(Command::StartSandbox { attempt: state.sandbox_attempt });
    }
}

/// Advances one container towards its start: backoff, image, start.
fn start(state: &mut PodState, index: usize, now: Timestamp, out: &mut Out) {
    if let Some(at) = state.containers[index].retry_at {
        if at > now {
            out.wake(at);
            return;
        }
        state.containers[index].retry_at = None;
    }
    if in_backoff(state, index, now, out) {
        return;
    }
    let image = match &state.containers[index].image {
        Image::Unknown => {
            state.containers[index].image = Image::InFlight;
            out.push(Command::FetchImage { index });
            return;
        }
        Image::InFlight => return,
        Image::Failed { .. } => {
            image_failed(state, index, now, out);
            return;
        }
        Image::Ready(image) => image.clone(),
    };
    let Sandbox::Ready(sandbox) = state.sandbox.clone() else { return };
    if state.volumes != Volumes::Ready {
        return;
    }
    let processes_of = ephemeral::target(state, index);
    let resources = super::state::container(&state.pod, index).and_then(|c| super::resources::desired(&state.pod, &c));
    let container = &mut state.containers[index];
    container.resources = resources;
    if let Run::Ended(ended) = &container.run {
        let ended = ended.clone();
        container.backoff.advance(ended.exit.finished_at, now);
        container.attempt += 1;
        // The last dead container is kept for its logs, the one before it is not.
        if let Some(older) = container.last.replace(ended).filter(|o| !o.id.is_empty()) {
            out.push(Command::RemoveContainer { id: older.id });
        }
    }
    container.run = Run::Starting;
    // The next start looks for the image again, as its policy says.
    container.image = Image::Unknown;
    out.push(Command::StartContainer { index, attempt: container.attempt, sandbox, image, processes_of });
}

/// Whether an exited container is in backoff. Records that in its state and, once, in an event.
pub(super) fn in_backoff(state: &mut PodState, index: usize, now: Timestamp, out: &mut Out) -> bool {
    let Run::Ended(ended) = &state.containers[index].run else { return false };
    let Some(until) = state.containers[index].backoff.until(ended.exit.finished_at).filter(|until| *until > now) else {
        return false;
    };
    out.wake(until);
    let (name, pod) = (state.containers[index].name.clone(), state.display());
    let text = state.containers[index].backoff.text();
    let message = format!("back-off {text} restarting failed container={name} pod={pod}");
    let waiting = Waiting { reason: "CrashLoopBackOff".to_owned(), message };
    if state.containers[index].waiting.as_ref() != Some(&waiting) {
        state.containers[index].waiting = Some(waiting);
        let message = format!("Back-off restarting failed container {name} in pod {pod}");
        out.record(true, "BackOff", message, Some(named(state, index)));
    }
    true
}

/// Shows a pull's error for a while, then its back-off, then tries again.
fn image_failed(state: &mut PodState, index: usize, now: Timestamp, out: &mut Out) {
    let image = definition::image(&state.pod, index);
    let Image::Failed { shown_until, retry_at, message, reason } = &state.containers[index].image else { return };
    if *retry_at <= now {
        state.containers[index].image = Image::InFlight;
        out.push(Command::FetchImage { index });
        return;
    }
    out.wake(*retry_at);
    if reason != "ErrImagePull" {
        return;
    }
    if *shown_until > now {
        out.wake(*shown_until);
        return;
    }
    let text = format!("Back-off pulling image \"{image}\"");
    let waiting =
        Waiting { reason: "ImagePullBackOff".to_owned(), message: format!("{text}: ErrImagePull: {message}") };
    if state.containers[index].waiting.as_ref() != Some(&waiting) {
        state.containers[index].waiting = Some(waiting);
        out.record(false, "BackOff", text, Some(named(state, index)));
        out.record(true, "Failed", "Error: ImagePullBackOff".to_owned(), Some(named(state, index)));
    }
}
