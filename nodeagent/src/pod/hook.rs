//! The postStart and preStop hooks of containers.
//! <https://kubernetes.io/docs/concepts/containers/container-lifecycle-hooks/>

use super::machine::{Out, after, named};
use super::message::Command;
use super::state::{PodState, Run, Running, Sandbox, containers};
use super::stop;
use crate::runtime::SandboxInfo;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, LifecycleHandler};

/// When a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hook {
    /// Once the container's process was started.
    PostStart,
    /// Before the container gets its stop signal.
    PreStop,
}

impl Hook {
    /// The container's handler for this hook.
    pub fn of(self, container: &Container) -> Option<&LifecycleHandler> {
        let lifecycle = container.lifecycle.as_ref()?;
        match self {
            Hook::PostStart => lifecycle.post_start.as_ref(),
            Hook::PreStop => lifecycle.pre_stop.as_ref(),
        }
    }
}

/// Starts a hook of the container at `index`, which runs as `id`; false where it has none.
pub(super) fn start(state: &PodState, index: usize, id: &str, hook: Hook, out: &mut Out) -> bool {
    let container = containers(&state.pod).nth(index).map(|(container, _)| container);
    if container.and_then(|c| hook.of(c)).is_none() {
        return false;
    }
    let network = match &state.sandbox {
        Sandbox::Ready(sandbox) => sandbox.clone(),
        _ => SandboxInfo::default(),
    };
    out.push(Command::Hook { index, id: id.to_owned(), hook, network });
    true
}

/// Handles the result of a hook of the container `id`.
pub(super) fn handle_result(
    state: &mut PodState,
    id: &str,
    hook: Hook,
    result: Result<(), String>,
    now: Timestamp,
    out: &mut Out,
) {
    let is_it = |run: &Run| matches!(run, Run::Running(Running { id: known, .. }) if known == id);
    let Some(index) = state.containers.iter().position(|c| is_it(&c.run)) else { return };
    let who = named(state, index);
    // The error may contain secrets, so it goes only to the agent's log.
    if result.is_err() {
        let (reason, message) = match hook {
            Hook::PostStart => ("FailedPostStartHook", "PostStartHook failed"),
            Hook::PreStop => ("FailedPreStopHook", "PreStopHook failed"),
        };
        out.record(true, reason, message.to_owned(), Some(who));
    }
    match hook {
        Hook::PostStart => {
            if let Run::Running(running) = &mut state.containers[index].run {
                running.post_start = false;
            }
            if result.is_err() {
                let kill_at = after(now, state.grace_s());
                stop::begin(state, index, kill_at, "FailedPostStartHook".to_owned(), now, out);
            }
        }
        Hook::PreStop => stop::signal(state, index, now, out),
    }
}
