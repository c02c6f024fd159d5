//! The context of a command: API client, console, namespace and clock.

use crate::console::Console;
use crate::error::{CliError, Result};
use crate::fail;
use crate::known_kinds::KnownKinds;
use crate::server::{Server, user_agent};
use futures::FutureExt;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use k8s_openapi::Resource;
use kubus_client::api::collection_path;
use kubus_client::{Api, BusError};
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, KindRow, codec};
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// `Accept` header that requests a server-rendered Table.
pub const TABLE_ACCEPT: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// Error message for an empty object name, which usually comes from an unset shell variable.
pub const EMPTY_NAME: &str = "resource name may not be empty";
/// Level of `-v` from which every request is logged, as in kubectl.
const REQUEST_LOG_LEVEL: u8 = 6;
/// Field manager of client-side apply.
pub const APPLY_MANAGER: &str = "kubectl-client-side-apply";

/// The patch formats of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// JSON patch (RFC 6902).
    Json,
    /// JSON merge patch (RFC 7386).
    Merge,
    /// Strategic merge patch.
    Strategic,
    /// Server-side apply.
    Apply,
}

impl PatchKind {
    /// The `Content-Type` of the request.
    pub fn content_type(self) -> &'static str {
        match self {
            PatchKind::Json => "application/json-patch+json",
            PatchKind::Merge => "application/merge-patch+json",
            PatchKind::Strategic => "application/strategic-merge-patch+json",
            PatchKind::Apply => "application/apply-patch+yaml",
        }
    }
}

/// Query parameters, encoded as they are added.
#[derive(Clone, Debug, Default)]
pub struct Query(String);

impl Query {
    /// An empty query.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a parameter, unless its value is empty.
    pub fn with(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        let value = value.to_string();
        if !value.is_empty() {
            if !self.0.is_empty() {
                self.0.push('&');
            }
            self.0.push_str(&format!("{key}={}", encode(&value)));
        }
        self
    }

    /// The query string, without the leading `?`.
    pub fn into_string(self) -> String {
        self.0
    }
}

/// Everything that a command needs to run.
#[derive(Clone)]
pub struct Context {
    /// The API server.
    pub server: Arc<dyn Server>,
    /// Input and output.
    pub console: Arc<Console>,
    /// Resolves resource names to kinds.
    pub kinds: Arc<KnownKinds>,
    /// Level of `-v`.
    pub verbosity: u8,
    /// Namespace given with `-n`.
    pub explicit_namespace: Option<String>,
    /// Namespace of the current kubeconfig context.
    pub configured_namespace: Option<String>,
    /// Returns the current time; tests fix it.
    pub clock: fn() -> Timestamp,
    /// Time zone for printed times.
    pub zone: TimeZone,
}

impl Context {
    /// The namespace from `-n`, the kubeconfig context, or `default`.
    pub fn namespace(&self) -> &str {
        self.explicit_namespace.as_deref().or(self.configured_namespace.as_deref()).unwrap_or("default")
    }

    /// The namespace to use for a kind: empty if it is cluster-scoped.
    pub fn namespace_of(&self, row: &KindRow) -> String {
        if row.namespaced { self.namespace().to_owned() } else { String::new() }
    }

    /// The current time.
    pub fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Sends a request and prints its warnings. A status code of 400 or above becomes an error.
    pub async fn send(&self, mut request: ApiRequest) -> Result<ApiResponse> {
        request.user_agent = user_agent();
        let logged = (self.verbosity >= REQUEST_LOG_LEVEL).then(|| (request_line(&request), Instant::now()));
        let response = self.server.request(request).await?;
        if let Some((request, started)) = logged {
            let (code, milliseconds) = (response.code, started.elapsed().as_millis());
            self.console.error_line(&format!("{request} {code} in {milliseconds} milliseconds"));
        }
        for warning in &response.warnings {
            self.console.warn(warning);
        }
        if response.code >= 400 {
            let status: Value = decode(&response.body)?;
            return Err(CliError::Api(ApiError::from_status(&status)));
        }
        Ok(response)
    }

    /// The objects of a known kind, in all namespaces if `namespace` is empty. The requests go through [`Self::send`].
    pub fn api<K: Resource>(&self, namespace: &str) -> Api<K> {
        let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
        Api::over(self.api_server(), collection_path(K::API_VERSION, namespace, K::URL_PATH_SEGMENT))
    }

    pub(crate) fn api_server(&self) -> kubus_client::Server {
        let context = self.clone();
        kubus_client::Server::Delegate(Arc::new(move |request: ApiRequest| {
            let context = context.clone();
            let to_bus_error = |error: CliError| match error {
                CliError::Api(refusal) => BusError::Api(refusal),
                other => BusError::Delegate(Box::new(other)),
            };
            async move { context.send(request).await.map_err(to_bus_error) }.boxed()
        }))
    }

    pub(crate) async fn send_and_decode(&self, request: ApiRequest) -> Result<Value> {
        let response = self.send(request).await?;
        if response.content_type.is_empty() {
            return decode(&response.body);
        }
        serde_json::from_slice(&response.body)
            .map_err(|e| CliError::message(format!("cannot decode the API server's response: {e}")))
    }

