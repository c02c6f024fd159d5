//! Reads the cluster's registry settings, and tries an image's sources in their order.

use super::login::Login;
use super::reference::{self, Reference};
use crate::api::{ApiFailure, NodeApi};
use crate::runtime::{ImageInfo, PullError, Runtime};
use kubus_images::{
    Credentials, Registries, Relay, SECRET_KEY, SECRET_NAME, SECRET_NAMESPACE, Source, Upstream, UpstreamError,
};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Reads the settings for each pull, so that a change needs no restart and an idle node no watch.
pub(crate) struct RegistrySettings {
    api: Arc<dyn NodeApi>,
    last: Mutex<Option<Registries>>,
    /// Exists while the cluster has settings. They have passwords, so they are not written to disk.
    marker: PathBuf,
}

impl RegistrySettings {
    pub fn new(api: Arc<dyn NodeApi>, data_dir: &Path) -> Self {
        Self { api, last: Mutex::default(), marker: data_dir.join("has-registry-settings") }
    }

    /// Without the API, the last settings apply. If they are unknown, no pull goes past the mirrors.
    pub(super) async fn current(&self) -> Result<Registries, PullError> {
        let response = tokio::time::timeout(READ_TIMEOUT, self.api.secret(SECRET_NAMESPACE, SECRET_NAME)).await;
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        match response.unwrap_or_else(|timeout| Err(ApiFailure::Unavailable(timeout.to_string()))) {
            Ok(Some(secret)) => {
                _ = std::fs::write(&self.marker, "");
                let stored = secret.data.unwrap_or_default().remove(SECRET_KEY).unwrap_or_default();
                // The parser's error could quote a password.
                *last = serde_json::from_slice(&stored.0).ok();
                last.clone().ok_or_else(|| {
                    let secret = format!("{SECRET_NAMESPACE}/{SECRET_NAME}");
                    PullError::RegistryUnreachable(format!(
                        "the Secret {secret} is invalid; run: kubus registry set FILE"
                    ))
                })
            }
            Ok(None) => {
                _ = std::fs::remove_file(&self.marker);
                Ok(last.insert(Registries::default()).clone())
            }
            Err(error) if last.is_none() && self.marker.exists() => {
                Err(PullError::RegistryUnreachable(format!("cannot read the cluster's registry settings: {error}")))
            }
            Err(_) => Ok(last.clone().unwrap_or_default()),
        }
    }
}

/// The cluster's credentials for the registry of `image`.
pub(super) fn default_login(registries: &Registries, image: &Reference) -> Option<Login> {
    let Credentials { username, password, identity_token } = registries.credentials(&image.registry)?.clone();
    Some(Login { username, password, identity_token })
}

fn sources(registries: &Registries, image: &Reference, login: Option<&Login>) -> Vec<Source> {
    let credentials = login.cloned().map(|Login { username, password, identity_token }| Credentials {
        username,
        password,
        identity_token,
    });
    registries.sources(&image.registry, reference::path(image), credentials.as_ref())
}

/// The IDs that the first source with this tag has for it. They are empty if every source refuses the name, and `None` if
/// one cannot be reached.
pub(super) async fn published(
    registries: &Registries,
    image: &Reference,
    logins: &[Login],
    architecture: &str,
) -> Option<Vec<String>> {
    let tag = image.text.rsplit(':').next().unwrap_or_default();
    let mut all: Vec<Source> = logins.iter().flat_map(|login| sources(registries, image, Some(login))).collect();
    all.extend(sources(registries, image, None));
    let mut result = Some(Vec::new());
    for source in all {
        match Box::pin(kubus_images::config_digests(source, tag, architecture)).await {
            Ok(ids) => return Some(ids),
            Err(UpstreamError::Unreachable(_)) => result = None,
            Err(UpstreamError::Refused(_)) => {}
        }
    }
    result
}

/// Pulls from the first source that has the image. `plain_pull` is Docker's own pull from the image's registry.
pub(super) async fn pull(
    runtime: &dyn Runtime,
    registries: &Registries,
    image: &Reference,
    login: Option<&Login>,
    plain_pull: impl Future<Output = Result<ImageInfo, PullError>>,
) -> Result<ImageInfo, PullError> {
    let mut sources = sources(registries, image, login);
    let plain = sources.pop_if(|source| source.is_plain_pull);
    if sources.is_empty() && plain.is_some() {
        return plain_pull.await;
    }
    let mut failures = Vec::new();
    for source in sources {
        let url = source.url.clone();
        match Box::pin(pull_through_relay(runtime, source, image)).await {
            Ok(pulled) => {
                tracing::info!(image = image.text, url, "pulled an image");
                return Ok(pulled);
            }
            Err(error) => {
                tracing::warn!(image = image.text, url, %error, "cannot pull an image from this source");
                failures.push((url, error));
            }
        }
    }
    if let Some(source) = plain {
        match plain_pull.await {
            Ok(pulled) => return Ok(pulled),
            Err(error) => failures.push((source.url, error)),
        }
    }
    Err(combined(&failures))
}

/// Opening the source confirms access, also for a digest that Docker then serves from its cache.
async fn pull_through_relay(runtime: &dyn Runtime, source: Source, image: &Reference) -> Result<ImageInfo, PullError> {
    let separator = if image.text.contains('@') { '@' } else { ':' };
    let version = image.text.rsplit(separator).next().unwrap_or_default();
    let upstream = Upstream::open(source, version).await.map_err(|error| match error {
        UpstreamError::Unreachable(text) => PullError::RegistryUnreachable(text),
        UpstreamError::Refused(text) => PullError::Refused(text),
    })?;
    let relay = Relay::start(upstream).await;
    let relay = relay.map_err(|error| PullError::Refused(format!("cannot listen on loopback: {error}")))?;
    let result = runtime.pull_as(&format!("{}{separator}{version}", relay.repository), &image.text).await;
    result.map_err(|error| match (error, relay.failure()) {
        (PullError::Refused(text), Some(reason)) if !text.contains(reason) => {
            PullError::Refused(format!("{reason} ({text})"))
        }
        (error, _) => error,
    })
}

/// Whether `reference` finds `image` before its pull through a relay has given it its name and its access records.
pub(super) fn is_unfinished(reference: &Reference, image: &ImageInfo) -> bool {
    let is_temporary = |name: &String| Relay::address_in(name).is_some();
    let is_by_id = reference.text.starts_with("sha256:");
    is_temporary(&reference.text) || is_by_id && image.digest.iter().chain([&image.reference]).any(is_temporary)
}

/// Removes the temporary names that a crash or a cancelled pull has left, and with them their images.
pub(super) async fn remove_abandoned(runtime: &dyn Runtime) {
    for name in runtime.images().await.into_iter().flatten().flat_map(|image| image.names) {
        // Another node on this daemon may be pulling.
        if Relay::address_in(&name).is_some_and(|address| std::net::TcpListener::bind(address).is_ok())
            && let Err(error) = runtime.remove_image(&name).await
        {
            tracing::warn!(name, %error, "cannot remove the image of an interrupted pull");
        }
    }
}

/// Names every source. The last one decides the kind, since a mirror's miss says nothing about the image.
fn combined(failures: &[(String, PullError)]) -> PullError {
    let text = failures.iter().map(|(url, error)| format!("{url}: {error}")).collect::<Vec<_>>().join("; ");
    match failures.last() {
        Some((_, PullError::RegistryUnreachable(_))) => PullError::RegistryUnreachable(text),
        _ => PullError::Refused(text),
    }
}
