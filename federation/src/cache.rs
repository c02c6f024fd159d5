//! A mirror of one cluster, which watches keep current.

use crate::client::Client;
use crate::kinds::Kind;
use crate::objects::{Key, Objects};
use futures::StreamExt;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::watcher::{self, Event};
use kubus_proto::internal::json::text;
use kubus_proto::pod_resources::Amounts;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

const RETRY: Duration = Duration::from_secs(1);

#[derive(Default)]
pub struct Mirror {
    pub objects: Objects,
    /// The client whose watches fill it; `None` while the cluster is unreachable.
    pub client: Option<Client>,
    /// The kinds that are not listed yet.
    pub awaited: BTreeSet<Kind>,
    /// The last failure of a probe or a watch.
    pub error: String,
    /// Whether a policy needs `free`.
    pub wants_capacity: bool,
    /// What each node has left for new pods.
    pub free: Option<Vec<Amounts>>,
}

impl Mirror {
    pub fn is_current(&self) -> bool {
        self.client.is_some() && self.awaited.is_empty()
    }

    /// Keeps the newer version, since a write's response may arrive before or after its watch event.
    pub fn insert(&mut self, kind: Kind, mut object: Value) {
        let version = |object: &Value| text(&object["metadata"]["resourceVersion"]).parse::<u64>().ok();
        let key = Key::of(kind, &object);
        if self.objects.get(&key).and_then(version).zip(version(&object)).is_none_or(|(old, new)| old <= new) {
            object["metadata"].as_object_mut().map(|metadata| metadata.remove("managedFields"));
            self.objects.insert(key, object);
        }
    }
}

#[derive(Clone)]
pub struct Cache {
    mirror: Arc<Mutex<Mirror>>,
    changed: Arc<Notify>,
}

impl Cache {
    pub fn new(changed: Arc<Notify>) -> Self {
        Self { mirror: Arc::default(), changed }
    }

    pub fn lock(&self) -> MutexGuard<'_, Mirror> {
        self.mirror.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the mirror, and wakes the controller.
    pub fn update(&self, change: impl FnOnce(&mut Mirror)) {
        change(&mut self.lock());
        self.changed.notify_one();
    }

    /// Mirrors each kind's objects that match its label selector, until it is dropped.
    pub async fn follow(&self, client: &Client, kinds: Vec<(Kind, String)>) {
        self.update(|mirror| {
            (mirror.objects, mirror.error) = Default::default();
            (mirror.client, mirror.awaited) = (Some(client.clone()), kinds.iter().map(|(kind, _)| *kind).collect());
        });
        futures::future::join_all(kinds.iter().map(|(kind, selector)| self.watch(client, *kind, selector))).await;
    }

    async fn watch(&self, client: &Client, kind: Kind, selector: &str) {
        let (group, version, plural) = kind.resource();
        let [group, version, plural] = [group, version, plural].map(str::to_owned);
        let resource =
            ApiResource { group, version, api_version: kind.api_version(), kind: format!("{kind:?}"), plural };
        let api = Api::<DynamicObject>::all_with(client.0.clone(), &resource);
        let mut events = watcher::watcher(api, watcher::Config::default().labels(selector)).boxed();
        let (json, mut listed) = (|object| serde_json::to_value(object).unwrap_or_default(), Vec::new());
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => listed.push(json(object)),
                Ok(Event::InitDone) => self.update(|mirror| {
                    mirror.objects.retain(|key, _| key.kind != kind);
                    std::mem::take(&mut listed).into_iter().for_each(|object| mirror.insert(kind, object));
                    mirror.awaited.remove(&kind);
                }),
                Ok(Event::Apply(object)) => self.update(|mirror| mirror.insert(kind, json(object))),
                Ok(Event::Delete(object)) => {
                    self.update(|mirror| _ = mirror.objects.remove(&Key::of(kind, &json(object))))
                }
                Err(error) => {
                    self.lock().error = format!("cannot watch {}: {error}", resource.plural);
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
}
