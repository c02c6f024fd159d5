//! The watches that keep a cluster's mirror current.

use crate::client::Client;
use crate::kinds::Kind;
use crate::mirror::{Mirror, Needs, Unlisted};
use crate::objects::Object;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kubus_client::watch::{Event, WatchError};
use kubus_proto::Reason;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// Added to the backoff of a watch, because each attempt is in the member's audit log.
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
        let mut events = client.api(kind, "").labels(&selector).watch_with_managed_fields();
        let mut listed = Vec::new();
        while let Some(event) = events.next().await {
            match event.map(|event| event.map(|json: Value| Object::new(kind, json))) {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => listed.push(object),
                Ok(Event::InitDone) => self.update(|state| state.mirror.set_listed(kind, std::mem::take(&mut listed))),
                Ok(Event::Apply(object)) => self.update(|state| state.mirror.apply_event(object)),
                Ok(Event::Delete(object)) => self.update(|state| state.mirror.apply_deletion(&object)),
                Err(WatchError::Expired(_)) => {}
                Err(WatchError::Bus(error)) => {
                    if self.lock().required.contains(&kind) {
                        self.lock().error = format!("cannot watch {}: {error}", kind.plural());
                    }
                    let (why, delay) = match error.reason() {
                        Some(Reason::Forbidden) => (Unlisted::Forbidden, FORBIDDEN_RETRY),
                        Some(Reason::NotFound) => (Unlisted::NotServed, Duration::ZERO),
                        _ => continue,
                    };
                    if self.lock().mirror.unlisted.get(&kind) != Some(&why) {
                        self.update(|state| state.mirror.set_unlisted(kind, why));
                    }
                    tokio::time::sleep(delay).await;
                }
            }
        }
    }
}
