//! Removes a pod's sandbox, containers, mounts and files.

use super::{pod_directory, uid};
use crate::pod::context::Context;
use crate::pod::message::{Event, Record};
use crate::pod::volumes;
use k8s_openapi::api::core::v1::Pod;
use kubus_volumes::Users;
use std::path::Path;

/// Removes a sandbox; its address may be another pod's from then on. With the last one, the pod's volumes are
/// unmounted, and its emptyDir volumes go unless it `keeps_files`.
pub(crate) async fn tear_down_sandbox(
    context: &Context,
    pod: &Pod,
    id: &str,
    is_last: bool,
    keeps_files: bool,
) -> Event {
    context.network.leave(uid(pod)).await;
    let mut emptied = Ok(());
    if is_last {
        emptied = release(context, pod).await;
    }
    if is_last && !keeps_files {
        for directory in volumes::scratch_directories(pod, &pod_directory(context, pod)) {
            emptied = emptied.and(remove_directory(context, pod, &directory).await);
        }
    }
    let removed = context.runtime.remove(id).await.map_err(|error| error.to_string());
    Event::SandboxRemoved(removed.and(emptied))
}

pub(in crate::pod) async fn remove_container(context: &Context, id: &str) -> Event {
    if let Err(error) = context.runtime.remove(id).await {
        tracing::warn!(%id, %error, "cannot remove dead container");
    }
    Event::Tick
}

/// Removes everything the runtime and the disk have of the pod.
pub(crate) async fn tear_down_pod(context: &Context, pod: &Pod) -> Event {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    if let Err(error) = context.runtime.remove_pod(&uid).await {
        tracing::warn!(%uid, %error, "cannot remove the pod's containers");
        return Event::Removed(Err(error.to_string()));
    }
    context.network.leave(&uid).await;
    // The pod's directory goes last: a restarted agent finds unfinished removals by it.
    if let Err(error) = release(context, pod).await {
        return Event::Removed(Err(error));
    }
    if let Some(host) = &context.host {
        host.logs.remove(&uid);
        host.kubelet_dir.forget(&uid);
    }
    Event::Removed(remove_directory(context, pod, &pod_directory(context, pod)).await)
}

/// Frees the devices of a pod whose containers have exited for good, and unmounts its volumes.
async fn release(context: &Context, pod: &Pod) -> Result<(), String> {
    if let Some(host) = &context.host {
        host.devices.release(uid(pod)).await;
        volumes::setup::tear_down(host, uid(pod)).await.map_err(|error| report_unmount(context, pod, error))?;
    }
    volumes::secrets::remove(&pod_directory(context, pod)).map_err(|error| report_unmount(context, pod, error))?;
    Users::new(&context.node.data_dir).leave(uid(pod)).map_err(|error| report_unmount(context, pod, error))
}

async fn remove_directory(context: &Context, pod: &Pod, directory: &Path) -> Result<(), String> {
    volumes::helper::remove(context.runtime.as_ref(), directory)
        .await
        .map_err(|error| report_unmount(context, pod, error))
}

/// A failure to remove a volume holds up the pod's deletion, so it is reported.
fn report_unmount(context: &Context, pod: &Pod, error: impl std::fmt::Display) -> String {
    tracing::warn!(uid = uid(pod), %error, "cannot remove the pod's volumes");
    let (reason, message) = ("FailedUnmount", error.to_string());
    context.record(pod, Record { warning: true, reason, message, field_path: String::new() });
    error.to_string()
}
