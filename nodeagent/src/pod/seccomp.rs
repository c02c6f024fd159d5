//! Seccomp profiles: <https://kubernetes.io/docs/tutorials/security/seccomp/>.
//!
//! A container without one gets Docker's default profile, as with the kubelet's `--seccomp-default`.

use super::context::Context;
use super::state::spec;
use super::volumes;
use k8s_openapi::api::core::v1::{Container, Pod};

/// The directory of `Localhost` profiles in the agent's data directory.
const DIRECTORY: &str = "seccomp";

/// A container's profile as a Docker option; `None` for the default.
pub(super) async fn profile(context: &Context, pod: &Pod, container: &Container) -> Result<Option<String>, String> {
    let own = container.security_context.as_ref().and_then(|s| s.seccomp_profile.as_ref());
    let shared = spec(pod).security_context.as_ref().and_then(|s| s.seccomp_profile.as_ref());
    let Some(profile) = own.or(shared) else { return Ok(None) };
    match profile.type_.as_str() {
        "Unconfined" => Ok(Some("unconfined".to_owned())),
        "Localhost" => {
            let name = profile.localhost_profile.as_deref().unwrap_or_default();
            let file = context.node.data_dir.join(DIRECTORY).join(volumes::relative(name)?);
            let text = tokio::fs::read_to_string(&file).await;
            text.map(Some).map_err(|e| format!("cannot load seccomp profile {:?}: {e}", file.display().to_string()))
        }
        _ => Ok(None),
    }
}
