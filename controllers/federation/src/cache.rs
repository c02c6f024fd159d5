//! The watches that keep a cluster's mirror current.

use crate::client::Client;
use crate::kinds::{Kind, Resource};
use crate::mirror::{Mirror, Needs, Unlisted};
use crate::objects::Object;
use crate::watched::Watched;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kube::api::{Api, ApiResource};
use kube::runtime::watcher::{self, Event};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

const RETRY: Duration = Duration::from_secs(1);
/// Longer, because each attempt is in the member's audit log.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct State {
    pub mirror: Mirror,
    /// The client whose watches fill it; `None` while the cluster is unreachable.
    pub client: Option<Client>,
    /// The kinds without which no plan is made for the cluster.
    required: Vec<Kind>,
    /// The last failure of a probe or a watch.
    pub error: String,
}

impl State {
    pub fn is_current(&self) -> bool {
        self.client.is_some() && self.required.iter().all(|kind| self.mirror.knows(*kind))
    }
}

#[derive(Clone)]
pub struct Cache {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    needs_changed: Arc<Notify>,
}

impl Cache {
    pub fn new(changed: Arc<Notify>) -> Self {
        Self { state: Arc::default(), changed, needs_changed: Arc::default() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and wakes the controller.
    pub fn update(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_one();
    }

    pub fn set_needs(&self, needs: Needs) {
        let mirror = &mut self.lock().mirror;
        if mirror.needs != needs {
            mirror.needs = needs;
            self.needs_changed.notify_one();
        }
    }

    /// Mirrors the `required` kinds and those that plans need, each with its label selector, until it is dropped.
    pub async fn follow(&self, client: &Client, required: Vec<Kind>, selector: impl Fn(Kind) -> String) {
        self.update(|state| {
            *state = State { client: Some(client.clone()), required: required.clone(), ..State::default() };
        });
        let mut started = BTreeSet::new();
        let mut watches = FuturesUnordered::new();
        loop {
            let needed = self.lock().mirror.needs.kinds.clone();
            for kind in required.iter().chain(&needed).filter(|kind| started.insert(**kind)) {
                watches.push(self.watch(client, *kind, selector(*kind)));
            }
            tokio::select! {
                () = self.needs_changed.notified() => {}
                _ = watches.next() => {}
            }
        }
    }

    async fn watch(&self, client: &Client, kind: Kind, selector: String) {
        loop {
            let why = self.watch_until_refused(client, kind, &selector).await;
            if self.lock().mirror.unlisted.get(&kind) != Some(&why) {
                self.update(|state| state.mirror.set_unlisted(kind, why));
            }
            tokio::time::sleep(if why == Unlisted::Forbidden { FORBIDDEN_RETRY } else { RETRY }).await;
        }
    }

    async fn watch_until_refused(&self, client: &Client, kind: Kind, selector: &str) -> Unlisted {
        let Resource { group, version, plural, kind: name, .. } = kind.to_resource();
        let resource = ApiResource { group, version, api_version: kind.api_version(), kind: name, plural };
        let api = Api::<Watched>::all_with(client.kube.clone(), &resource);
        let mut events = watcher::watcher(api, watcher::Config::default().labels(selector)).boxed();
        let decode = |object: Watched| Object::new(kind, object.json);
        let mut listed = Vec::new();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => listed.push(decode(object)),
                Ok(Event::InitDone) => self.update(|state| state.mirror.set_listed(kind, std::mem::take(&mut listed))),
                Ok(Event::Apply(object)) => self.update(|state| state.mirror.apply_event(decode(object))),
                Ok(Event::Delete(object)) => self.update(|state| state.mirror.apply_deletion(&decode(object))),
                Err(error) => {
                    if self.lock().required.contains(&kind) {
                        self.lock().error = format!("cannot watch {}: {error}", resource.plural);
                    }
                    match status_code(&error) {
                        Some(403) => return Unlisted::Forbidden,
                        Some(404) => break,
                        _ => tokio::time::sleep(RETRY).await,
                    }
                }
            }
        }
        Unlisted::NotServed
    }
}

fn status_code(error: &watcher::Error) -> Option<u16> {
    use watcher::Error::{InitialListFailed, WatchError, WatchFailed, WatchStartFailed};
    match error {
        InitialListFailed(kube::Error::Api(status))
        | WatchStartFailed(kube::Error::Api(status))
        | WatchFailed(kube::Error::Api(status))
        | WatchError(status) => Some(status.code),
        _ => None,
    }
}
