//! [`NodeApi`] over NATS.

use super::cluster_pin::ClusterPin;
use super::large_objects::LargeObjects;
use super::{ApiFailure, Change, NodeApi};
use crate::pod::tokens::TokenNeed;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt};
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::node::v1::RuntimeClass;
use kube::Resource;
use kubus_client::connection::reconnects;
use kubus_client::heartbeat::{probes, report};
use kubus_client::secondary_connection::SecondaryConnection;
use kubus_client::watch::{Event as WatchEvent, Progress, objects};
use kubus_client::{Bus, BusError, stored};
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::usage::NodeUsage;
use kubus_proto::{ApiRequest, Reason, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// The field manager of the agent's writes.
const FIELD_MANAGER: &str = "kubelet";
const MERGE: &str = "application/merge-patch+json";
const STRATEGIC: &str = "application/strategic-merge-patch+json";
/// Delay before a failed subscription is retried.
const SUBSCRIBE_RETRY: Duration = Duration::from_secs(1);

/// The API for one node.
#[derive(Clone)]
pub struct KubeApi {
    bus: Bus,
    node: String,
    witness: SecondaryConnection,
    pin: Option<Arc<ClusterPin>>,
    large: Arc<LargeObjects>,
    /// The furthest position of the pod watches, which heartbeats report.
    pods: Progress,
}

impl KubeApi {
    /// A client for `node`. Heartbeats are also published to `witness`.
    pub fn new(bus: Bus, node: &str, witness: SecondaryConnection) -> Self {
        Self { bus, node: node.to_owned(), witness, pin: None, large: Arc::default(), pods: Progress::default() }
    }

    /// Takes pods only from the cluster that `file` names, or from the first one if there is no such file yet.
    pub(crate) fn pinned(self, file: std::path::PathBuf) -> Self {
        Self { pin: Some(ClusterPin::new(self.bus.clone(), file)), ..self }
    }

    /// Sends a request and returns the body of a successful response. A null `body` stands for none.
    fn send(
        &self,
        method: Method,
        path: String,
        content_type: &str,
        body: &Value,
    ) -> BoxFuture<'_, Result<Bytes, ApiFailure>> {
        self.request(method, path, content_type, body).map_err(failure).boxed()
    }

    /// Like [`Self::send`], with the API server's own error.
    fn request(
        &self,
        method: Method,
        path: String,
        content_type: &str,
        body: &Value,
    ) -> BoxFuture<'_, Result<Bytes, BusError>> {
        let mut request = ApiRequest { content_type: content_type.to_owned(), ..ApiRequest::new(method, path) };
        if method == Method::Patch {
            request.query = format!("fieldManager={FIELD_MANAGER}");
        }
        let body = if body.is_null() { Ok(Vec::new()) } else { codec::encode(body) };
        async move { self.bus.request_ok(ApiRequest { body: body?.into(), ..request }).await }.boxed()
    }

    fn get<K: Kind>(&self, namespace: &str, name: &str) -> BoxFuture<'_, Result<Option<K>, ApiFailure>> {
        // An empty name would address the collection.
        if name.is_empty() {
            return Box::pin(std::future::ready(Ok(None)));
        }
        Box::pin(self.large.get(&self.bus, path::<K>(namespace, name)).map_err(failure).map(
            |response| match response {
                Err(ApiFailure::Gone) => Ok(None),
                other => decode(other).map(Some),
            },
        ))
    }

    fn create<K: Kind + Serialize>(&self, object: &K) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.send(Method::Post, K::url_path(&(), object.meta().namespace.as_deref()), "", &json!(object))
            .map_ok(drop)
            .boxed()
    }

    fn patch(&self, path: String, content_type: &str, patch: &Value) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.send(Method::Patch, path, content_type, patch).map_ok(drop).boxed()
    }
}

trait Kind: kube::Resource<DynamicType = ()> + DeserializeOwned + Send + 'static {}
impl<K: kube::Resource<DynamicType = ()> + DeserializeOwned + Send + 'static> Kind for K {}

/// The path of an object; `namespace` is empty for a cluster-scoped one.
fn path<K: Kind>(namespace: &str, name: &str) -> String {
    format!("{}/{}", K::url_path(&(), Some(namespace).filter(|namespace| !namespace.is_empty())), encode(name))
}

