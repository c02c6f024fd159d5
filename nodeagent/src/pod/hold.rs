//! Keeps a pod of a held copy or of a drill waiting if the node cannot confine it.

use super::context::Context;
use super::state::{containers, spec, uid};
use super::volumes;
use crate::api::ApiFailure;
use crate::network::policy::hold::Hold;
use crate::node::local_volumes::annotation;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod, Volume, VolumeMount};
use kubus_api::hold::{WHOLE_CLUSTER, is_held};
use kubus_client::stored;
use kubus_proto::request::Method;
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
use kubus_volumes::refuse_mounts_below;
use std::path::Path;
use std::time::Duration;

/// How long a pod that has lost its sandbox waits for the API, before it goes on with the holds that the node knows.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
const UNTIL: &str = "the pod waits until the copy is activated, or the drill replaces the original";

/// Why a pod may not start.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("cannot tell whether the pod belongs to a held copy or a drill: {0}")]
    Unknown(#[from] ApiFailure),
    #[error("a hold cannot confine a pod that uses the host's network; {UNTIL}")]
    HostNetwork,
    #[error("a hold cannot be enforced, because the node agent is not root; {UNTIL}")]
    NotPrivileged,
    #[error("the rules of the pod's hold are not loaded yet")]
    NotLoaded,
}

/// The hold that the pod's rules must have before its containers start. It asks the API, because the node's watch of
/// holds can lag behind its watch of pods. `has_run` says that the pod was admitted here before.
pub(super) async fn admit(context: &Context, pod: &Pod, has_run: bool) -> Result<Hold, Refusal> {
    // A static pod is the host's, and must start without the API.
    if context.network.is_simulated() || context.mirrors.is_static(uid(pod)) {
        return Ok(Hold::None);
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let lookup = async { tokio::try_join!(holds(context, WHOLE_CLUSTER), holds(context, namespace)) };
    let (is_drill, is_copy) = if has_run {
        match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
            Ok(Err(ApiFailure::Unavailable(_))) | Err(_) => return Ok(Hold::None),
            Ok(found) => found?,
        }
    } else {
        lookup.await?
    };
    let hold = match (is_drill, is_copy && namespace != WHOLE_CLUSTER) {
        (_, true) => Hold::Namespace,
        (true, false) => Hold::Cluster,
        (false, false) => return Ok(Hold::None),
    };
    if spec(pod).host_network == Some(true) {
        return Err(Refusal::HostNetwork);
    }
    if !context.network.can_filter() {
        return Err(Refusal::NotPrivileged);
    }
    Ok(hold)
}

async fn holds(context: &Context, namespace: &str) -> Result<bool, ApiFailure> {
    let found = context.api.request(Method::Get, format!("/api/v1/namespaces/{namespace}"), serde_json::Value::Null);
    let found = match found.await {
        // Pods outlast a namespace whose finalizers were removed.
        Err(ApiFailure::Gone) => return Ok(false),
        found => found?,
    };
    let found: Namespace = stored::from_value(&found).map_err(|error| ApiFailure::Refused(error.to_string()))?;
    Ok(is_held(&found.metadata))
}

/// Whether the cluster is a drill.
pub(super) async fn is_drill(context: &Context) -> Result<bool, ApiFailure> {
    Ok(!context.network.is_simulated() && holds(context, WHOLE_CLUSTER).await?)
}

/// Whether a drill would share the pod's volume with its original, past the pod's rules. `persistent` is what its claim is
/// bound to, and `root` has the node's own volumes.
pub(super) fn is_shared_with_original(
    pod: &Pod,
    volume: &Volume,
    persistent: Option<&PersistentVolume>,
    root: &Path,
) -> bool {
    if let Some(host) = &volume.host_path {
        return !is_only_read(pod, volume, host.path.as_ref());
    }
    let Some(PersistentVolume { metadata, spec: Some(spec), .. }) = persistent else { return volume.nfs.is_some() };
    let path = spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path));
    let Some(path) = path.map(Path::new) else { return true };
    if !metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER) {
        let changes_owner = volumes::ownership(pod).is_some() && !volumes::is_read_only(volume);
        return changes_owner || !is_only_read(pod, volume, path);
    }
    // On the original's machine, a restored volume names the original's directory until its own data has arrived.
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    let would_be_created = parent.is_some() && annotation(metadata, CREATE_DIRECTORY).is_some();
    (path.exists() || would_be_created) && parent != root.canonicalize().ok()
}

