//! Which containers of a pod are to be started: init containers in order, then the others, by restart policy.
//! <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#restart-policy>

use super::hook::Hook;
use super::state::{ContainerState, Ended, PodState, Role, Run, containers, spec};
use crate::runtime::{Exit, ImageInfo};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::ContainerRestartRule;

/// Exit code of a process that was killed.
const KILLED: i32 = 137;

/// What a pod wants of its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wants {
    /// Containers that are to be started, now or after their back-off.
    pub start: Vec<usize>,
    /// Every init container did its work.
    pub initialized: bool,
    /// Nothing will be started any more and only sidecars may run.
    pub finished: bool,
}

/// The restart policy of a pod, `Always` where it has none.
pub fn policy(state: &PodState) -> &str {
    spec(&state.pod).restart_policy.as_deref().unwrap_or("Always")
}

/// Whether a container that ended so is started again: by its own rules, then its own policy, then the pod's.
/// <https://kubernetes.io/docs/concepts/workloads/pods/pod-lifecycle/#container-restart-rules>
pub fn restarts(state: &PodState, index: usize, ended: &Ended) -> bool {
    let role = state.containers[index].role;
    if matches!(role, Role::Sidecar | Role::Ephemeral) {
        return role == Role::Sidecar;
    }
    let code = ended.exit.code;
    let container = containers(&state.pod).nth(index).map(|(container, _)| container);
    if matching_rule(state, index, ended).is_some_and(|rule| rule.action.starts_with("Restart")) {
        return true;
    }
    match container.and_then(|c| c.restart_policy.as_deref()).unwrap_or(policy(state)) {
        _ if ended.replaced => true,
        "Always" if role == Role::App => true,
        "Always" | "OnFailure" => code != 0,
        _ => false,
    }
}

/// The container's first restart rule that matches its exit code.
pub(super) fn matching_rule<'a>(state: &'a PodState, index: usize, ended: &Ended) -> Option<&'a ContainerRestartRule> {
    let (container, _) = containers(&state.pod).nth(index)?;
    container.restart_policy_rules.iter().flatten().find(|rule| applies(rule, ended.exit.code))
}

fn applies(rule: &ContainerRestartRule, code: i32) -> bool {
    rule.exit_codes.as_ref().is_some_and(|codes| {
        let named = codes.values.iter().flatten().any(|value| *value == code);
        named == (codes.operator == "In")
    })
}

/// Whether a container is started again after it failed in a way that has no exit code yet.
pub fn after_failure(state: &PodState, index: usize) -> bool {
    let exit =
        Exit { code: KILLED, oom: false, error: String::new(), started_at: None, finished_at: Timestamp::UNIX_EPOCH };
    restarts(state, index, &Ended::new(String::new(), ImageInfo::default(), exit, String::new()))
}

/// Whether a container ended and is not started again.
pub fn ended_for_good(state: &PodState, index: usize) -> bool {
    matches!(&state.containers[index].run, Run::Ended(ended) if !restarts(state, index, ended))
}

/// Whether an init container failed and is not started again.
fn init_failed(state: &PodState, index: usize) -> bool {
    let ContainerState { role, run, .. } = &state.containers[index];
    let failed = matches!(run, Run::Ended(ended) if ended.exit.code != 0);
    *role == Role::Init && failed && ended_for_good(state, index)
}

/// Whether later containers must wait for this one's postStart hook, which may prepare something for them.
fn holds_up(state: &PodState, index: usize) -> bool {
    let container = containers(&state.pod).nth(index).map(|(container, _)| container);
    let has_hook = container.is_some_and(|c| Hook::PostStart.of(c).is_some());
    has_hook
        && match &state.containers[index].run {
            Run::Idle => state.containers[index].waiting.is_none(),
            Run::Starting => true,
            Run::Running(running) => running.post_start,
            Run::Ended(_) => false,
        }
}

