//! Finds or pulls an image by its policy: <https://kubernetes.io/docs/concepts/containers/images/#image-pull-policy>.
//!
//! One deliberate deviation: with policy `Always`, an image that is on the host is used when its registry cannot be
//! reached at all (no name, no connection). Kubernetes would not start the container; a cluster that was running when
//! its registry or its way there failed should go on running. The event says that the registry was not asked.

use super::access::{Access, fingerprint};
use super::host_logins;
use super::login::{Login, Logins};
use super::pulled::PulledImages;
use super::reference;
use crate::pod::message::{Fetched, ImageFailure};
use crate::runtime::{ImageInfo, PullError, Runtime, RuntimeError};
use crate::weak_map::WeakMap;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{OnceCell, Semaphore};

/// Pulls at the same time from one registry, so that a slow one does not hold up the others.
const PULLS_IN_FLIGHT: usize = 3;
/// How long a registry that could not be reached is not asked again for an image that is on the host.
const UNREACHABLE_MEMORY: Duration = Duration::from_secs(30);

/// Finds and pulls images for all pods of a node.
pub struct ImageFetcher {
    runtime: Arc<dyn Runtime>,
    /// The node's directory for credentials and access records.
    node_dir: Option<PathBuf>,
    permits: WeakMap<Semaphore>,
    /// Pulls in progress and how long they took, by image and credentials.
    pulls: WeakMap<OnceCell<(Result<ImageInfo, PullError>, Duration)>>,
    unreachable: Mutex<BTreeMap<String, (Instant, String)>>,
    pulled: PulledImages,
}

impl ImageFetcher {
    /// For the images of `runtime`; `pulled` remembers which of them were pulled here.
    pub fn new(runtime: Arc<dyn Runtime>, pulled: PulledImages) -> Self {
        Self {
            runtime,
            node_dir: None,
            permits: WeakMap::default(),
            pulls: WeakMap::default(),
            unreachable: Mutex::default(),
            pulled,
        }
    }

    /// Also uses the host's credentials, and keeps private images from pods without theirs.
    pub(crate) fn with_node_dir(self, directory: &Path) -> Self {
        Self { node_dir: Some(directory.to_owned()), ..self }
    }

    fn access(&self) -> Option<Access> {
        self.node_dir.as_deref().map(Access::new)
    }

    /// Forgets an image that was removed.
    pub(super) fn forget(&self, id: &str) {
        self.pulled.forget(id);
        self.access().inspect(|access| access.forget(id));
    }

    /// The images that were pulled here.
    pub fn pulled(&self) -> &PulledImages {
        &self.pulled
    }

    /// The image `name` under `policy` (empty is the policy Kubernetes would choose), asked for as one of `logins`.
    /// `pulling` is called when a pull begins.
    pub async fn fetch(
        &self,
        name: &str,
        policy: &str,
        logins: &Logins,
        pulling: impl FnOnce(),
    ) -> Result<Fetched, ImageFailure> {
        let Some(reference) = reference::parse(name) else {
            let message = format!(
                "Failed to apply default image tag {name:?}: couldn't parse image name {name:?}: invalid reference format"
            );
            return Err(ImageFailure { reason: "InvalidImageName", message });
        };
        let policy = match policy {
            "" if reference.text.ends_with(":latest") => "Always",
            "" => "IfNotPresent",
            given => given,
        };
        let local = self.runtime.image(&reference.text).await.map_err(|e| inspect_failed(name, &e))?;
        // Whatever becomes of it now, it is not to go before the container is there.
        self.pulled.used(local.iter().map(|image| image.id.as_str()), Timestamp::now());
        let allows = |image: &ImageInfo| {
            self.access().is_none_or(|access| access.allows(&image.id, &reference, &logins.of(&reference)))
        };
        match (local.filter(allows), policy) {
            (Some(image), "IfNotPresent" | "Never") => Ok(present(name, image)),
            (None, "Never") => {
                let message = format!("Container image {name:?} is not present with pull policy of Never");
                Err(ImageFailure { reason: "ErrImageNeverPull", message })
            }
            (Some(image), _) => match self.known_unreachable(&reference.registry) {
                Some(why) => Ok(unreachable(name, image, &why)),
                None => self.pull(name, &reference, Some(image), logins, pulling).await,
            },
            (None, _) => self.pull(name, &reference, None, logins, pulling).await,
        }
    }

