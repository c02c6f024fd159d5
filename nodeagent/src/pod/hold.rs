//! Keeps a pod of a held copy or of a drill waiting if the node cannot confine it.

use super::context::Context;
use super::state::{spec, uid};
use super::volumes;
use crate::api::ApiFailure;
use crate::network::policy::hold::Hold;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeSpec, Pod, Volume};
use kubus_api::internal::hold::{WHOLE_CLUSTER, is_held};
use kubus_client::stored;
use kubus_proto::request::Method;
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
    #[error("the volume {0} may be the original's, since it is not on this host; {UNTIL}")]
    SharedVolume(String),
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
    // A copy gets claims of its own. A drill has the original's, which the host would mount past the pod's rules.
    if is_drill {
        for volume in spec(pod).volumes.iter().flatten() {
            if is_remote(context, namespace, volume).await? {
                return Err(Refusal::SharedVolume(volume.name.clone()));
            }
        }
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

async fn is_remote(context: &Context, namespace: &str, volume: &Volume) -> Result<bool, ApiFailure> {
    let Some(source) = &volume.persistent_volume_claim else { return Ok(volume.nfs.is_some()) };
    let claim = context.api.claim(namespace, &source.claim_name).await?;
    let Some(name) = claim.as_ref().and_then(volumes::bound) else { return Ok(false) };
    let is_on_host = |spec: &PersistentVolumeSpec| spec.local.is_some() || spec.host_path.is_some();
    Ok(context.api.volume(name).await?.and_then(|bound| bound.spec).is_some_and(|spec| !is_on_host(&spec)))
}
