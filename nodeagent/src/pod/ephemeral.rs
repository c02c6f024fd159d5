//! Ephemeral containers: added to a running pod for debugging, started once and never waited for.
//! <https://kubernetes.io/docs/concepts/workloads/pods/ephemeral-containers/>

use super::state::{ContainerState, PodState, Role, Run, spec};
use k8s_openapi::api::core::v1::{Container, EphemeralContainer, Pod};

/// The ephemeral containers of a pod.
pub fn all(pod: &Pod) -> impl Iterator<Item = &EphemeralContainer> {
    spec(pod).ephemeral_containers.iter().flatten()
}

/// Converts one to an ordinary container.
pub fn as_container(added: &EphemeralContainer) -> Container {
    let it = added.clone();
    Container {
        name: it.name,
        image: it.image,
        image_pull_policy: it.image_pull_policy,
        command: it.command,
        args: it.args,
        working_dir: it.working_dir,
        env: it.env,
        env_from: it.env_from,
        volume_mounts: it.volume_mounts,
        volume_devices: it.volume_devices,
        security_context: it.security_context,
        termination_message_path: it.termination_message_path,
        termination_message_policy: it.termination_message_policy,
        stdin: it.stdin,
        stdin_once: it.stdin_once,
        tty: it.tty,
        ..Container::default()
    }
}

/// Takes up those that were added since the pod was looked at last; none is ever taken away.
pub(super) fn take_up(state: &mut PodState) {
    let pod = state.pod.clone();
    for added in all(&pod) {
        if state.containers.iter().all(|c| c.name != added.name) {
            state.containers.push(ContainerState::new(&as_container(added), Role::Ephemeral));
        }
    }
}

/// Id of the container whose processes the one at `index` is to see.
pub(super) fn target(state: &PodState, index: usize) -> Option<String> {
    let name = &state.containers[index].name;
    let wanted = all(&state.pod).find(|added| added.name == *name)?.target_container_name.as_ref()?;
    let target = state.containers.iter().find(|c| c.name == *wanted)?;
    matches!(target.run, Run::Running(_)).then(|| target.id().map(str::to_owned)).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn conversion_keeps_mounts_and_devices() {
        let added = json!({"name": "debug", "volumeMounts": [{"name": "a", "mountPath": "/a"}],
            "volumeDevices": [{"name": "b", "devicePath": "/dev/b"}]});
        assert_eq!(json!(as_container(&serde_json::from_value(added.clone()).expect("a container"))), added);
    }
}