fn decode<T: DeserializeOwned>(response: Result<Bytes, ApiFailure>) -> Result<T, ApiFailure> {
    stored::decode(&response?).map_err(|error| failure(error.into()))
}

/// Keeps the message, which tells a missing ServiceAccount from a replaced pod.
fn token_failure(error: BusError) -> ApiFailure {
    match error {
        BusError::Api(error) if matches!(error.reason.code(), 404 | 409) => ApiFailure::Refused(error.message),
        other => failure(other),
    }
}

fn failure(error: BusError) -> ApiFailure {
    match error {
        BusError::Api(error) => match (error.reason.code(), error.reason) {
            (404, _) => ApiFailure::Gone,
            (_, Reason::AlreadyExists) => ApiFailure::Exists,
            // The only precondition the agent sends is the uid.
            (409, _) => ApiFailure::Gone,
            (429 | 500.., _) => ApiFailure::Unavailable(error.message),
            _ => ApiFailure::Refused(error.message),
        },
        other => ApiFailure::Unavailable(other.to_string()),
    }
}

/// Changes of the objects that the field selector `fields` selects; a list is gathered into one [`Change::All`].
fn changes<K: Kind>(bus: &Bus, fields: &str) -> BoxStream<'static, Change<K>> {
    changes_with(bus, fields, Progress::default())
}

fn changes_with<K: Kind>(bus: &Bus, fields: &str, progress: Progress) -> BoxStream<'static, Change<K>> {
    objects(bus, &format!("{}?fieldSelector={}", K::url_path(&(), None), encode(fields)), progress)
        .scan(Vec::new(), |all: &mut Vec<K>, event| {
            let change = match event {
                Ok(WatchEvent::Init) => {
                    all.clear();
                    None
                }
                Ok(WatchEvent::InitApply(object)) => {
                    all.push(object);
                    None
                }
                Ok(WatchEvent::InitDone) => Some(Change::All(std::mem::take(all))),
                Ok(WatchEvent::Apply(object)) => Some(Change::Applied(object)),
                Ok(WatchEvent::Delete(object)) => Some(Change::Deleted(object)),
                Err(error) => {
                    tracing::warn!(%error, "watch failed; retrying");
                    None
                }
            };
            std::future::ready(Some(change))
        })
        .filter_map(std::future::ready)
        .boxed()
}

