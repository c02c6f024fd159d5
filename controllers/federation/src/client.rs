//! Requests to the hub, over NATS, and to members, over HTTPS.

use crate::api::MANAGER;
use crate::kinds::Kind;
use crate::objects::{Key, Object};
use http::Method;
use kube::client::{Body, ConfigExt};
use kubus_client::Bus;
use kubus_http::client::{ClientBuilder, Idle};
use kubus_proto::FEDERATION_CONTROLLER;
use kubus_proto::json::text;
use kubus_proto::server_status::IDENTITY_PATH;
use serde_json::{Value, json};
use std::time::Duration;
use tower::{BoxError, ServiceBuilder};

const TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than a request's timeout, so that the error can name a silent proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(9);
const PAGE_SIZE: usize = 500;
/// The parts of the messages with which an API server refuses to change a field.
const IMMUTABLE: [&str; 5] = [
    "field is immutable",
    "spec is immutable",
    "may not change once set",
    "cannot change roleRef",
    "updates to statefulset spec",
];

/// What a deletion does to the object's dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub enum Propagation {
    Background,
    Foreground,
    Orphan,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The API server responded.
    #[error("{message}")]
    Refused { code: u16, message: String },
    #[error("{0}")]
    Unreachable(String),
}

impl Error {
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            Self::Unreachable(_) => None,
        }
    }

    /// Whether an update was refused for a field that only a new object can change. Admission policies use 422 too.
    pub fn is_immutable(&self) -> bool {
        matches!(self, Self::Refused { code: 422, message }
            if IMMUTABLE.iter().any(|part| message.contains(part)) && !message.contains("denied"))
    }
}

/// The path of an object that `kubus federation join` installs.
pub fn path_of(object: &Value) -> String {
    let version = text(&object["apiVersion"]);
    let kind = text(&object["kind"]).to_lowercase();
    let resource = kind.strip_suffix('y').map_or(format!("{kind}s"), |stem| format!("{stem}ies"));
    let scope = object["metadata"]["namespace"].as_str().map(|name| format!("/namespaces/{name}"));
    let root = if version == "v1" { "api" } else { "apis" };
    format!("/{root}/{version}{}/{resource}/{}", scope.unwrap_or_default(), text(&object["metadata"]["name"]))
}

#[derive(Clone)]
pub struct Client {
    pub kube: kube::Client,
    user_agent: &'static str,
}

impl Client {
    /// The controller's client for its own cluster.
    pub fn for_controller(bus: &Bus) -> Self {
        Self { kube: bus.kube(), user_agent: FEDERATION_CONTROLLER }
    }

    /// A command's client for the hub. History lists its changes as the user's.
    pub fn for_command(bus: &Bus) -> Self {
        Self { kube: bus.kube(), user_agent: MANAGER }
    }

    /// A client for a member. It takes its proxy from the environment, not from `config`, and does not retry.
    pub fn for_member(config: &kube::Config) -> anyhow::Result<Self> {
        let mut builder =
            ClientBuilder::external().connect_timeout(CONNECT_TIMEOUT).tls(config.rustls_client_config()?);
        if let Some(name) = &config.tls_server_name {
            builder = builder.server_name(name)?;
        }
        let client = builder.pooled::<Body>(Idle::default());
        let service = ServiceBuilder::new()
            .layer(config.base_uri_layer())
            .option_layer(config.auth_layer()?)
            .layer(config.extra_headers_layer()?)
            .map_err(BoxError::from)
            .service_fn(move |request| client.request(request));
        Ok(Self { kube: kube::Client::new(service, config.default_namespace.clone()), user_agent: MANAGER })
    }

    pub async fn get(&self, path: &str) -> Result<Value, Error> {
        self.send(Method::GET, path, &Value::Null).await
    }

    pub async fn read(&self, key: &Key) -> Result<Object, Error> {
        Ok(Object::new(key.kind, self.get(&key.path()).await?))
    }

    /// The UID of `kube-system`, which a restored cluster keeps.
    pub async fn cluster_id(&self) -> Result<String, Error> {
        Ok(self.read(&Key::new(Kind::Namespace, "", "kube-system")).await?.meta.uid)
    }

    /// When the hub was last restored, in Unix seconds; 0 if it never was.
    pub async fn epoch(&self) -> Result<u64, Error> {
        let epoch = self.get(IDENTITY_PATH).await?["epoch"].as_u64();
        epoch.ok_or_else(|| Error::Unreachable("the API server did not state its epoch".to_owned()))
    }

    /// The hub's newest resource version.
    pub async fn revision(&self) -> Result<u64, Error> {
        let list = self.get(&format!("{}?limit=1", Kind::Namespace.path(""))).await?;
        let revision = text(&list["metadata"]["resourceVersion"]).parse();
        revision.map_err(|_| Error::Unreachable("the API server did not state its revision".to_owned()))
    }

    /// A patch is a merge patch.
    pub async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Value, Error> {
        let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        self.request(method, path, content_type, body).await
    }

    /// Applies an object of any kind that `kubus federation join` installs.
    pub async fn apply(&self, object: &Value) -> Result<Value, Error> {
        let path = format!("{}?fieldManager={MANAGER}&force=true", path_of(object));
        self.request(Method::PATCH, &path, "application/apply-patch+yaml", object).await
    }

    /// Deletes this object, and not a later one with its name.
    pub async fn delete(&self, key: &Key, uid: &str, propagation: Propagation) -> Result<(), Error> {
        let options = json!({"preconditions": {"uid": uid}, "propagationPolicy": propagation});
        self.send(Method::DELETE, &key.path(), &options).await.map(drop)
    }

    /// Calls `each` for the objects that match `query`, reading them in pages.
    pub async fn list(
        &self,
        kind: Kind,
        namespace: &str,
        query: &str,
        mut each: impl FnMut(Object),
    ) -> Result<(), Error> {
        let mut next = String::new();
        loop {
            let path = format!("{}?limit={PAGE_SIZE}&continue={next}&{query}", kind.path(namespace));
            let mut page = self.get(&path).await?;
            page["items"].as_array_mut().into_iter().flatten().for_each(|item| each(Object::new(kind, item.take())));
            next = text(&page["metadata"]["continue"]).replace('+', "%2B");
            if next.is_empty() {
                return Ok(());
            }
        }
    }

    async fn request(&self, method: Method, path: &str, content_type: &str, body: &Value) -> Result<Value, Error> {
        let request = http::Request::builder().method(method).uri(path).header("content-type", content_type);
        let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
        let request = request.header("user-agent", self.user_agent).body(body);
        let request = request.map_err(|error| Error::Refused { code: 400, message: error.to_string() })?;
        match tokio::time::timeout(TIMEOUT, self.kube.request(request)).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(kube::Error::Api(status))) => Err(Error::Refused { code: status.code, message: status.message }),
            Ok(Err(error)) => Err(Error::Unreachable(anyhow::Error::from(error).root_cause().to_string())),
            Err(_) => Err(Error::Unreachable(format!("no response within {TIMEOUT:?}"))),
        }
    }
}
