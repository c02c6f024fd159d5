//! The API of the hub, over NATS, or of a member, over HTTPS, for the kinds in [`Kind`].

use crate::api::MANAGER;
use crate::kinds::Kind;
use crate::objects::{Key, Object, decode};
use crate::views::List;
use anyhow::Context;
use kubus_client::api::{DeleteOptions, Preconditions, collection_path};
use kubus_client::https::Https;
use kubus_client::{Api, Bus, BusError, Patch, Server};
use kubus_proto::json::text;
use kubus_proto::server_status::IDENTITY_PATH;
use kubus_proto::{ApiError, FEDERATION_CONTROLLER, Reason};
use serde_json::Value;
use std::time::Duration;

pub use kubus_client::api::Propagation;

pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Kubernetes has no reason code for a field that cannot change. These are its texts for one.
const IMMUTABLE: [&str; 5] = [
    "field is immutable",
    "spec is immutable",
    "may not change once set",
    "cannot change roleRef",
    "updates to statefulset spec",
];

/// Whether an update was refused for a field that only a new object can change. An admission policy names no field.
pub(crate) fn is_immutable(error: &ApiError) -> bool {
    let mut causes = error.causes.iter().filter(|cause| !cause.field.is_empty());
    error.reason == Reason::Invalid && causes.any(|cause| IMMUTABLE.iter().any(|part| cause.message.contains(part)))
}

#[derive(Clone)]
pub struct Client {
    pub(crate) server: Server,
    user_agent: &'static str,
}

impl Client {
    /// The controller's client for its own cluster.
    pub(crate) fn for_controller(bus: &Bus) -> Self {
        Self { server: Server::Nats(bus.with_deadline(TIMEOUT)), user_agent: FEDERATION_CONTROLLER }
    }

    /// A command's client for the hub. History lists its changes as the user's.
    pub fn for_command(bus: &Bus) -> Self {
        Self { server: Server::Nats(bus.with_deadline(TIMEOUT)), user_agent: MANAGER }
    }

    pub fn for_member(https: Https) -> Self {
        Self { server: Server::Https(https), user_agent: MANAGER }
    }

    /// The objects of a kind; of all namespaces if `namespace` is empty.
    pub fn api(&self, kind: Kind, namespace: &str) -> Api<Value> {
        self.at(kind.path(namespace))
    }

    /// The collection of an object that `kubus federation join` installs.
    pub(crate) fn api_of(&self, object: &Value) -> Api<Value> {
        let kind = text(&object["kind"]).to_lowercase();
        let plural = kind.strip_suffix('y').map_or(format!("{kind}s"), |stem| format!("{stem}ies"));
        self.at(collection_path(text(&object["apiVersion"]), object["metadata"]["namespace"].as_str(), &plural))
    }

    pub fn at(&self, path: impl Into<String>) -> Api<Value> {
        Api::over(self.server.clone(), path).user_agent(self.user_agent)
    }

    pub async fn read(&self, key: &Key) -> Result<Object, BusError> {
        Ok(Object::new(key.kind, self.api(key.kind, &key.namespace).get(&key.name).await?))
    }

    /// The UID of `kube-system`, which a restored cluster keeps.
    pub async fn cluster_id(&self) -> Result<String, BusError> {
        Ok(self.read(&Key::new(Kind::Namespace, "", "kube-system")).await?.meta.uid)
    }

    /// When the hub was last restored, in Unix seconds; 0 if it never was.
    pub async fn epoch(&self) -> anyhow::Result<u64> {
        let identity = self.at(IDENTITY_PATH).document().await?;
        identity["epoch"].as_u64().context("the API server did not state its epoch")
    }

    /// The hub's newest resource version.
    pub(crate) async fn revision(&self) -> anyhow::Result<u64> {
        let list: List = decode(&self.api(Kind::Namespace, "").parameter("limit", "1").document().await?);
        list.metadata.resource_version.parse().context("the API server did not state its revision")
    }

    /// Applies an object of any kind that `kubus federation join` installs.
    pub async fn apply(&self, object: &Value) -> Result<Value, BusError> {
        let patch = Patch::Apply { manager: MANAGER, force: true, object };
        self.api_of(object).patch(text(&object["metadata"]["name"]), patch).await
    }

    /// Deletes this object, and not a later one with its name.
    pub async fn delete(&self, key: &Key, uid: &str, propagation: Propagation) -> Result<(), BusError> {
        let options = DeleteOptions {
            preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
            ..propagation.options()
        };
        self.api(key.kind, &key.namespace).delete(&key.name, &options).await
    }

    /// Deletes whichever object has this name.
    pub async fn delete_named(&self, key: &Key) -> Result<(), BusError> {
        self.api(key.kind, &key.namespace).delete(&key.name, &DeleteOptions::default()).await
    }
}