impl NodeApi for KubeApi {
    fn watch_pods(&self) -> BoxStream<'static, Change<Pod>> {
        let (bus, fields) = (self.bus.clone(), format!("spec.nodeName={}", self.node));
        let progress = self.pods.clone();
        let watch = move || changes_with(&bus, &fields, progress.clone());
        match &self.pin {
            Some(pin) => pin.clone().guard(watch),
            None => watch(),
        }
    }

    fn watch_node(&self) -> BoxStream<'static, Change<Node>> {
        changes(&self.bus, &format!("metadata.name={}", self.node))
    }

    fn watch_nodes(&self) -> BoxStream<'static, Change<Node>> {
        changes(&self.bus, "")
    }

    fn watch_services(&self) -> BoxStream<'static, Change<Service>> {
        changes(&self.bus, "")
    }

    fn watch_endpoint_slices(&self) -> BoxStream<'static, Change<EndpointSlice>> {
        changes(&self.bus, "")
    }

    fn watch_network_policies(&self) -> BoxStream<'static, Change<NetworkPolicy>> {
        changes(&self.bus, "")
    }

    fn watch_volumes(&self) -> BoxStream<'static, Change<PersistentVolume>> {
        changes(&self.bus, &format!("spec.nodeName={}", self.node))
    }

    fn touches(&self, uid: &str) -> BoxStream<'static, ()> {
        let (bus, uid) = (self.bus.clone(), uid.to_owned());
        let listening = async move {
            loop {
                match kubus_client::rereads(&bus, &uid).await {
                    Ok(rereads) => return rereads,
                    Err(error) => tracing::warn!(%error, "cannot subscribe to ConfigMap and Secret changes; retrying"),
                }
                tokio::time::sleep(SUBSCRIBE_RETRY).await;
            }
        };
        listening.flatten_stream().boxed()
    }

    fn create_pod(&self, pod: Pod) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.create(&pod)
    }

    fn patch_pod_status<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        patch: Value,
    ) -> BoxFuture<'a, Result<Pod, ApiFailure>> {
        self.send(Method::Patch, path::<Pod>(namespace, name) + "/status", STRATEGIC, &patch).map(decode).boxed()
    }

    fn delete_pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiFailure>> {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
        self.send(Method::Delete, path::<Pod>(namespace, name), "", &options).map_ok(drop).boxed()
    }

    fn config_map<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ConfigMap>, ApiFailure>> {
        self.get(namespace, name)
    }

    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> BoxFuture<'a, Result<Option<Secret>, ApiFailure>> {
        self.get(namespace, name)
    }

    fn claim<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<PersistentVolumeClaim>, ApiFailure>> {
        self.get(namespace, name)
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<PersistentVolume>, ApiFailure>> {
        self.get("", name)
    }

    fn runtime_class<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<RuntimeClass>, ApiFailure>> {
        self.get("", name)
    }

    fn patch_volume<'a>(&'a self, name: &'a str, patch: Value) -> BoxFuture<'a, Result<(), ApiFailure>> {
        self.patch(path::<PersistentVolume>("", name), MERGE, &patch)
    }

    fn services<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Vec<Service>, ApiFailure>> {
        Box::pin(async move {
            let list: Value =
                decode(self.send(Method::Get, Service::url_path(&(), Some(namespace)), "", &Value::Null).await)?;
            Ok(list["items"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(|item| stored::from_value(item).ok())
                .collect())
        })
    }

    fn service_account_token<'a>(
        &'a self,
        pod: &'a Pod,
        need: &'a TokenNeed,
    ) -> BoxFuture<'a, Result<String, ApiFailure>> {
        Box::pin(async move {
            let (namespace, account, request) = need.request(pod);
            let path = path::<ServiceAccount>(&namespace, &account) + "/token";
            let response = self.request(Method::Post, path, "", &json!(request)).await;
            let response: Value = decode(response.map_err(token_failure))?;
            Ok(response["status"]["token"].as_str().unwrap_or_default().to_owned())
        })
    }

    fn create_event(&self, event: Event) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.create(&event)
    }

    fn patch_event<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        patch: Value,
    ) -> BoxFuture<'a, Result<(), ApiFailure>> {
        self.patch(path::<Event>(namespace, name), MERGE, &patch)
    }

    fn node(&self) -> BoxFuture<'_, Result<Option<Node>, ApiFailure>> {
        self.get("", &self.node)
    }

    fn create_node(&self, node: Node) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.create(&node)
    }

    fn patch_node(&self, patch: Value) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.patch(path::<Node>("", &self.node), STRATEGIC, &patch)
    }

    fn patch_node_status(&self, patch: Value) -> BoxFuture<'_, Result<(), ApiFailure>> {
        self.patch(path::<Node>("", &self.node) + "/status", STRATEGIC, &patch)
    }

    fn request(&self, method: Method, path: String, body: Value) -> BoxFuture<'_, Result<Value, ApiFailure>> {
        self.send(method, path, if method == Method::Patch { MERGE } else { "" }, &body).map(decode).boxed()
    }

    fn heartbeat(&self, heartbeat: Heartbeat) -> BoxFuture<'_, Result<(), ApiFailure>> {
        async move {
            // That cluster should not schedule pods here.
            if self.pin.as_ref().is_some_and(|pin| pin.is_refusing()) {
                return Ok(());
            }
            let (sent, ()) = tokio::join!(report(&self.bus, &heartbeat, &self.pods), self.witness.publish(&heartbeat),);
            sent.map_err(|e| ApiFailure::Unavailable(e.to_string()))
        }
        .boxed()
    }

    fn heartbeat_probes(&self) -> BoxStream<'static, ()> {
        let bus = self.bus.clone();
        let pods = self.pods.clone();
        // This fails only on a closed connection, which the heartbeats report.
        let probes = async move { futures::stream::iter(probes(&bus, pods).await).flatten() }.flatten_stream();
        futures::stream::select(probes, reconnects(&self.bus)).boxed()
    }

    fn usage(&self, usage: NodeUsage) -> BoxFuture<'_, Result<(), ApiFailure>> {
        async move {
            let sent = kubus_client::usage::publish(&self.bus, &usage).await;
            sent.map_err(|e| ApiFailure::Unavailable(e.to_string()))
        }
        .boxed()
    }
}
