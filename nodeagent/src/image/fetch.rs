//! Finds or pulls an image by its policy: <https://kubernetes.io/docs/concepts/containers/images/#image-pull-policy>.
//!
//! A name that `kubus image load` provides is never pulled. There are two more deliberate deviations. An image that was built
//! on the host is used although a registry refuses its name.
//!
//! And with policy `Always`, a container that restarts uses the host's image when its registry cannot be reached, so that
//! an outage stops nothing that was running. A first start waits, unless the image never came from that registry.

use super::access::{Access, Intent, fingerprint};
use super::host_logins;
use super::loaded::LoadedImages;
use super::login::{Login, Logins};
use super::origin::{self, Served};
use super::pulled::PulledImages;
use super::reference::{self, Reference};
use super::registries::{self, RegistrySettings};
use crate::pod::message::{Fetched, ImageFailure};
use crate::runtime::{ImageInfo, PullError, Runtime, RuntimeError};
use crate::weak_map::WeakMap;
use jiff::Timestamp;
use kubus_images::Registries;
use kubus_proto::marker::LOADED_IMAGE_FAILED;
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
    registries: Option<RegistrySettings>,
    loaded: Option<LoadedImages>,
    permits: WeakMap<Semaphore>,
    /// Pulls in progress and how long they took, by image and credentials.
    pulls: WeakMap<OnceCell<(Result<ImageInfo, PullError>, Duration)>>,
    unreachable: Mutex<BTreeMap<String, (Instant, String)>>,
    pulled: PulledImages,
}

/// What the host has under the name that a pod asks for.
struct Local {
    is_present: bool,
    /// The image, if this pod may use it.
    usable: Option<ImageInfo>,
    /// Whether every pod may.
    is_public: bool,
    /// Whether it stands in for a pull while the registry cannot be reached.
    is_fallback: bool,
}

