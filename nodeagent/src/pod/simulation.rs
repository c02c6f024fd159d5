//! What a command does on a simulated node, if its text does not state that: its role decides. Pure.

use super::state::{Role, containers, spec};
use k8s_openapi::api::core::v1::Pod;
use kubus_client::HasMetadata;
use kubus_runtime::sim::stated_program;

/// Helm waits until a pod with this annotation has succeeded.
const HELM_HOOK: &str = "helm.sh/hook";

/// Whether something waits for the container to exit.
pub(super) fn is_task(pod: &Pod, index: usize) -> bool {
    match containers(pod).nth(index) {
        Some((_, Role::Init)) => true,
        Some((_, Role::App)) => {
            let can_finish = matches!(spec(pod).restart_policy.as_deref(), Some("Never" | "OnFailure"));
            let is_of_job = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Job");
            can_finish && (is_of_job || pod.annotation(HELM_HOOK).is_some())
        }
        _ => false,
    }
}

/// The command line to simulate for a task, a probe or a hook.
pub(super) fn task_command(command: &[String], args: &[String]) -> Vec<String> {
    match stated_program(command, args) {
        Some(_) => [command, args].concat(),
        None => vec!["true".to_owned()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn init_containers_jobs_and_helm_hooks_are_tasks() {
        let job = json!({"ownerReferences": [{"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "u"}]});
        let hook = json!({"annotations": {HELM_HOOK: "test"}});
        for (metadata, policy, app_is_task) in
            [(&job, "OnFailure", true), (&hook, "Never", true), (&hook, "Always", false), (&json!({}), "Never", false)]
        {
            let pod = json!({"metadata": metadata, "spec": {"restartPolicy": policy, "containers": [{"name": "app"}],
                "initContainers": [{"name": "init"}, {"name": "sidecar", "restartPolicy": "Always"}]}});
            let pod = serde_json::from_value(pod).expect("a pod");
            assert_eq!([0, 1, 2].map(|index| is_task(&pod, index)), [true, false, app_is_task], "{metadata}");
        }
    }

    #[test]
    fn a_task_succeeds_unless_its_command_states_another_result() {
        let simulated = |script: &str| task_command(&["sh".to_owned(), "-c".to_owned()], &[script.to_owned()]);
        for script in ["chmod 700 /data", "until nc db 1; do sleep 9; done", "curl localhost || exit 1"] {
            assert_eq!(simulated(script), ["true"], "{script}");
        }
        for script in ["exit 1", "false", "sleep infinity"] {
            assert_eq!(simulated(script), ["sh", "-c", script]);
        }
    }
}
