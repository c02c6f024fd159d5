//! Watches each resource of Gateway API for as long as its CRD is installed.

use super::resources::{Cache, Key, Resources, key_of};
use super::types::Object;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::watch::{Change, WatchError, changes};
use kubus_client::{Api, Bus, BusError};
use kubus_proto::gateway_api::GROUP;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::watch;

const DEFINITIONS_PATH: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The versions that have the fields of `types`, the preferred one first.
const VERSIONS: [&str; 4] = ["v1", "v1beta1", "v1alpha3", "v1alpha2"];
/// The annotation of a CRD that names its release channel.
const CHANNEL: &str = "gateway.networking.k8s.io/channel";
/// Only these annotations are kept, for the ACME controller.
const CERT_MANAGER_PREFIX: &str = "cert-manager.io/";

/// Whether cert-manager is asked for the certificates of an object, or has written it.
pub fn is_for_cert_manager(metadata: &ObjectMeta) -> bool {
    let mut annotations = metadata.annotations.iter().flatten();
    annotations
        .any(|(key, value)| key.starts_with(CERT_MANAGER_PREFIX) || key == "kubernetes.io/tls-acme" && value == "true")
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Definition {
    versions: Vec<Version>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    served: bool,
}

impl Definition {
    fn version(&self) -> Option<&'static str> {
        VERSIONS.into_iter().find(|name| self.versions.iter().any(|version| version.served && version.name == *name))
    }
}

/// Keeps `resources` current. Boxed, so that the caller's crate does not compile it.
#[inline(never)]
pub fn follow<'a>(bus: &'a Bus, resources: &'a watch::Sender<Resources>) -> BoxFuture<'a, ()> {
    Box::pin(follow_all(bus, resources))
}

async fn follow_all(bus: &Bus, resources: &watch::Sender<Resources>) {
    tokio::join!(
        follow_one(bus, "gatewayclasses", None, resources, |all| &mut all.classes),
        follow_one(bus, "gateways", None, resources, |all| &mut all.gateways),
        follow_one(bus, "listenersets", None, resources, |all| &mut all.listener_sets),
        follow_one(bus, "httproutes", None, resources, |all| &mut all.http_routes),
        follow_one(bus, "grpcroutes", None, resources, |all| &mut all.grpc_routes),
        follow_one(bus, "tlsroutes", None, resources, |all| &mut all.tls_routes),
        follow_one(bus, "backendtlspolicies", None, resources, |all| &mut all.backend_tls_policies),
        follow_one(bus, "referencegrants", None, resources, |all| &mut all.grants),
        follow_one(bus, "gateways", Some("/api/v1/namespaces"), resources, |all| &mut all.namespaces),
    );
}

/// While the CRD of `resource` exists, follows its objects, or those at `other_path`.
async fn follow_one<S: DeserializeOwned + Default + Send + Sync + 'static>(
    bus: &Bus,
    resource: &str,
    other_path: Option<&str>,
    resources: &watch::Sender<Resources>,
    cache: fn(&mut Resources) -> &mut Cache<S>,
) {
    let by_name = format!("metadata.name={resource}.{GROUP}");
    let mut definitions = changes(Api::<Object<Definition>>::at(bus, DEFINITIONS_PATH).fields(&by_name).watch());
    let mut objects: BoxStream<'static, Result<Change<Entry<S>>, WatchError>> = stream::pending().boxed();
    let mut version = None;
    let mut last_error = String::new();
    let update = |change: &mut dyn FnMut(&mut Cache<S>)| resources.send_modify(|all| change(cache(all)));
    let mut fail = |error: WatchError| {
        if error.to_string() != last_error {
            tracing::warn!(%error, resource, "watch failed; restarting it");
            last_error = error.to_string();
        }
        // An API server of an older release refuses these watches, and Ingresses must not wait for them.
        if matches!(error, WatchError::Bus(BusError::Api(_))) {
            resources.send_if_modified(|all| !std::mem::replace(&mut cache(all).is_synced, true));
        }
    };
    loop {
        tokio::select! {
            Some(change) = definitions.next() => {
                let definition = match change {
                    Ok(change) => change.into_only(),
                    Err(error) => {
                        fail(error);
                        continue;
                    }
                };
                if let Some(definition) = &definition {
                    let channel = definition.metadata.annotations.as_ref().and_then(|all| all.get(CHANNEL));
                    update(&mut |cache| cache.is_experimental = channel.is_some_and(|name| name == "experimental"));
                }
                let served = definition.and_then(|definition| definition.spec.version());
                match served {
                    None => {
                        objects = stream::pending().boxed();
                        update(&mut |cache| *cache = Cache { is_synced: true, ..Cache::default() });
                    }
                    Some(name) if served != version => {
                        let path = other_path.map_or_else(|| format!("/apis/{GROUP}/{name}/{resource}"), str::to_owned);
                        objects = entries(bus, path);
                    }
                    Some(_) => {}
                }
                version = served;
            }
            Some(change) = objects.next() => match change {
                Ok(change) => resources.send_modify(|all| apply(cache(all), change, version)),
                Err(error) => fail(error),
            },
            else => return,
        }
    }
}

fn apply<S>(cache: &mut Cache<S>, change: Change<Entry<S>>, version: Option<&str>) {
    match change {
        Change::All(entries) => {
            cache.objects = entries.into_iter().collect();
            cache.version = version.map(str::to_owned);
            cache.is_synced = true;
        }
        Change::Applied((key, object)) => _ = cache.objects.insert(key, object),
        Change::Deleted((key, _)) => _ = cache.objects.remove(&key),
    }
}

/// An object as the cache holds it.
type Entry<S> = (Key, Arc<Object<S>>);

fn entries<S: DeserializeOwned + Default + Send + Sync + 'static>(
    bus: &Bus,
    path: String,
) -> BoxStream<'static, Result<Change<Entry<S>>, WatchError>> {
    changes(Api::<Object<S>>::at(bus, path).watch().map_ok(|event| event.map(entry)).boxed())
}

fn entry<S>(mut object: Object<S>) -> Entry<S> {
    if let Some(annotations) = &mut object.metadata.annotations {
        annotations.retain(|key, _| key.starts_with(CERT_MANAGER_PREFIX));
    }
    (key_of(&object.metadata), Arc::new(object))
}
