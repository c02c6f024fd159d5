//! Seccomp profiles: <https://kubernetes.io/docs/tutorials/security/seccomp/>.
//!
//! A container without one gets Docker's default profile, unless the node has `--seccomp-default=false`.

use super::state::spec;
use super::volumes;
use k8s_openapi::api::core::v1::{Container, Pod};
use std::path::{Path, PathBuf};

/// The directory of `Localhost` profiles, in the kubelet directory and in the agent's data directory.
const DIRECTORY: &str = "seccomp";
const UNCONFINED: &str = "unconfined";

/// The node's settings for seccomp.
#[derive(Clone, Debug, Default)]
pub struct Seccomp {
    /// A container without a profile runs unconfined.
    pub is_unconfined_by_default: bool,
    /// Is searched for profiles before the data directory.
    pub kubelet_dir: Option<PathBuf>,
}

/// A `Localhost` profile cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[error("cannot load seccomp profile {file:?}: {cause}")]
pub struct ProfileError {
    file: PathBuf,
    cause: String,
}

impl Seccomp {
    /// A container's profile as a Docker option; `None` for Docker's default.
    pub(super) async fn profile(
        &self,
        data_dir: &Path,
        pod: &Pod,
        container: &Container,
    ) -> Result<Option<String>, ProfileError> {
        let own = container.security_context.as_ref();
        let shared = spec(pod).security_context.as_ref().and_then(|s| s.seccomp_profile.as_ref());
        let Some(profile) = own.and_then(|s| s.seccomp_profile.as_ref()).or(shared) else {
            return Ok(self.is_unconfined_by_default.then(|| UNCONFINED.to_owned()));
        };
        match profile.type_.as_str() {
            // Newer Docker daemons would apply a profile to a privileged container; Kubernetes never does.
            _ if own.is_some_and(|own| own.privileged == Some(true)) => Ok(None),
            "Unconfined" => Ok(Some(UNCONFINED.to_owned())),
            "Localhost" => {
                self.load(data_dir, profile.localhost_profile.as_deref().unwrap_or_default()).await.map(Some)
            }
            _ => Ok(None),
        }
    }

    async fn load(&self, data_dir: &Path, name: &str) -> Result<String, ProfileError> {
        let name =
            volumes::relative(name).map_err(|cause| ProfileError { file: name.into(), cause: cause.to_string() })?;
        let [first, second] =
            [self.kubelet_dir.as_deref().unwrap_or(data_dir), data_dir].map(|root| root.join(DIRECTORY).join(&name));
        let file = if !first.exists() && second.exists() { second } else { first };
        tokio::fs::read_to_string(&file).await.map_err(|cause| ProfileError { file, cause: cause.to_string() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[tokio::test]
    async fn profiles_come_from_the_kubelet_directory_first() {
        let root = tempfile::tempdir().expect("a directory");
        for (directory, name) in [("kubelet", "both"), ("data", "both"), ("data", "old")] {
            let profiles = root.path().join(directory).join(DIRECTORY);
            std::fs::create_dir_all(&profiles)
                .and_then(|()| std::fs::write(profiles.join(name), directory))
                .expect("a file");
        }
        let node = Seccomp { is_unconfined_by_default: true, kubelet_dir: Some(root.path().join("kubelet")) };
        let local = |name: &str| json!({"type": "Localhost", "localhostProfile": name});
        for (profile, expected) in [
            (Value::Null, Some(Some(UNCONFINED))),
            (json!({"type": "RuntimeDefault"}), Some(None)),
            (local("both"), Some(Some("kubelet"))),
            (local("old"), Some(Some("data"))),
            (local("missing"), None),
            (local("../seccomp/both"), None),
        ] {
            let pod = json!({"spec": {"securityContext": {"seccompProfile": profile}, "containers": []}});
            let pod = serde_json::from_value(pod).expect("a pod");
            let found = node.profile(&root.path().join("data"), &pod, &Container::default()).await.ok();
            assert_eq!(found.as_ref().map(Option::as_deref), expected, "{profile}");
        }
    }
}