    /// Sends a `GET` for any path.
    pub async fn get_path(&self, path: &str, query: Query, accept: &str) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Get, path);
        request.query = query.into_string();
        request.accept = accept.to_owned();
        self.send_and_decode(request).await
    }

    /// Sends a `GET` to one of Kubus' own routes, whose responses have types.
    pub(crate) async fn get_typed<T: serde::de::DeserializeOwned>(&self, path: &str, query: Query) -> Result<T> {
        serde_json::from_value(self.get_path(path, query, kubus_proto::codec::JSON).await?)
            .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))
    }

    /// Gets one object.
    pub async fn get(&self, row: &KindRow, namespace: &str, name: &str) -> Result<Value> {
        self.get_as(&Target::of(row, namespace, name)).await
    }

    /// Lists objects; an empty namespace means all namespaces.
    pub async fn list(&self, row: &KindRow, namespace: &str, query: Query) -> Result<Value> {
        self.get_path(&ResourcePath::of(row, namespace, "", ""), query, codec::JSON).await
    }

    /// Gets one object in the target's API version.
    pub async fn get_as(&self, target: &Target<'_>) -> Result<Value> {
        self.get_path(&target.path()?, Query::new(), codec::JSON).await
    }

    /// Creates an object, using the API version that it declares.
    pub async fn create(&self, row: &KindRow, namespace: &str, object: &Value, query: Query) -> Result<Value> {
        let version = version_of(row, object);
        let mut request = ApiRequest::new(Method::Post, ResourcePath::at(&version, row, namespace, "", ""));
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(object)?;
        self.send_and_decode(request).await
    }

    /// Posts to a subresource, such as a ServiceAccount's token or a pod's eviction.
    pub async fn create_subresource(&self, target: &Target<'_>, part: &Value) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Post, target.path()?);
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(part)?;
        self.send_and_decode(request).await
    }

    /// Patches an object or subresource.
    pub async fn patch(&self, target: &Target<'_>, kind: PatchKind, patch: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Patch, target.path()?);
        request.query = query.into_string();
        request.content_type = kind.content_type().to_owned();
        request.body = encode_body(patch)?;
        self.send_and_decode(request).await
    }

    /// Replaces an object or subresource.
    pub async fn replace(&self, target: &Target<'_>, object: &Value) -> Result<Value> {
        self.replace_with(target, object, Query::new()).await
    }

    /// Like [`Self::replace`], with query parameters.
    pub async fn replace_with(&self, target: &Target<'_>, object: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Put, target.path()?);
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(object)?;
        self.send_and_decode(request).await
    }

    /// Deletes an object.
    pub async fn delete(&self, target: &Target<'_>, options: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Delete, target.path()?);
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(options)?;
        self.send_and_decode(request).await
    }
}

/// The object or subresource that a request addresses.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Its kind.
    pub row: &'a KindRow,
    /// Empty for cluster-scoped kinds.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// API version of the request; empty for the storage version.
    pub api_version: &'a str,
}

impl<'a> Target<'a> {
    /// Addresses an object by name.
    pub fn of(row: &'a KindRow, namespace: &'a str, name: &'a str) -> Self {
        Self { row, namespace, name, subresource: "", api_version: "" }
    }

    /// Addresses an object by its own metadata.
    pub fn object(row: &'a KindRow, object: &'a Value) -> Self {
        let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
        Self::of(row, text("namespace"), text("name"))
    }

    /// Addresses a subresource of the same object.
    pub fn subresource(self, subresource: &'a str) -> Self {
        Self { subresource, ..self }
    }

    /// Uses the API version that a manifest declares.
    pub fn in_version_of(self, manifest: &'a Value) -> Self {
        Self { api_version: manifest["apiVersion"].as_str().unwrap_or_default(), ..self }
    }

    /// Rejects an empty name, which would address the whole collection.
    pub(crate) fn path(&self) -> Result<String> {
        if self.name.is_empty() {
            fail!("{EMPTY_NAME}");
        }
        if self.api_version.is_empty() {
            return Ok(ResourcePath::of(self.row, self.namespace, self.name, self.subresource));
        }
        Ok(ResourcePath::at(self.api_version, self.row, self.namespace, self.name, self.subresource))
    }
}

/// A request as `-v` logs it. The body is omitted because it may contain secrets.
fn request_line(request: &ApiRequest) -> String {
    let separator = if request.query.is_empty() { "" } else { "?" };
    format!("{} {}{separator}{}", request.method.verb().to_uppercase(), request.path, request.query)
}

/// The API version that an object declares, or else the storage version.
fn version_of(row: &KindRow, object: &Value) -> String {
    object["apiVersion"].as_str().map_or_else(|| row.api_version(), str::to_owned)
}

fn decode(body: &[u8]) -> Result<Value> {
    codec::decode(body).map_err(|e| CliError::message(format!("cannot decode the API server's response: {e}")))
}

fn encode_body(value: &Value) -> Result<bytes::Bytes> {
    Ok(codec::encode(value).map_err(|e| CliError::message(e.to_string()))?.into())
}
