//! Keeps a pod of a held copy or of a drill waiting if the node cannot confine it.

use super::context::Context;
use super::state::{spec, uid};
use crate::api::ApiFailure;
use crate::network::policy::hold::Hold;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, Pod};
use kubus_api::hold::{WHOLE_CLUSTER, is_held};
use kubus_client::stored;
use kubus_proto::request::Method;
use kubus_proto::storage::LOCAL_FINALIZER;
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

/// Whether a drill would share this volume with its original, past the pod's rules. `root` has the node's own volumes. On
/// the original's machine, a restored volume names the original's directory until its own data has arrived.
pub(super) fn is_shared_with_original(volume: &PersistentVolume, root: &Path) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let path = spec.local.as_ref().map(|local| &local.path).or(spec.host_path.as_ref().map(|host| &host.path));
    let Some(path) = path.map(Path::new) else { return true };
    let is_provisioned = volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER);
    let parent = path.parent().and_then(|parent| parent.canonicalize().ok());
    is_provisioned && path.exists() && parent != root.canonicalize().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn drill_shares_remote_volumes_and_the_directories_of_another_home() {
        let homes = tempfile::tempdir().expect("a directory");
        let local = |home: &str| {
            let path = homes.path().join(home).join("data");
            std::fs::create_dir_all(&path).expect("a directory");
            json!({"local": {"path": path}})
        };
        for (spec, expected) in [
            (local("drill"), false),
            (local("original"), true),
            (json!({"local": {"path": homes.path().join("absent/data")}}), false),
            (json!({"nfs": {"server": "nas", "path": "/"}}), true),
        ] {
            let volume = json!({"metadata": {"finalizers": [LOCAL_FINALIZER]}, "spec": spec});
            let volume = serde_json::from_value(volume).expect("a volume");
            assert_eq!(is_shared_with_original(&volume, &homes.path().join("drill")), expected, "{spec}");
        }
    }
}
