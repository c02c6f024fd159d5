//! Loads the Secrets that routes reference. The controller may read only those Secrets, so instead of watching it
//! subscribes to change notifications that carry no data.

use crate::authority::Authority;
use crate::certificates::{self, Certificates};
use crate::filters::passwords::Users;
use crate::table::Key;
use futures::StreamExt;
use futures::stream::BoxStream;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kubus_client::{Api, Bus, BusError, invalidation};
use rustls::sign::CertifiedKey;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::AbortHandle;

/// How often a Secret is re-read, in case a notification was lost.
const RESYNC_INTERVAL: Duration = Duration::from_secs(30);
/// Delay before retrying a Secret that is missing or could not be read.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Marks the name of a ConfigMap with a CA, which is loaded like a Secret. No Secret's name has a slash.
pub(crate) const CONFIG_MAP_PREFIX: &str = "configmap/";

/// The Secrets that have been read; `None` for one that does not exist.
pub(crate) type Secrets = HashMap<Key, Option<Arc<Contents>>>;

/// A Secret, parsed once for each purpose that it can have. The errors describe what it lacks.
#[derive(Debug)]
pub struct Contents {
    /// The UID and the resource version.
    pub version: String,
    pub certificate: Result<Arc<CertifiedKey>, String>,
    /// Only `tls.crt` and `tls.key`, from which the certificate can be read again.
    pub tls: Secret,
    pub authority: Result<Arc<Authority>, String>,
    /// The users of the htpasswd file in the key `auth`.
    pub file_users: Result<Arc<Users>, String>,
    /// The users that the keys name.
    pub map_users: Arc<Users>,
}

impl Contents {
    pub fn read(secret: &Secret) -> Self {
        let value = |key: &str| secret.data.as_ref()?.get(key).map(|value| value.0.as_slice());
        let entries = secret.data.iter().flatten();
        let entries =
            entries.filter_map(|(name, hash)| Some((name.as_str(), std::str::from_utf8(&hash.0).ok()?.trim())));
        let file = value("auth").map(|file| Arc::new(Users::of_file(&String::from_utf8_lossy(file))));
        let tls = ["tls.crt", "tls.key"]
            .into_iter()
            .filter_map(|key| Some((key.to_owned(), ByteString(value(key)?.to_vec()))));
        Self {
            tls: Secret { data: Some(tls.collect()), ..Secret::default() },
            version: version(secret),
            certificate: certificates::read(secret).map(Arc::new).map_err(|error| error.to_string()),
            authority: Authority::read(value("ca.crt"), value("ca.crl")).map(Arc::new),
            file_users: file.ok_or_else(|| "it has no key auth".to_owned()),
            map_users: Arc::new(Users::new(entries)),
        }
    }
}

fn version(secret: &Secret) -> String {
    format!("{:?} {:?}", secret.metadata.uid, secret.metadata.resource_version)
}

/// Where the Secrets go.
#[derive(Clone)]
struct Stores {
    certificates: Arc<Certificates>,
    loaded: watch::Sender<Secrets>,
}

impl Stores {
    fn put(&self, key: &Key, secret: Option<&Secret>) {
        let known = self.loaded.borrow().get(key).map(|known| known.as_ref().map(|contents| contents.version.clone()));
        if known == Some(secret.map(version)) {
            return;
        }
        let contents = secret.map(|secret| Arc::new(Contents::read(secret)));
        match contents.as_ref().map(|contents| &contents.certificate) {
            Some(Ok(certificate)) => self.certificates.put(key, Some(CertifiedKey::clone(certificate))),
            // If the new content is invalid, keep the previous certificate.
            Some(Err(_)) => {}
            None => self.certificates.put(key, None),
        }
        self.loaded.send_modify(|all| drop(all.insert(key.clone(), contents)));
    }

    fn forget(&self, key: &Key) {
        self.certificates.put(key, None);
        self.loaded.send_modify(|all| drop(all.remove(key)));
    }
}

/// Keeps `certificates` in sync with the Secrets in `wanted`, and their contents in `loaded`.
pub(crate) async fn follow(
    bus: Bus,
    mut wanted: watch::Receiver<BTreeSet<Key>>,
    certificates: Arc<Certificates>,
    loaded: watch::Sender<Secrets>,
) {
    let stores = Stores { certificates, loaded };
    let mut followed: HashMap<Key, AbortHandle> = HashMap::new();
    loop {
        let now = wanted.borrow_and_update().clone();
        followed.retain(|key, task| {
            let stays = now.contains(key);
            if !stays {
                task.abort();
                stores.forget(key);
            }
            stays
        });
        for key in now {
            let follow = |key: &Key| {
                tokio::spawn(kubus_os::panics::fatal(follow_one(bus.clone(), key.clone(), stores.clone())))
                    .abort_handle()
            };
            followed.entry(key).or_insert_with_key(follow);
        }
        if wanted.changed().await.is_err() {
            return;
        }
    }
}

/// A Secret's UID and its change notifications.
type Notifications = (String, BoxStream<'static, ()>);

async fn read(bus: &Bus, (namespace, name): &Key) -> Result<Option<Secret>, BusError> {
    let Some(name) = name.strip_prefix(CONFIG_MAP_PREFIX) else {
        return Api::<Secret>::namespaced(bus, namespace).get_opt(name).await;
    };
    let found = Api::<ConfigMap>::namespaced(bus, namespace).get_opt(name).await?;
    Ok(found.map(|ConfigMap { metadata, data, .. }| {
        let ca = data.into_iter().flatten().filter(|(key, _)| key == "ca.crt");
        let data = Some(ca.map(|(key, text)| (key, ByteString(text.into()))).collect());
        Secret { metadata, data, ..Secret::default() }
    }))
}

async fn follow_one(bus: Bus, key: Key, stores: Stores) {
    let (mut notifications, mut last_error): (Option<Notifications>, _) = (None, String::new());
    loop {
        let (pause, problem) = match read(&bus, &key).await {
            Ok(Some(secret)) => {
                let uid = secret.metadata.uid.clone().unwrap_or_default();
                if notifications.as_ref().is_none_or(|(known, _)| *known != uid)
                    && let Ok(received) = invalidation::subscribe(&bus, &uid).await
                {
                    // Read it again, since it may have changed before the subscription began.
                    notifications = Some((uid, received.boxed()));
                    continue;
                }
                stores.put(&key, Some(&secret));
                (RESYNC_INTERVAL, None)
            }
            Ok(None) => {
                stores.put(&key, None);
                (RETRY_INTERVAL, Some("the Secret does not exist".to_owned()))
            }
            Err(error) => (RETRY_INTERVAL, Some(error.to_string())),
        };
        let problem = problem.unwrap_or_default();
        if !problem.is_empty() && problem != last_error {
            tracing::warn!(namespace = key.0, secret = key.1, problem, "failed to load a Secret");
        }
        last_error = problem;
        let received = async {
            match &mut notifications {
                Some((_, notifications)) => notifications.next().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            notification = received => if notification.is_none() { notifications = None },
            () = tokio::time::sleep(pause) => {}
        }
    }
}
