//! The ConfigMaps and Secrets of the node's pods. Each is read when a pod starts; for running pods, one shared task
//! reads it again when notified of a change.

use crate::api::{ApiFailure, NodeApi};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// Poll interval for a missing object.
const MISSING: Duration = Duration::from_secs(10);
/// Delay before a failed read is retried.
const RETRY: Duration = Duration::from_secs(2);

/// Which object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Key {
    /// ConfigMap or Secret.
    pub secret: bool,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
}

/// One of the two.
#[derive(Clone, Debug)]
pub enum Config {
    /// A ConfigMap.
    Map(ConfigMap),
    /// A Secret.
    Secret(Secret),
}

/// What is known of an object.
#[derive(Clone, Debug)]
pub enum Known {
    /// Nothing yet.
    Unread,
    /// What it is, or that it is not there.
    Read(Option<Arc<Config>>),
}

impl Config {
    fn metadata(&self) -> &ObjectMeta {
        match self {
            Config::Map(map) => &map.metadata,
            Config::Secret(secret) => &secret.metadata,
        }
    }

    fn revision(&self) -> u64 {
        self.metadata().resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or(0)
    }
}

/// Whether `new` is newer than `old`. Responses may arrive out of order.
fn is_newer(old: &Known, new: Option<&Arc<Config>>) -> bool {
    match (old, new) {
        (Known::Unread, _) => true,
        (Known::Read(None), new) => new.is_some(),
        (Known::Read(Some(_)), None) => true,
        (Known::Read(Some(old)), Some(new)) => new.revision() > old.revision(),
    }
}

/// The objects that are followed.
pub struct Configs {
    api: Arc<dyn NodeApi>,
    followed: Mutex<HashMap<Key, watch::Sender<Known>>>,
}

impl Configs {
    /// Follows nothing yet.
    pub fn new(api: Arc<dyn NodeApi>) -> Self {
        Self { api, followed: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Key, watch::Sender<Known>>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the current object and also notifies its followers.
    pub async fn read(&self, key: &Key) -> Result<Option<Arc<Config>>, ApiFailure> {
        let found = match key.secret {
            true => self.api.secret(&key.namespace, &key.name).await?.map(Config::Secret),
            false => self.api.config_map(&key.namespace, &key.name).await?.map(Config::Map),
        };
        let found = found.map(Arc::new);
        if let Some(sender) = self.lock().get(key) {
            sender.send_if_modified(|known| {
                let news = is_newer(known, found.as_ref());
                if news {
                    *known = Known::Read(found.clone());
                }
                news
            });
        }
        Ok(found)
    }

    /// Follows the object for as long as a receiver exists.
    pub fn follow(self: &Arc<Self>, key: &Key) -> watch::Receiver<Known> {
        let mut followed = self.lock();
        if let Some(sender) = followed.get(key) {
            return sender.subscribe();
        }
        let (sender, receiver) = watch::channel(Known::Unread);
        followed.insert(key.clone(), sender.clone());
        tokio::spawn(keep(self.clone(), key.clone(), sender));
        receiver
    }

    /// Stops following an object without receivers; false if it has one again.
    fn forget(&self, key: &Key, sender: &watch::Sender<Known>) -> bool {
        let mut followed = self.lock();
        let unwanted = sender.receiver_count() == 0;
        if unwanted {
            followed.remove(key);
        }
        unwanted
    }
}

async fn keep(configs: Arc<Configs>, key: Key, sender: watch::Sender<Known>) {
    let mut uid = None;
    let mut notifications = futures::stream::pending().boxed();
    loop {
        let pause = match configs.read(&key).await {
            Ok(found) => {
                let now = found.as_ref().and_then(|config| config.metadata().uid.clone());
                if now != uid {
                    // The first notification confirms the subscription and triggers one more read.
                    notifications =
                        now.as_ref().map_or(futures::stream::pending().boxed(), |uid| configs.api.touches(uid));
                    uid = now;
                }
                uid.is_none().then_some(MISSING)
            }
            Err(error) => {
                tracing::debug!(name = %key.name, %error, "cannot read a ConfigMap or Secret; retrying");
                Some(RETRY)
            }
        };
        tokio::select! {
            () = sender.closed() => if configs.forget(&key, &sender) { return },
            Some(()) = notifications.next() => {}
            () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_that_were_overtaken_are_no_news() {
        let at = |version: &str| {
            let metadata = ObjectMeta { resource_version: Some(version.to_owned()), ..ObjectMeta::default() };
            Arc::new(Config::Map(ConfigMap { metadata, ..ConfigMap::default() }))
        };
        let known = |version| Known::Read(Some(at(version)));
        for (old, new, expected) in [
            (Known::Unread, None, true),
            (Known::Unread, Some(at("1")), true),
            (Known::Read(None), None, false),
            (Known::Read(None), Some(at("1")), true),
            (known("9"), Some(at("10")), true),
            (known("10"), Some(at("9")), false),
            (known("9"), None, true),
        ] {
            assert_eq!(is_newer(&old, new.as_ref()), expected, "{old:?} {new:?}");
        }
    }
}
