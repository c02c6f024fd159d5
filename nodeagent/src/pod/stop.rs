//! Pod termination: SIGTERM, the grace period, SIGKILL, then removal from the runtime and the API.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#pod-termination>

use super::hook::{self, Hook};
use super::machine::{Out, after, named};
use super::message::Command;
use super::restart;
use super::state::{Cause, ContainerState, Intent, PodState, Removal, Role, Run, Running, Sandbox, Stop, Volumes};
use crate::runtime::SandboxInfo;
use jiff::Timestamp;

/// Seconds before SIGKILL is repeated for a container whose exit was not observed.
const KILL_AGAIN_S: i64 = 10;
/// Seconds between SIGTERM and SIGKILL for a container whose grace period went to its hook or, for a sidecar, to the
/// containers that stop before it.
const LEAST_GRACE_S: i64 = 2;

/// Seconds past the grace period that a volume setup in flight may delay the removal; a disk may hang forever. The next
/// agent removes anything written later.
const VOLUMES_S: i64 = 5;

/// Marks the pod for termination. A later call can only shorten the grace period. `Vanished` takes precedence over
/// `Deleted`, and that over the other causes.
pub(super) fn intend(state: &mut PodState, cause: Cause, kill_at: Timestamp) {
    state.intent = match state.intent {
        Intent::Run => Intent::Stop { kill_at, cause },
        Intent::Stop { kill_at: before, cause: old } => {
            let cause = match (old, cause) {
                (Cause::Vanished, _) | (_, Cause::Vanished) => Cause::Vanished,
                (Cause::Deleted, _) | (_, Cause::Deleted) => Cause::Deleted,
                (Cause::Settled, _) | (_, Cause::Settled) => Cause::Settled,
                (Cause::Failed, Cause::Failed) => Cause::Failed,
            };
            Intent::Stop { kill_at: before.min(kill_at), cause }
        }
    };
}

/// Does what is left to do for a pod that is to end.
pub(super) fn stop(state: &mut PodState, kill_at: Timestamp, cause: Cause, now: Timestamp, out: &mut Out) {
    // A sandbox or volume that is still being created would outlive the removal.
    if !containers(state, kill_at, now, out) || state.sandbox == Sandbox::Starting {
        return;
    }
    let deadline = after(kill_at, VOLUMES_S);
    if state.volumes == Volumes::InFlight && now < deadline {
        return out.wake(deadline);
    }
    let stays = matches!(cause, Cause::Failed | Cause::Settled);
    if stays && !is_evicted(state) {
        drop_sandbox(state, now, out);
        return;
    }
    match state.removal {
        Removal::None => remove(state, out),
        Removal::Failed { retry_at } if retry_at <= now => remove(state, out),
        Removal::Failed { retry_at } => out.wake(retry_at),
        Removal::InFlight => {}
        Removal::Done if stays => {}
        Removal::Done if cause == Cause::Vanished => out.push(Command::Finish),
        Removal::Done => out.push(Command::DeleteFromApi),
    }
}

fn remove(state: &mut PodState, out: &mut Out) {
    state.removal = Removal::InFlight;
    out.push(Command::RemovePod);
}

/// Whether the pod was evicted. Everything is then removed, including its logs, or no disk space would be freed. A
/// restarted agent learns this from the API.
fn is_evicted(state: &PodState) -> bool {
    let told = state.pod.status.as_ref().and_then(|status| status.reason.as_deref());
    state.verdict.as_ref().map(|verdict| verdict.reason).or(told) == Some("Evicted")
}

/// Removes the sandbox of a pod whose containers have ended.
pub(super) fn drop_sandbox(state: &mut PodState, now: Timestamp, out: &mut Out) {
    let id = match &state.sandbox {
        Sandbox::Dead { retry_at: Some(at), .. } if *at > now => return out.wake(*at),
        Sandbox::Ready(SandboxInfo { id, .. }) | Sandbox::Dead { id, .. } => id.clone(),
        Sandbox::None | Sandbox::Starting | Sandbox::Removing { .. } | Sandbox::Failed { .. } => return,
    };
    let is_last = state.intent != Intent::Run || restart::wants(state).finished;
    state.sandbox = Sandbox::Removing { id: id.clone() };
    out.push(Command::RemoveSandbox { id, is_last });
}

