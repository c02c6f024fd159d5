//! Follows a member's shared namespaces: binds the hub's role in each, and mirrors its private kinds.

use crate::account::{self, Account};
use crate::api::{HUB_LABEL, IMPORT_LABEL};
use crate::cache::Cache;
use crate::client::Client;
use crate::kinds::Kind;
use crate::mirror::Mirror;
use crate::objects::of_kind;
use futures::StreamExt;
use futures::future::{AbortHandle, abortable};
use futures::stream::FuturesUnordered;
use kubus_os::retry::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::Notify;

/// How soon a binding that was deleted is created again.
const BINDING_INTERVAL: Duration = Duration::from_secs(10);
/// The member's admission may not know of a new namespace's label yet.
const BINDING_RETRY: Backoff = Backoff::new(Duration::from_millis(200), BINDING_INTERVAL);

/// Runs until it is dropped. An account that is not confined has its rights everywhere, and needs no bindings.
pub async fn follow(cache: &Cache, client: &Client, hub_id: &str, is_confined: bool) {
    let changed = Notify::new();
    let bindings = async {
        if is_confined {
            keep_bindings(cache, client, hub_id, &changed).await;
        }
    };
    tokio::join!(keep_watches(cache, client, hub_id, &changed), bindings);
}

/// `None` until the namespaces are listed.
fn shared(mirror: &Mirror, hub_id: &str) -> Option<BTreeSet<String>> {
    let namespaces = of_kind(&mirror.objects, Kind::Namespace).map(|(_, namespace)| namespace);
    mirror.knows(Kind::Namespace).then(|| account::shared(namespaces, hub_id))
}

async fn keep_watches(cache: &Cache, client: &Client, hub_id: &str, changed: &Notify) {
    let mut handles = BTreeMap::<String, AbortHandle>::new();
    let mut watches = FuturesUnordered::new();
    loop {
        let current = shared(&cache.lock().mirror, hub_id);
        if let Some(namespaces) = current {
            cache.update(|state| state.set_shared(&namespaces));
            for (_, handle) in handles.extract_if(.., |name, _| !namespaces.contains(name)) {
                handle.abort();
            }
            for name in namespaces {
                handles.entry(name.clone()).or_insert_with(|| {
                    let (watch, handle) = abortable(watch_namespace(cache, client, hub_id, name));
                    watches.push(watch);
                    handle
                });
            }
        }
        tokio::select! {
            () = cache.namespaces_changed() => changed.notify_one(),
            Some(_) = watches.next() => {}
        }
    }
}

async fn watch_namespace(cache: &Cache, client: &Client, hub_id: &str, namespace: String) {
    let watches = Kind::PRIVATE.map(|kind| cache.watch(client, kind, &namespace, format!("{HUB_LABEL}={hub_id}")));
    futures::future::join_all(watches).await;
}

async fn keep_bindings(cache: &Cache, client: &Client, hub_id: &str, changed: &Notify) {
    let mut retry = BINDING_RETRY.first;
    loop {
        let mut delay = BINDING_INTERVAL;
        match update_bindings(cache, client, hub_id).await {
            Ok(()) => retry = BINDING_RETRY.first,
            Err(error) => {
                tracing::warn!("cannot update the hub's bindings in a member: {error:#}");
                delay = retry;
                retry = BINDING_RETRY.after(retry);
            }
        }
        _ = tokio::time::timeout(delay, changed.notified()).await;
    }
}

/// What the mirror says about the bindings.
struct Wanted {
    account: Account,
    shared: BTreeSet<String>,
    /// The namespaces with imported Services, which the hub deletes before it gives up its rights there. `None` while
    /// those are unknown.
    importing: Option<BTreeSet<String>>,
}

fn wanted(cache: &Cache, hub_id: &str) -> Option<Wanted> {
    let state = cache.lock();
    let mirror = &state.mirror;
    let imports =
        mirror.objects.values().filter(|object| object.is_of_hub(hub_id) && object.label(IMPORT_LABEL).is_some());
    Some(Wanted {
        account: Account::new(hub_id, mirror.get(&account::namespace_key(hub_id))?),
        shared: shared(mirror, hub_id)?,
        importing: state.is_current().then(|| imports.map(|object| object.meta.namespace.clone()).collect()),
    })
}

async fn update_bindings(cache: &Cache, client: &Client, hub_id: &str) -> anyhow::Result<()> {
    let Some(Wanted { account, shared, importing }) = wanted(cache, hub_id) else { return Ok(()) };
    let bound = account.bound_namespaces(client).await?;
    let missing = Vec::from_iter(shared.difference(&bound).cloned());
    let mut result = account.bind(client, missing).await;
    let Some(importing) = importing else { return result };
    for namespace in &bound {
        if !shared.contains(namespace) && !importing.contains(namespace) {
            let unbound = account.unbind(client, namespace).await;
            result = result.and(unbound.map_err(anyhow::Error::from));
        }
    }
    result
}
