//! Applies resources to the cgroups of a pod and of its running containers.

use super::field_path;
use crate::pod::context::Context;
use crate::pod::message::Record;
use crate::pod::resources;
use crate::pod::state::{Role, container as container_at, containers, uid};
use k8s_openapi::api::core::v1::Pod;

/// Configures the pod's cgroup. A failure stops only a pod whose limits depend on it.
pub async fn limit_pod(context: &Context, pod: &Pod) -> Result<(), String> {
    let limits = resources::of_pod(pod);
    let Err(error) = context.runtime.limit_pod(uid(pod), &limits).await else { return Ok(()) };
    let running_together = containers(pod).filter(|(_, role)| *role != Role::Init).count();
    if running_together > 1 && ["cpu", "memory"].iter().any(|name| resources::pod_limit(pod, name).is_some()) {
        return Err(format!("cannot enforce the pod-level limits: {error}"));
    }
    tracing::debug!(uid = uid(pod), %error, "the pod has no cgroup of its own");
    Ok(())
}

/// Raises the pod's limits before a container's, since cgroup v1 refuses a CPU quota above the parent's. For that reason
/// lowering them can fail here; the pod's task sets them again after the containers', and reports the result.
pub(super) async fn make_room(context: &Context, pod: &Pod) {
    if let Err(error) = limit_pod(context, pod).await {
        tracing::debug!(uid = uid(pod), %error, "cannot resize the pod's cgroup before its containers");
    }
}

/// Applies the resources in the pod's spec to a running container.
pub async fn resize(context: &Context, pod: &Pod, index: usize, id: &str) -> Result<(), String> {
    let Some(container) = container_at(pod, index) else { return Ok(()) };
    let limits = resources::requested_limits(pod, &container, context.node.memory_bytes);
    make_room(context, pod).await;
    let result = context.runtime.resize_container(id, &limits).await.map_err(|error| error.to_string());
    let (warning, reason, message) = match &result {
        Ok(()) => (false, "ResizeCompleted", format!("Pod resize completed: container {}", container.name)),
        Err(error) => (true, "ResizeError", format!("Pod resize error: container {}: {error}", container.name)),
    };
    let field_path = field_path(pod, index, &container.name);
    context.record(pod, Record { warning, reason, message, field_path });
    result
}