/// Stops every container, sidecars after the others and in the reverse order of their start; true when none is left.
pub(super) fn containers(state: &mut PodState, kill_at: Timestamp, now: Timestamp, out: &mut Out) -> bool {
    for index in (0..state.containers.len()).rev() {
        let role = state.containers[index].role;
        let later_live = state.containers[index + 1..].iter().any(ContainerState::is_live);
        // Init containers are over when what comes after them lives.
        if role == Role::Sidecar && later_live {
            continue;
        }
        let message = format!("Stopping container {}", state.containers[index].name);
        begin(state, index, kill_at, message, now, out);
    }
    advance(state, now, out);
    !state.containers.iter().any(|c| c.is_live())
}

/// Begins to stop one container, or shortens what it still has.
pub(super) fn begin(
    state: &mut PodState,
    index: usize,
    kill_at: Timestamp,
    message: String,
    now: Timestamp,
    out: &mut Out,
) {
    let who = named(state, index);
    let Run::Running(running) = &state.containers[index].run else { return };
    let mut running = running.clone();
    match &mut running.stop {
        Some(stop) if kill_at < stop.wanted_by => {
            stop.wanted_by = kill_at;
            stop.kill_at = stop.kill_at.min(kill_at);
        }
        Some(_) => {}
        None => {
            out.record(false, "Killing", message, Some(who));
            let pre_stop = kill_at > now && hook::start(state, index, &running.id, Hook::PreStop, out);
            let is_sidecar = state.containers[index].role == Role::Sidecar;
            // A forced deletion still sends the stop signal, unless the pod itself wants no grace period.
            let is_forced =
                state.grace_s() == 0 && super::state::spec(&state.pod).termination_grace_period_seconds != Some(0);
            let wanted_by = kill_at;
            let kill_at = if is_sidecar || is_forced { kill_at.max(after(now, LEAST_GRACE_S)) } else { kill_at };
            if kill_at > now && !pre_stop {
                out.push(Command::Signal { id: running.id.clone(), signal: stop_signal(state, index, &running) });
            }
            running.stop = Some(Stop { wanted_by, kill_at, killed_at: None, pre_stop, replaced: false });
        }
    }
    state.containers[index].run = Run::Running(running);
}

/// Stops a container in order to restart it, whatever the restart policy.
pub(super) fn replace(state: &mut PodState, index: usize, message: String, now: Timestamp, out: &mut Out) {
    begin(state, index, after(now, state.grace_s()), message, now, out);
    if let Run::Running(Running { stop: Some(stop), .. }) = &mut state.containers[index].run {
        stop.replaced = true;
    }
}

/// Sends the stop signal after the preStop hook, however long that took.
pub(super) fn signal(state: &mut PodState, index: usize, now: Timestamp, out: &mut Out) {
    let Run::Running(running) = &state.containers[index].run else { return };
    let signal = stop_signal(state, index, running);
    let Run::Running(Running { id, stop: Some(stop), .. }) = &mut state.containers[index].run else { return };
    if std::mem::take(&mut stop.pre_stop) {
        stop.kill_at = stop.kill_at.max(after(now, LEAST_GRACE_S));
        out.push(Command::Signal { id: id.clone(), signal });
    }
}

/// The signal that asks a container to end.
fn stop_signal(state: &PodState, index: usize, running: &Running) -> String {
    let spec = super::state::containers(&state.pod).nth(index).map(|(container, _)| container);
    let given = spec.and_then(|c| c.lifecycle.as_ref()?.stop_signal.clone());
    given.or(Some(running.image.stop_signal.clone())).filter(|s| !s.is_empty()).unwrap_or_else(|| "SIGTERM".to_owned())
}

/// Kills the stopping containers whose grace period has expired.
pub(super) fn advance(state: &mut PodState, now: Timestamp, out: &mut Out) {
    for index in 0..state.containers.len() {
        let Run::Running(Running { stop: Some(stop), .. }) = &state.containers[index].run else { continue };
        if stop.pre_stop && stop.kill_at <= now {
            signal(state, index, now, out);
        }
        let Run::Running(Running { id, stop: Some(stop), .. }) = &mut state.containers[index].run else { continue };
        let due = match stop.killed_at {
            None => stop.kill_at,
            Some(killed_at) => after(killed_at, KILL_AGAIN_S),
        };
        if due <= now {
            stop.killed_at = Some(now);
            out.push(Command::Signal { id: id.clone(), signal: "SIGKILL".to_owned() });
            out.wake(after(now, KILL_AGAIN_S));
        } else {
            out.wake(due);
        }
    }
}
