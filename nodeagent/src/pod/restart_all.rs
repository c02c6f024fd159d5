//! The restart rule `RestartAllContainers`: every container is killed, and the pod starts again from its first init container
//! in the same sandbox. <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-all-containers>

use super::machine::{Out, in_backoff, retire};
use super::restart::matching_rule;
use super::state::{PodState, Role, Run, Running};
use super::stop;
use jiff::Timestamp;

/// The container whose exit asks for the restart.
pub(super) fn trigger(state: &PodState) -> Option<usize> {
    state.containers.iter().enumerate().position(|(index, container)| {
        let Run::Ended(ended) = &container.run else { return false };
        !ended.replaced && matching_rule(state, index, ended).is_some_and(|rule| rule.action == "RestartAllContainers")
    })
}

/// Advances the restart; true while nothing may be started.
pub(super) fn run(state: &mut PodState, now: Timestamp, out: &mut Out) -> bool {
    let Some(trigger) = trigger(state) else { return false };
    let lasting: Vec<usize> =
        (0..state.containers.len()).filter(|i| state.containers[*i].role != Role::Ephemeral).collect();
    for &index in &lasting {
        let message = format!("Container {} is restarted with all containers of the pod", state.containers[index].name);
        stop::begin(state, index, now, message, now, out);
        if let Run::Running(Running { stop: Some(stop), .. }) = &mut state.containers[index].run {
            stop.replaced = true;
        }
    }
    stop::advance(state, now, out);
    if lasting.iter().any(|index| state.containers[*index].is_live()) || in_backoff(state, trigger, now, out) {
        return true;
    }
    let container = &mut state.containers[trigger];
    if let Run::Ended(ended) = &container.run {
        container.backoff.advance(ended.exit.finished_at, now);
    }
    lasting.into_iter().for_each(|index| retire(&mut state.containers[index], out));
    false
}