/// What the pod wants now.
pub fn wants(state: &PodState) -> Wants {
    let mut wants = Wants { initialized: true, ..Wants::default() };
    let apps_began =
        state.containers.iter().any(|c| c.role == Role::App && (!matches!(c.run, Run::Idle) || c.last.is_some()));
    if !apps_began && (0..state.containers.len()).any(|index| init_failed(state, index)) {
        // Whatever was started before it, such as a sidecar, has nothing left to serve.
        return Wants { finished: true, ..Wants::default() };
    }
    // False again when the whole pod restarts, so that the app containers wait for the sidecars once more.
    let apps_are_active = state.containers.iter().any(|c| c.role == Role::App && !matches!(c.run, Run::Idle));
    for (index, container) in state.containers.iter().enumerate().filter(|(_, c)| c.role.is_init()) {
        match (&container.run, container.role) {
            (Run::Running(running), Role::Sidecar) if running.started() => continue,
            // A sidecar that ended once the pod's work began is started again and holds nothing up.
            (_, Role::Sidecar) if apps_are_active => {
                if !container.is_live() {
                    wants.start.push(index);
                }
                continue;
            }
            (Run::Ended(ended), Role::Init) if ended.exit.code == 0 => continue,
            (Run::Idle | Run::Ended(_), _) if !ended_for_good(state, index) => wants.start.push(index),
            _ => {}
        }
        wants.initialized = false;
        wants.finished = ended_for_good(state, index);
        break;
    }
    if wants.initialized {
        let apps = || (0..state.containers.len()).filter(|i| state.containers[*i].role == Role::App);
        wants.finished = apps().all(|i| ended_for_good(state, i));
        let last = apps().find(|i| holds_up(state, *i)).unwrap_or(usize::MAX);
        let due = apps().filter(|i| *i <= last && !state.containers[*i].is_live() && !ended_for_good(state, *i));
        wants.start.extend(due);
    }
    let added = |c: &ContainerState| c.role == Role::Ephemeral && matches!(c.run, Run::Idle);
    wants.start.extend((0..state.containers.len()).filter(|i| added(&state.containers[*i])));
    if wants.finished {
        wants.start.clear();
    }
    wants
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn ended(code: i32) -> Run {
        let exit =
            Exit { code, oom: false, error: String::new(), started_at: None, finished_at: Timestamp::UNIX_EPOCH };
        Run::Ended(Ended::new("x".into(), ImageInfo::default(), exit, String::new()))
    }

    fn state(policy: &str, runs: &[(&str, Run)]) -> PodState {
        let (mut inits, mut apps) = (vec![], vec![]);
        for (name, _) in runs {
            let mut c = serde_json::json!({"name": name});
            match &name[..1] {
                "i" => inits.push(c),
                "s" => {
                    c["restartPolicy"] = "Always".into();
                    inits.push(c);
                }
                _ => apps.push(c),
            }
        }
        let pod = serde_json::json!({"metadata": {}, "spec": {
            "restartPolicy": policy, "initContainers": inits, "containers": apps}});
        let mut state = PodState::new(Arc::new(serde_json::from_value(pod).expect("a pod")), Timestamp::UNIX_EPOCH);
        for (i, (_, run)) in runs.iter().enumerate() {
            state.containers[i].run = run.clone();
        }
        state
    }

    #[test]
    fn containers_start_in_order_and_by_policy() {
        type Row = (&'static str, Vec<(&'static str, Run)>, Vec<usize>, bool);
        let rows: Vec<Row> = vec![
            ("Always", vec![("a", Run::Idle), ("b", Run::Idle)], vec![0, 1], false),
            ("Always", vec![("a", ended(0))], vec![0], false),
            ("OnFailure", vec![("a", ended(0))], vec![], true),
            ("OnFailure", vec![("a", ended(1)), ("b", ended(0))], vec![0], false),
            ("Never", vec![("a", ended(1))], vec![], true),
            ("Never", vec![("a", ended(0)), ("b", Run::Starting)], vec![], false),
            ("Always", vec![("i1", Run::Idle), ("i2", Run::Idle), ("a", Run::Idle)], vec![0], false),
            ("Always", vec![("i1", ended(0)), ("i2", Run::Idle), ("a", Run::Idle)], vec![1], false),
            ("Always", vec![("i1", ended(1)), ("a", Run::Idle)], vec![0], false),
            ("Never", vec![("i1", ended(1)), ("a", Run::Idle)], vec![], true),
            ("Always", vec![("i1", ended(0)), ("a", Run::Idle)], vec![1], false),
            ("Never", vec![("s", Run::Idle), ("a", Run::Idle)], vec![0], false),
            ("Never", vec![("s", Run::Starting), ("a", Run::Idle)], vec![], false),
            ("Never", vec![("s", ended(1)), ("a", Run::Starting)], vec![0], false),
            ("Never", vec![("s", ended(1)), ("a", ended(0))], vec![], true),
            ("Never", vec![("s", ended(0)), ("i", ended(1)), ("a", Run::Idle)], vec![], true),
            ("Never", vec![("s", Run::Starting), ("i", ended(1)), ("a", Run::Idle)], vec![], true),
            ("Always", vec![("s", ended(0)), ("i", ended(1)), ("a", Run::Idle)], vec![0], false),
        ];
        for (policy, runs, start, finished) in rows {
            let wants = wants(&state(policy, &runs));
            assert_eq!((&wants.start, wants.finished), (&start, finished), "{policy} {runs:?}");
        }
    }
}
