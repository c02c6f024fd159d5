//! Watches each resource of Gateway API for as long as its CRD is installed.

use super::resources::{Cache, Key, Resources, key_of};
use super::types::Object;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::watch::{Event, Progress, WatchError, objects};
use kubus_client::{Bus, BusError};
use kubus_proto::gateway_api::GROUP;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;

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
async fn follow_one<S: DeserializeOwned + Default + Send + 'static>(
    bus: &Bus,
    resource: &str,
    other_path: Option<&str>,
    resources: &watch::Sender<Resources>,
    cache: fn(&mut Resources) -> &mut Cache<S>,
) {
    let path = format!(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions?fieldSelector=metadata.name%3D{resource}.{GROUP}"
    );
    let mut definitions = objects::<Object<Definition>>(bus, &path, Progress::default()).boxed();
    let mut changes: BoxStream<'static, Result<Event<Object<S>>, WatchError>> = stream::pending().boxed();
    let (mut version, mut listed_version, mut listed, mut last_error) = (None, None, BTreeMap::new(), String::new());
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
            Some(event) = definitions.next() => {
                if let Ok(Event::InitApply(definition) | Event::Apply(definition)) = &event {
                    let channel = definition.metadata.annotations.as_ref().and_then(|all| all.get(CHANNEL));
                    update(&mut |cache| cache.is_experimental = channel.is_some_and(|name| name == "experimental"));
                }
                let served = match event {
                    Ok(Event::Init) => { listed_version = None; continue }
                    Ok(Event::InitApply(definition)) => { listed_version = definition.spec.version(); continue }
                    Ok(Event::InitDone) => listed_version,
                    Ok(Event::Apply(definition)) => definition.spec.version(),
                    Ok(Event::Delete(_)) => None,
                    Err(error) => { fail(error); continue }
                };
                match served {
                    None => {
                        changes = stream::pending().boxed();
                        update(&mut |cache| *cache = Cache { is_synced: true, ..Cache::default() });
                    }
                    Some(name) if served != version => {
                        let path = other_path.map_or_else(|| format!("/apis/{GROUP}/{name}/{resource}"), str::to_owned);
                        changes = objects(bus, &path, Progress::default()).boxed();
                    }
                    Some(_) => {}
                }
                version = served;
            }
            Some(event) = changes.next() => match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(object)) => listed.extend([entry(object)]),
                Ok(Event::InitDone) => update(&mut |cache| {
                    let objects = std::mem::take(&mut listed);
                    *cache = Cache { version: version.map(str::to_owned), is_synced: true, objects, ..*cache };
                }),
                Ok(Event::Apply(object)) => {
                    let mut new = Some(entry(object));
                    update(&mut |cache| cache.objects.extend(new.take()));
                }
                Ok(Event::Delete(object)) => update(&mut |cache| drop(cache.objects.remove(&key_of(&object.metadata)))),
                Err(error) => fail(error),
            },
            else => return,
        }
    }
}

fn entry<S>(mut object: Object<S>) -> (Key, Arc<Object<S>>) {
    // They are most of an object's size.
    object.metadata.managed_fields = None;
    if let Some(annotations) = &mut object.metadata.annotations {
        annotations.retain(|key, _| key.starts_with(CERT_MANAGER_PREFIX));
    }
    (key_of(&object.metadata), Arc::new(object))
}
