//! The watches that keep a cluster's mirror current.

use crate::client::Client;
use crate::kinds::Kind;
use crate::mirror::{Mirror, Needs, Scope, Unlisted};
use crate::objects::Object;
use futures::stream::FuturesUnordered;
use futures::{StreamExt, TryStreamExt};
use kubus_client::BusError;
use kubus_client::watch::{self, Change, WatchError};
use kubus_proto::Reason;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Added to the backoff of a watch, because each attempt is in the member's audit log.
const FORBIDDEN_RETRY: Duration = Duration::from_secs(5);
/// How long the hub's binding in a new namespace may take before a refusal there is reported.
const BINDING_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct State {
    pub mirror: Mirror,
    /// The client whose watches fill it; `None` while the cluster is unreachable.
    pub client: Option<Client>,
    /// The kinds without which no plan is made for the cluster.
    required: Vec<Kind>,
    /// The watches of a member's first shared namespaces that have had no response. `None` until those are known.
    awaited: Option<BTreeSet<Scope>>,
    /// The last failure of a probe or a watch.
    pub error: String,
}

impl State {
    pub fn is_current(&self) -> bool {
        let has_namespaces = !self.mirror.is_member || self.awaited.as_ref().is_some_and(BTreeSet::is_empty);
        self.client.is_some() && has_namespaces && self.required.iter().all(|kind| self.mirror.knows(*kind))
    }

    /// Records a member's shared namespaces. One that is shared later delays only its own objects.
    pub fn set_shared(&mut self, namespaces: &BTreeSet<String>) {
        let scopes = namespaces.iter().flat_map(|namespace| Kind::PRIVATE.map(|kind| (kind, namespace.clone())));
        self.awaited.get_or_insert_with(|| scopes.collect()).retain(|(_, namespace)| namespaces.contains(namespace));
        self.mirror.retain_namespaces(namespaces);
    }

    fn stop_awaiting(&mut self, kind: Kind, namespace: &str) {
        if let Some(awaited) = &mut self.awaited {
            awaited.remove(&(kind, namespace.to_owned()));
        }
    }
}

#[derive(Clone)]
pub struct Cache {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
    needs_changed: Arc<Notify>,
    namespaces_changed: Arc<Notify>,
}

impl Cache {
    pub fn new(changed: Arc<Notify>) -> Self {
        Self { state: Arc::default(), changed, needs_changed: Arc::default(), namespaces_changed: Arc::default() }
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

    /// Starts with an empty mirror.
    pub fn reset(&self, client: &Client, required: Vec<Kind>, is_member: bool) {
        self.update(|state| {
            *state = State { client: Some(client.clone()), required, ..State::default() };
            state.mirror.is_member = is_member;
        });
    }

    pub async fn namespaces_changed(&self) {
        self.namespaces_changed.notified().await;
    }

    /// Mirrors the required kinds and those that plans need, each with its label selector, until it is dropped. A
    /// member's private kinds are left to [`crate::sharing`].
    pub async fn follow(&self, client: &Client, selector: impl Fn(Kind) -> String) {
        let required = self.lock().required.clone();
        let mut started = BTreeSet::new();
        if self.lock().mirror.is_member {
            started.extend(Kind::PRIVATE);
        }
        let mut watches = FuturesUnordered::new();
        loop {
            let needed = self.lock().mirror.needs.kinds.clone();
            for kind in required.iter().chain(&needed).filter(|kind| started.insert(**kind)) {
                watches.push(self.watch(client, *kind, "", selector(*kind)));
            }
            tokio::select! {
                () = self.needs_changed.notified() => {}
                _ = watches.next() => {}
            }
        }
    }

    /// Mirrors a kind in one namespace or, if that is empty, in all, until it is dropped.
    pub async fn watch(&self, client: &Client, kind: Kind, namespace: &str, selector: String) {
        let events = client.api(kind, namespace).labels(&selector).watch_with_managed_fields();
        let objects = events.map_ok(move |event| event.map(|json: Value| Object::new(kind, json)));
        let mut changes = watch::changes(objects.boxed());
        let began = Instant::now();
        while let Some(change) = changes.next().await {
            match change {
                Ok(Change::All(listed)) => self.update_kind(kind, |state| {
                    state.mirror.set_listed(kind, namespace, listed);
                    state.stop_awaiting(kind, namespace);
                }),
                Ok(Change::Applied(object)) => self.update_kind(kind, |state| state.mirror.apply_event(object)),
                Ok(Change::Deleted(object)) => self.update_kind(kind, |state| state.mirror.apply_deletion(&object)),
                Err(WatchError::Expired(_)) => {}
                Err(WatchError::Bus(error)) => {
                    let delay = if !namespace.is_empty() && error.reason() == Some(Reason::Forbidden) {
                        self.record_refusal(kind, namespace, &error, began.elapsed())
                    } else {
                        self.record_failure(kind, &error)
                    };
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }

    fn update_kind(&self, kind: Kind, change: impl FnOnce(&mut State)) {
        self.update(change);
        if kind == Kind::Namespace {
            self.namespaces_changed.notify_one();
        }
    }

    /// Records that the hub lacks its rights in a namespace that it has watched for `age`. Returns how long to wait.
    fn record_refusal(&self, kind: Kind, namespace: &str, error: &BusError, age: Duration) -> Duration {
        let is_lasting = age >= BINDING_TIMEOUT;
        self.update(|state| {
            state.mirror.forget(kind, namespace);
            state.stop_awaiting(kind, namespace);
            if is_lasting {
                state.mirror.refusals.insert(namespace.to_owned(), error.to_string());
            }
        });
        if is_lasting { FORBIDDEN_RETRY } else { Duration::ZERO }
    }

    /// Returns how long to wait.
    fn record_failure(&self, kind: Kind, error: &BusError) -> Duration {
        if self.lock().required.contains(&kind) {
            self.lock().error = format!("cannot watch {}: {error}", kind.plural());
        }
        let why = match error.reason() {
            Some(Reason::Forbidden) => Unlisted::Forbidden,
            // Every cluster serves the private kinds, and one namespace's failure says nothing about the others.
            Some(Reason::NotFound) if !kind.is_private() => Unlisted::NotServed,
            _ => return Duration::ZERO,
        };
        if self.lock().mirror.unlisted.get(&kind) != Some(&why) {
            self.update(|state| state.mirror.set_unlisted(kind, why));
        }
        if why == Unlisted::Forbidden { FORBIDDEN_RETRY } else { Duration::ZERO }
    }
}