impl ImageFetcher {
    /// For the images of `runtime`; `pulled` remembers which of them were pulled here.
    pub fn new(runtime: Arc<dyn Runtime>, pulled: PulledImages) -> Self {
        Self {
            runtime,
            node_dir: None,
            registries: None,
            loaded: None,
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

    /// Also uses the cluster's mirrors and default credentials.
    pub(crate) fn with_registries(self, registries: Option<RegistrySettings>) -> Self {
        Self { registries, ..self }
    }

    /// Also uses the images of `kubus image load`.
    pub(crate) fn with_loaded(self, loaded: Option<LoadedImages>) -> Self {
        Self { loaded, ..self }
    }

    /// Changes whenever the node has loaded an image. It is closed on a node that loads none.
    pub(crate) fn loads(&self) -> tokio::sync::watch::Receiver<()> {
        self.loaded.as_ref().map_or_else(|| tokio::sync::watch::channel(()).1, LoadedImages::loads)
    }

    pub(super) fn loaded(&self) -> Option<&LoadedImages> {
        self.loaded.as_ref()
    }

    /// Whether the image is a local build that is pulled only because its tag is `latest`.
    fn is_local_build(&self, reference: &Reference, image: &ImageInfo) -> bool {
        // The containerd image store gives every image a digest. But no private repository has a name without a slash.
        let is_unpublished = image.digest.is_none() || !reference.text.contains('/');
        self.loaded.is_some()
            && reference.text.ends_with(":latest")
            && is_unpublished
            && !self.pulled.all().contains_key(&image.id)
    }

    /// Whether the image came from the registry of this name, which may have a newer one.
    fn may_be_stale(&self, reference: &Reference, image: &ImageInfo) -> bool {
        let pulled = self.pulled.all().remove(&image.id);
        origin::looks_published(reference, image)
            || pulled.is_some_and(|pulled| origin::is_same_repository(reference, &pulled.reference))
            || self.served().is_some_and(|served| served.contains(&image.id, reference))
    }

    fn served(&self) -> Option<Served> {
        self.node_dir.as_deref().map(Served::new)
    }

    fn access(&self) -> Option<Access> {
        self.node_dir.as_deref().map(Access::new)
    }

    /// Stops collecting an image. Its access records stay while the daemon still has it under another name.
    pub(super) async fn forget(&self, id: &str) {
        self.pulled.forget(id);
        if let (Some(directory), Ok(None)) = (&self.node_dir, self.runtime.image(id).await) {
            Access::new(directory).forget(id);
            Served::new(directory).forget(id);
        }
    }

    /// Whether only some pods may use the image `id`, whatever name they give it.
    async fn is_restricted(&self, id: &str, reference: &Reference) -> Result<bool, RuntimeError> {
        let Some(access) = self.access() else { return Ok(false) };
        let mut is_being_pulled = false;
        for intent in access.intents(None) {
            let pulled = self.runtime.image(&intent.reference).await?.map(|image| image.id);
            let private = pulled.filter(|pulled| intent.public_id.as_ref() != Some(pulled));
            is_being_pulled |= private.as_deref() == Some(id);
            if intent.is_abandoned() && private.is_none_or(|private| access.restrict(&private).is_ok()) {
                intent.finish();
            }
        }
        Ok(is_being_pulled || access.is_restricted(id, reference))
    }

    /// The images that were pulled here.
    pub fn pulled(&self) -> &PulledImages {
        &self.pulled
    }

    /// The image `name` under `policy` (empty is the policy Kubernetes would choose), asked for as one of `logins`.
    /// `previous` is the image of the container's last run, if it had one. `pulling` is called when a pull begins.
    pub async fn fetch(
        &self,
        name: &str,
        policy: &str,
        previous: Option<&ImageInfo>,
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
        let local = local.filter(|image| !registries::is_unfinished(&reference, image));
        // Whatever becomes of it now, it is not to go before the container is there.
        self.pulled.used(local.iter().map(|image| image.id.as_str()), Timestamp::now());
        if let Some(loaded) = &self.loaded {
            let would_pull = local.is_none() || policy == "Always";
            let image = Box::pin(loaded.for_pod(&reference.text, would_pull, &self.pulled)).await.map_err(|error| {
                ImageFailure { reason: "ErrImagePull", message: format!("{LOADED_IMAGE_FAILED} {name:?}: {error:#}") }
            })?;
            if let Some(image) = image {
                if policy == "Always" {
                    loaded.note_skipped_pull(&reference, &logins.of(&reference));
                }
                return Ok(Fetched {
                    image,
                    message: format!("Container image {name:?} was loaded with `kubus image load`"),
                });
            }
        }
        let logins = logins.of(&reference);
        let mut found = Local { is_present: local.is_some(), usable: None, is_public: false, is_fallback: false };
        if let Some(image) = local {
            found.is_public = !self.is_restricted(&image.id, &reference).await.map_err(|e| inspect_failed(name, &e))?;
            found.is_fallback = policy == "Always"
                && (previous.is_some_and(|previous| origin::is_restart(&reference, &image, previous))
                    || !self.may_be_stale(&reference, &image));
            let is_granted = |access: Access| access.is_granted(&image.id, &reference, &logins);
            found.usable = (found.is_public || self.access().is_some_and(is_granted)).then_some(image);
        }
        match (found.usable.clone(), policy) {
            (Some(image), "IfNotPresent" | "Never") => Ok(present(name, image)),
            (None, "Never") => {
                let message = format!("Container image {name:?} is not present with pull policy of Never");
                Err(ImageFailure { reason: "ErrImageNeverPull", message })
            }
            (Some(image), _) if found.is_fallback => match self.known_unreachable(&reference.registry) {
                Some(why) => Ok(unreachable(name, image, &why)),
                None => self.pull(name, &reference, found, &logins, pulling).await,
            },
            _ => self.pull(name, &reference, found, &logins, pulling).await,
        }
    }

    async fn pull(
        &self,
        name: &str,
        reference: &Reference,
        local: Local,
        logins: &[&Login],
        pulling: impl FnOnce(),
    ) -> Result<Fetched, ImageFailure> {
        let asked = Instant::now();
        pulling();
        let key: String = [reference.text.clone()]
            .into_iter()
            .chain(logins.iter().map(|login| fingerprint(reference, login)))
            .collect();
        let shared = self.pulls.get(&key, OnceCell::new);
        let pull = async {
            let permits = self.permits.get(&reference.registry, || Semaphore::new(PULLS_IN_FLIGHT));
            let _permit = permits.acquire().await;
            let began = Instant::now();
            (self.pull_and_record(reference, logins, &local).await, began.elapsed())
        };
        let (result, elapsed) = shared.get_or_init(|| pull).await.clone();
        let Local { usable, is_public, is_fallback, .. } = local;
        match (result, usable) {
            (Ok(image), local) => {
                if let Some(Err(error)) = self.served().map(|served| served.record(&image.id, reference)) {
                    tracing::warn!(image = name, %error, "cannot record that the image came from its registry");
                }
                self.pulled.pulled(&image, &reference.text, local.as_ref(), Timestamp::now());
                let message = format!(
                    "Successfully pulled image {name:?} in {} ({} including waiting). Image size: {} bytes.",
                    duration(elapsed),
                    duration(asked.elapsed()),
                    image.size
                );
                Ok(Fetched { image, message })
            }
            (Err(PullError::RegistryUnreachable(why)), Some(image)) if is_fallback => {
                let mut known = self.unreachable.lock().unwrap_or_else(PoisonError::into_inner);
                known.insert(reference.registry.clone(), (Instant::now(), why.clone()));
                Ok(unreachable(name, image, &why))
            }
            (Err(PullError::Refused(why)), Some(image)) if is_public && self.is_local_build(reference, &image) => {
                let message = format!(
                    "Container image {name:?} already present on machine; used as it is, its registry does not provide it: {why}"
                );
                Ok(Fetched { image, message })
            }
            (Err(error), _) => Err(ImageFailure { reason: "ErrImagePull", message: error.to_string() }),
        }
    }

    /// Tries the pod's credentials, then the cluster's and the host's, until the registry accepts one; without any, tries
    /// anonymously. Records which pods may use the image.
    async fn pull_and_record(
        &self,
        reference: &Reference,
        own: &[&Login],
        local: &Local,
    ) -> Result<ImageInfo, PullError> {
        let unrecorded = |error| PullError::Refused(format!("cannot record which pods may use the image: {error}"));
        let registries = match &self.registries {
            Some(settings) => settings.current().await?,
            None => Registries::default(),
        };
        let access = self.access();
        let public_id = local.usable.as_ref().filter(|_| local.is_public).map(|image| image.id.as_str());
        let intent = access.as_ref().filter(|_| !own.is_empty()).map(|access| access.intend(reference, public_id));
        let intent = intent.transpose().map_err(unrecorded)?;
        let shared = self.shared_logins(&registries, reference).await;
        let mut logins =
            own.iter().map(|login| (Some(*login), true)).chain(shared.iter().map(|login| (Some(login), false)));
        let (mut login, mut is_own) = logins.next().unwrap_or((None, false));
        let result = loop {
            let plain_pull = self.pull_confirmed(reference, login, local, intent.as_ref());
            match (registries::pull(&*self.runtime, &registries, reference, login, plain_pull).await, logins.next()) {
                (Err(PullError::Refused(_)), Some(next)) => (login, is_own) = next,
                (result, _) => break result,
            }
        };
        let Some(access) = access else { return result };
        match &result {
            Ok(image) if public_id == Some(&image.id) => {}
            Ok(image) if is_own => access.grant(&image.id, reference, login).map_err(unrecorded)?,
            Ok(image) if access.is_restricted(&image.id, reference) || local.is_present && !local.is_public => {
                access.grant(&image.id, reference, None).map_err(unrecorded)?;
            }
            Ok(_) => {}
            // The daemon may have the image although the pull ended in an error.
            Err(_) if intent.is_some() => match self.runtime.image(&reference.text).await {
                Ok(Some(image)) if public_id != Some(&image.id) => access.restrict(&image.id).map_err(unrecorded)?,
                Ok(_) => {}
                Err(_) => return result,
            },
            Err(_) => {}
        }
        if let Some(intent) = intent {
            intent.finish();
        }
        result
    }

    /// The cluster's credentials for the image, and then the host's.
    async fn shared_logins(&self, registries: &Registries, reference: &Reference) -> Vec<Login> {
        let mut shared = Vec::from_iter(registries::default_login(registries, reference));
        if let Some(directory) = &self.node_dir {
            shared.extend(host_logins::of(directory, reference).await);
        }
        shared
    }

    /// The IDs of what a pull with `logins` would get. `None` if that is unknown for now.
    pub(super) async fn published(
        &self,
        reference: &Reference,
        mut logins: Vec<Login>,
        architecture: &str,
    ) -> Option<Vec<String>> {
        let registries = match &self.registries {
            Some(settings) => settings.current().await.ok()?,
            None => Registries::default(),
        };
        logins.extend(self.shared_logins(&registries, reference).await);
        registries::published(&registries, reference, &logins, architecture).await
    }

    /// Pulls the image, and succeeds only if the registry accepted `login`.
    async fn pull_confirmed(
        &self,
        reference: &Reference,
        login: Option<&Login>,
        local: &Local,
        intent: Option<&Intent>,
    ) -> Result<ImageInfo, PullError> {
        let image = self.runtime.pull(&reference.text, login).await?;
        // Only the registry can resolve a tag, but Docker serves a digest from what it has or is downloading.
        let may_be_private =
            |access: Access| !access.intents(intent).is_empty() || access.is_restricted(&image.id, reference);
        if reference.text.contains('@') && (local.is_present || self.access().is_some_and(may_be_private)) {
            self.runtime.confirm_access(&reference.text, login).await?;
        }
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
        let mut pulls = [0, 1].map(|_| fetcher.fetch(name, "Always", None, &logins, || ()).boxed_local());
        assert!(pulls.iter_mut().all(|pull| pull.now_or_never().is_none()));
        assert!(fetcher.fetch("other.example/app:1", "Always", None, &logins, || ()).await.is_ok());
        permits.add_permits(1);
        let [first, second] = pulls;
        assert!(first.await.is_ok());
        permits.forget_permits(1);
        assert!(second.now_or_never().is_some_and(|result| result.is_ok()), "it needs no permit of its own");
    }

    #[tokio::test]
    async fn image_stays_private_after_an_interrupted_pull_and_a_partial_removal() {
        let directory = tempfile::tempdir().expect("a directory");
        let fetcher = ImageFetcher::new(Arc::new(SimRuntime::new(SimConfig::default())), PulledImages::default())
            .with_node_dir(directory.path());
        let access = Access::new(directory.path());
        let logins = Logins::default();
        let fetch = async || fetcher.fetch("app:1", "Never", None, &logins, || ()).await;
        let id = fetch().await.expect("it is public").image.id;
        let reference = reference::parse("app:1").expect("a name");
        access.intend(&reference, Some(&id)).expect("recorded");
        assert!(fetch().await.is_ok(), "a pull with a Secret does not take a public image away");
        let intent = access.intend(&reference, None).expect("recorded");
        let by_id = reference::parse(&id).expect("a name");
        assert_eq!(fetcher.is_restricted(&id, &by_id).await, Ok(true));
        access.restrict(&id).expect("recorded");
        intent.finish();
        fetcher.forget(&id).await;
        assert!(fetch().await.is_err());
    }

    #[tokio::test]
    async fn outage_falls_back_only_for_a_restart_or_a_local_build() {
        let directory = tempfile::tempdir().expect("a directory");
        let fetcher = ImageFetcher::new(Arc::new(SimRuntime::new(SimConfig::default())), PulledImages::default())
            .with_node_dir(directory.path());
        let logins = Logins::default();
        let pulled = fetcher.fetch("pulled", "Always", None, &logins, || ()).await.expect("a pull").image;
        fetcher.unreachable.lock().expect("a lock").insert("docker.io".to_owned(), (Instant::now(), String::new()));
        for (name, previous, expected) in
            [("pulled", None, true), ("pulled", Some(&pulled), false), ("built", None, false)]
        {
            let mut needs_registry = false;
            fetcher.fetch(name, "Always", previous, &logins, || needs_registry = true).await.expect(name);
            assert_eq!(needs_registry, expected, "{name} {previous:?}");
        }
    }

    #[test]
    fn durations_read_like_go() {
        for (ms, text) in [(0, "0ms"), (820, "820ms"), (3_615, "3.615s"), (3_600, "3.6s"), (62_500, "1m2.5s")] {
            assert_eq!(duration(Duration::from_millis(ms)), text);
        }
    }
}