/// Whether the pod cannot change anything at a path of the host. Even for a read-only mount, a missing path or subPath is
/// created, and sockets, devices and the mounts below it stay writable.
fn is_only_read(pod: &Pod, volume: &Volume, path: &Path) -> bool {
    let is_read_only = |mount: &VolumeMount| {
        let has_sub_path = mount.sub_path.iter().chain(&mount.sub_path_expr).any(|part| !part.is_empty());
        !has_sub_path && (mount.read_only == Some(true) || volumes::is_read_only(volume))
    };
    let mounts = containers(pod).flat_map(|(container, _)| container.volume_mounts.iter().flatten());
    mounts.filter(|mount| mount.name == volume.name).all(is_read_only)
        && (path.is_file() || (path.is_dir() && refuse_mounts_below(path).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn is_shared(volume: &Value, is_read_only: bool, persistent: Option<Value>, root: &Path) -> bool {
        let mounts = json!([{"name": "", "mountPath": "/v", "readOnly": is_read_only}]);
        let pod = from_value(json!({"spec": {"containers": [{"name": "c", "volumeMounts": mounts}]}})).expect("a pod");
        let persistent: Option<PersistentVolume> = persistent.map(|object| from_value(object).expect("a volume"));
        is_shared_with_original(&pod, &from_value(volume.clone()).expect("a volume"), persistent.as_ref(), root)
    }

    #[test]
    fn drill_shares_remote_volumes_and_the_directories_of_another_home() {
        let homes = tempfile::tempdir().expect("a directory");
        let local = |path: &str| json!({"local": {"path": homes.path().join(path)}});
        for home in ["drill", "original"] {
            std::fs::create_dir_all(homes.path().join(home).join("data")).expect("a directory");
        }
        let unused = json!({CREATE_DIRECTORY: "unused"});
        for (spec, annotations, expected) in [
            (local("drill/data"), json!({}), false),
            (local("drill/new"), unused.clone(), false),
            (local("original/data"), json!({}), true),
            (local("original/new"), unused, true),
            (local("absent/data"), json!({}), false),
            (json!({"nfs": {"server": "nas", "path": "/"}}), json!({}), true),
        ] {
            let volume =
                json!({"metadata": {"finalizers": [LOCAL_FINALIZER], "annotations": annotations}, "spec": spec});
            assert_eq!(is_shared(&json!({}), false, Some(volume), &homes.path().join("drill")), expected, "{spec}");
        }
    }

    #[test]
    fn drill_shares_every_host_path_that_its_pod_could_change() {
        let host = tempfile::tempdir().expect("a directory");
        let socket = host.path().join("socket");
        let _listener = std::os::unix::net::UnixListener::bind(&socket).expect("a socket");
        let missing = host.path().join("missing");
        for (path, is_read_only, expected) in [
            (host.path(), false, true),
            (host.path(), true, false),
            (&missing, true, true),
            (&socket, true, true),
            (Path::new("/"), true, true),
        ] {
            let is_shared = |volume: Value, persistent| is_shared(&volume, is_read_only, persistent, &missing);
            let found = [
                is_shared(json!({"hostPath": {"path": path}}), None),
                is_shared(json!({}), Some(json!({"spec": {"hostPath": {"path": path}}}))),
                is_shared(json!({}), Some(json!({"spec": {"local": {"path": path}}}))),
            ];
            assert_eq!(found, [expected; 3], "{path:?} {is_read_only}");
        }
    }
}
