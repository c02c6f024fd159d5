//! A container's definition: its name and image. A change of the image restarts it, whatever the restart policy.
//! <https://kubernetes.io/docs/concepts/workloads/pods/#pod-update-and-replacement>

use super::backoff::Backoff;
use super::machine::Out;
use super::state::{Image, PodState, Role, Run, container, containers};
use super::stop;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::sync::Arc;

/// Hash of the definition. Other changes of a pod's spec either do not affect a running container or are applied in
/// place.
pub fn hash(container: &Container) -> String {
    let made_of = [container.name.as_str(), container.image.as_deref().unwrap_or_default()].join(" ");
    format!("{:x}", kubus_proto::names::fnv32a(made_of.as_bytes()))
}

/// Name of a container's image.
pub(super) fn image(pod: &Pod, index: usize) -> String {
    container(pod, index).and_then(|container| container.image.clone()).unwrap_or_default()
}

/// Applies a newer pod object. A changed image resets the container's image state and backoffs.
pub(super) fn take(state: &mut PodState, pod: Arc<Pod>) {
    let old = std::mem::replace(&mut state.pod, pod);
    for (index, container) in state.containers.iter_mut().enumerate() {
        if image(&old, index) == image(&state.pod, index) {
            continue;
        }
        (container.backoff, container.image_backoff) = (Backoff::default(), Backoff::default());
        (container.waiting, container.retry_at) = (None, None);
        // The result of a fetch in flight carries its image name, and is discarded then.
        if container.image != Image::InFlight {
            container.image = Image::Unknown;
        }
    }
}

/// Restarts containers whose definition changed.
pub(super) fn run(state: &mut PodState, now: Timestamp, out: &mut Out) {
    let pod = state.pod.clone();
    for (index, (container, role)) in containers(&pod).enumerate() {
        let Some(Run::Running(running)) = state.containers.get(index).map(|c| &c.run) else { continue };
        let is_same = running.hash.is_empty() || running.hash == hash(container);
        // An init container does its work once, as it was begun.
        if is_same || running.stop.is_some() || role == Role::Init {
            continue;
        }
        state.containers[index].backoff = Backoff::default();
        let message = format!("Container {} definition changed, will be restarted", container.name);
        stop::replace(state, index, message, now, out);
    }
}
