//! What the agent asks of the API. The cluster's API over the bus is one implementation, tests have another.

use crate::pod::tokens::TokenNeed;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::{
    ConfigMap, Event, Node, PersistentVolume, PersistentVolumeClaim, Pod, Secret, Service,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::node::v1::RuntimeClass;
use kubus_proto::heartbeat::Heartbeat;
use kubus_proto::request::Method;
use kubus_proto::usage::NodeUsage;
use serde_json::Value;

mod cluster_pin;
pub mod kube_api;
mod large_objects;

pub use kube_api::KubeApi;

/// A request to the API failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApiFailure {
    /// There is no such object, or one of that name with another uid.
    #[error("not found")]
    Gone,
    /// The object is there already.
    #[error("already exists")]
    Exists,
    /// The API says no, and will say so again.
    #[error("refused: {0}")]
    Refused(String),
    /// The API could not be asked, or is not able to answer now.
    #[error("unavailable: {0}")]
    Unavailable(String),
}

/// A change among watched objects.
#[derive(Clone, Debug)]
pub enum Change<K> {
    /// Everything there is, after a start or after changes were missed.
    All(Vec<K>),
    /// One is new or changed.
    Applied(K),
    /// One is gone; this is its last state.
    Deleted(K),
}

/// The API as a node sees it.
pub trait NodeApi: Send + Sync + 'static {
    /// Pods bound to the node, for ever; a failed connection is taken up again.
    fn watch_pods(&self) -> BoxStream<'static, Change<Pod>>;
    /// The node's own object, for ever.
    fn watch_node(&self) -> BoxStream<'static, Change<Node>>;
    /// Every node's object, for ever.
    fn watch_nodes(&self) -> BoxStream<'static, Change<Node>> {
        Box::pin(futures::stream::pending())
    }
    /// Every service, for ever.
    fn watch_services(&self) -> BoxStream<'static, Change<Service>> {
        Box::pin(futures::stream::pending())
    }
    /// What is behind every service, for ever.
    fn watch_endpoint_slices(&self) -> BoxStream<'static, Change<EndpointSlice>> {
        Box::pin(futures::stream::pending())
    }
    /// Who may speak with whom, for ever.
    fn watch_network_policies(&self) -> BoxStream<'static, Change<NetworkPolicy>> {
        Box::pin(futures::stream::pending())
    }
    /// Volumes on the node's own disks, for ever.
    fn watch_volumes(&self) -> BoxStream<'static, Change<PersistentVolume>>;
    /// Word of each change of the ConfigMap or Secret with that uid, for ever; begins with one once it listens.
    fn touches(&self, uid: &str) -> BoxStream<'static, ()>;
    /// Creates a pod: the mirror of one that the node runs by itself.
    fn create_pod(&self, pod: Pod) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Patches a pod's status (strategic merge); the pod as it is then.
    fn patch_pod_status<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        patch: Value,
    ) -> BoxFuture<'a, Result<Pod, ApiFailure>>;
    /// Removes a pod for good if it still has this uid.
    fn delete_pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        uid: &'a str,
    ) -> BoxFuture<'a, Result<(), ApiFailure>>;
    /// A ConfigMap, `None` if there is none.
    fn config_map<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<ConfigMap>, ApiFailure>>;
    /// A Secret, `None` if there is none.
    fn secret<'a>(&'a self, namespace: &'a str, name: &'a str) -> BoxFuture<'a, Result<Option<Secret>, ApiFailure>>;
    /// A claim of a volume, `None` if there is none.
    fn claim<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<PersistentVolumeClaim>, ApiFailure>>;
    /// A volume that a pod of the node claims, `None` if there is none.
    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<PersistentVolume>, ApiFailure>>;
    /// A RuntimeClass, `None` if there is none.
    fn runtime_class<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<RuntimeClass>, ApiFailure>>;
    /// Patches a volume on the node's own disks (merge).
    fn patch_volume<'a>(&'a self, name: &'a str, patch: Value) -> BoxFuture<'a, Result<(), ApiFailure>>;
    /// The services of a namespace.
    fn services<'a>(&'a self, namespace: &'a str) -> BoxFuture<'a, Result<Vec<Service>, ApiFailure>>;
    /// A token of the pod's service account, bound to the pod.
    fn service_account_token<'a>(
        &'a self,
        pod: &'a Pod,
        need: &'a TokenNeed,
    ) -> BoxFuture<'a, Result<String, ApiFailure>>;
    /// Creates an event.
    fn create_event(&self, event: Event) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Patches an event (merge).
    fn patch_event<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
        patch: Value,
    ) -> BoxFuture<'a, Result<(), ApiFailure>>;
    /// The node's object, `None` if there is none.
    fn node(&self) -> BoxFuture<'_, Result<Option<Node>, ApiFailure>>;
    /// Creates the node's object.
    fn create_node(&self, node: Node) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Patches the node's object (strategic merge).
    fn patch_node(&self, patch: Value) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Patches the node's status (strategic merge).
    fn patch_node_status(&self, patch: Value) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Sends any other request, and returns the response. A PATCH is a JSON merge patch, and a null `body` stands for none.
    fn request(&self, _method: Method, path: String, _body: Value) -> BoxFuture<'_, Result<Value, ApiFailure>> {
        Box::pin(std::future::ready(Err(ApiFailure::Refused(format!("{path} is not served")))))
    }
    /// Says that the node lives.
    fn heartbeat(&self, heartbeat: Heartbeat) -> BoxFuture<'_, Result<(), ApiFailure>>;
    /// Says what the node and its pods use.
    fn usage(&self, usage: NodeUsage) -> BoxFuture<'_, Result<(), ApiFailure>>;
}