    async fn pull(
        &self,
        name: &str,
        reference: &reference::Reference,
        local: Option<ImageInfo>,
        logins: &Logins,
        pulling: impl FnOnce(),
    ) -> Result<Fetched, ImageFailure> {
        let asked = Instant::now();
        pulling();
        let logins = logins.of(reference);
        let key: String = [reference.text.clone()]
            .into_iter()
            .chain(logins.iter().map(|login| fingerprint(reference, login)))
            .collect();
        let shared = self.pulls.get(&key, OnceCell::new);
        let pull = async {
            let permits = self.permits.get(&reference.registry, || Semaphore::new(PULLS_IN_FLIGHT));
            let _permit = permits.acquire().await;
            let began = Instant::now();
            (self.ask(reference, &logins, local.as_ref()).await, began.elapsed())
        };
        let (result, elapsed) = shared.get_or_init(|| pull).await.clone();
        match (result, local) {
            (Ok(image), local) => {
                self.pulled.pulled(&image, &reference.text, local.as_ref(), Timestamp::now());
                let message = format!(
                    "Successfully pulled image {name:?} in {} ({} including waiting). Image size: {} bytes.",
                    duration(elapsed),
                    duration(asked.elapsed()),
                    image.size
                );
                Ok(Fetched { image, message })
            }
            (Err(PullError::RegistryUnreachable(why)), Some(image)) => {
                let mut known = self.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
                known.insert(reference.registry.clone(), (Instant::now(), why.clone()));
                Ok(unreachable(name, image, &why))
            }
            (Err(error), _) => Err(ImageFailure { reason: "ErrImagePull", message: error.to_string() }),
        }
    }

    /// Tries the pod's credentials, then the host's, until the registry accepts one; without any, tries anonymously.
    async fn ask(
        &self,
        reference: &reference::Reference,
        own: &[&Login],
        local: Option<&ImageInfo>,
    ) -> Result<ImageInfo, PullError> {
        let unrecorded = |error| PullError::Refused(format!("cannot record which pods may use the image: {error}"));
        let access = self.access();
        let public =
            local.filter(|image| access.as_ref().is_none_or(|access| !access.is_restricted(&image.id, reference)));
        let _intent = access
            .as_ref()
            .filter(|_| !own.is_empty())
            .map(|access| access.intend(reference))
            .transpose()
            .map_err(unrecorded)?;
        let host = match &self.node_dir {
            Some(directory) => host_logins::of(directory, reference).await,
            None => Vec::new(),
        };
        let mut logins =
            own.iter().map(|login| (Some(*login), true)).chain(host.iter().map(|login| (Some(login), false)));
        let (mut login, mut is_own) = logins.next().unwrap_or((None, false));
        let image = loop {
            match (self.runtime.pull(&reference.text, login).await, logins.next()) {
                (Err(PullError::Refused(_)), Some(next)) => (login, is_own) = next,
                (result, _) => break result?,
            }
        };
        let is_private = is_own && public.is_none_or(|public| public.id != image.id);
        access
            .map(|access| access.grant(&image.id, reference, login.filter(|_| is_private)))
            .transpose()
            .map_err(unrecorded)?;
        Ok(image)
    }

    fn known_unreachable(&self, registry: &str) -> Option<String> {
        let mut known = self.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|_, (since, _)| since.elapsed() < UNREACHABLE_MEMORY);
        known.get(registry).map(|(_, why)| why.clone())
    }
}

fn present(name: &str, image: ImageInfo) -> Fetched {
    Fetched { image, message: format!("Container image {name:?} already present on machine") }
}

fn unreachable(name: &str, image: ImageInfo, why: &str) -> Fetched {
    let message = format!(
        "Container image {name:?} already present on machine; used as it is, its registry cannot be reached: {why}"
    );
    Fetched { image, message }
}

fn inspect_failed(name: &str, error: &RuntimeError) -> ImageFailure {
    ImageFailure { reason: "ImageInspectError", message: format!("Failed to inspect image {name:?}: {error}") }
}

/// As Go writes durations, rounded to milliseconds: `820ms`, `3.615s`, `1m2.5s`.
fn duration(elapsed: Duration) -> String {
    let ms = elapsed.as_millis();
    if ms < 1_000 {
        return format!("{ms}ms");
    }
    let seconds = |ms: u128| {
        let text = format!("{}.{:03}", ms / 1_000, ms % 1_000);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    if ms < 60_000 { format!("{}s", seconds(ms)) } else { format!("{}m{}s", ms / 60_000, seconds(ms % 60_000)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::sim::{SimConfig, SimRuntime};
    use futures::FutureExt;

    #[tokio::test]
    async fn pods_share_a_pull_and_wait_only_for_their_own_registry() {
        let fetcher = ImageFetcher::new(Arc::new(SimRuntime::new(SimConfig::default())), PulledImages::default());
        let (logins, name) = (Logins::default(), "slow.example/app:1");
        let permits = fetcher.permits.get("slow.example", || Semaphore::new(0));
        let mut pulls = [0, 1].map(|_| fetcher.fetch(name, "Always", &logins, || ()).boxed_local());
        assert!(pulls.iter_mut().all(|pull| pull.now_or_never().is_none()));
        assert!(fetcher.fetch("other.example/app:1", "Always", &logins, || ()).await.is_ok());
        permits.add_permits(1);
        let [first, second] = pulls;
        assert!(first.await.is_ok());
        permits.forget_permits(1);
        assert!(second.now_or_never().is_some_and(|result| result.is_ok()), "it needs no permit of its own");
    }

    #[test]
    fn durations_read_like_go() {
        for (ms, text) in [(0, "0ms"), (820, "820ms"), (3_615, "3.615s"), (3_600, "3.6s"), (62_500, "1m2.5s")] {
            assert_eq!(duration(Duration::from_millis(ms)), text);
        }
    }
}
