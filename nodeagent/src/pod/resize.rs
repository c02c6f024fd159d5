//! Changes of a running container's resources: <https://kubernetes.io/docs/tasks/configure-pod-container/resize-container-resources/>.

use super::machine::Out;
use super::message::Command;
use super::state::{PodState, Run, containers};
use super::{resources, stop};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, ResourceRequirements};

/// Resizes running containers whose resources differ from the pod's spec.
pub(super) fn run(state: &mut PodState, now: Timestamp, out: &mut Out) {
    let pod = state.pod.clone();
    for (index, (container, _)) in containers(&pod).enumerate() {
        let Some(Run::Running(running)) = state.containers.get_mut(index).map(|c| &mut c.run) else { continue };
        let desired = resources::desired(&pod, container);
        if running.stop.is_some() || running.resources == desired {
            continue;
        }
        if !needs_restart(container, running.resources.as_ref(), desired.as_ref()) {
            running.resources = desired;
            out.push(Command::Resize { index, id: running.id.clone() });
            continue;
        }
        stop::replace(state, index, format!("Container {} resize requires restart", container.name), now, out);
    }
}

/// Whether the container's `resizePolicy` requires a restart for this change.
fn needs_restart(
    container: &Container,
    before: Option<&ResourceRequirements>,
    after: Option<&ResourceRequirements>,
) -> bool {
    let amounts = |resources: Option<&ResourceRequirements>, name: &str| {
        let of = |list: Option<&std::collections::BTreeMap<_, _>>| list.and_then(|l| l.get(name)).cloned();
        (of(resources.and_then(|r| r.requests.as_ref())), of(resources.and_then(|r| r.limits.as_ref())))
    };
    container.resize_policy.iter().flatten().any(|policy| {
        policy.restart_policy == "RestartContainer"
            && amounts(before, &policy.resource_name) != amounts(after, &policy.resource_name)
    })
}
