//! What every command is given: the cluster, the console, the namespace, the clock.

use crate::console::Console;
use crate::error::{CliError, Result};
use crate::fail;
use crate::known_kinds::KnownKinds;
use crate::server::{Server, user_agent};
use jiff::{Timestamp, tz::TimeZone};
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, KindRow, codec};
use serde_json::Value;
use std::sync::Arc;
use std::time::Instant;

/// Asks for the printed form of objects.
pub const TABLE_ACCEPT: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// Said where an object is meant, but its name is empty: most often a variable of the shell that is not set.
pub const NAMELESS: &str = "resource name may not be empty";
/// Level of `-v` from which on every request is told, as in kubectl.
const REQUESTS_TOLD: u8 = 6;
/// Field manager of objects that `apply` made.
pub const APPLY_MANAGER: &str = "kubectl-client-side-apply";

/// Content type of each kind of patch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PatchKind {
    /// RFC 6902
    Json,
    /// RFC 7386
    Merge,
    /// By merge keys
    Strategic,
    /// What its sender wants, for server-side apply
    Apply,
}

impl PatchKind {
    /// As it is named in requests.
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
    /// No parameters.
    pub fn new() -> Self {
        Self::default()
    }

    /// With one more parameter; an empty value leaves it out.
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

    /// As it stands behind `?`.
    pub fn into_string(self) -> String {
        self.0
    }
}

/// What a command works with.
#[derive(Clone)]
pub struct Context {
    /// The cluster.
    pub server: Arc<dyn Server>,
    /// Input and output.
    pub console: Arc<Console>,
    /// The kinds there are.
    pub kinds: Arc<KnownKinds>,
    /// How much is told of the work.
    pub verbosity: u8,
    /// Namespace given with `-n`.
    pub explicit_namespace: Option<String>,
    /// Namespace of the context in use.
    pub configured_namespace: Option<String>,
    /// The time now.
    pub clock: fn() -> Timestamp,
    /// Zone that times are printed in.
    pub zone: TimeZone,
}

impl Context {
    /// The namespace commands work in.
    pub fn namespace(&self) -> &str {
        self.explicit_namespace.as_deref().or(self.configured_namespace.as_deref()).unwrap_or("default")
    }

    /// The namespace of a kind's objects: empty for cluster-wide kinds.
    pub fn namespace_of(&self, row: &KindRow) -> String {
        if row.namespaced { self.namespace().to_owned() } else { String::new() }
    }

    /// The time now.
    pub fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Sends a request, prints its warnings, and gives its answer or the server's refusal.
    pub async fn send(&self, mut request: ApiRequest) -> Result<ApiResponse> {
        request.user_agent = user_agent();
        let told = (self.verbosity >= REQUESTS_TOLD).then(|| (told(&request), Instant::now()));
        let response = self.server.request(request).await?;
        if let Some((request, begun)) = told {
            let (code, milliseconds) = (response.code, begun.elapsed().as_millis());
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

    async fn ask(&self, request: ApiRequest) -> Result<Value> {
        let response = self.send(request).await?;
        if response.content_type.is_empty() {
            return decode(&response.body);
        }
        serde_json::from_slice(&response.body)
            .map_err(|e| CliError::message(format!("cannot decode the API server's response: {e}")))
    }

    /// A `GET` of any path.
    pub async fn get_path(&self, path: &str, query: Query, accept: &str) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Get, path);
        request.query = query.into_string();
        request.accept = accept.to_owned();
        self.ask(request).await
    }

    /// One object.
    pub async fn get(&self, row: &KindRow, namespace: &str, name: &str) -> Result<Value> {
        self.get_as(&Target::of(row, namespace, name)).await
    }

    /// A list; an empty namespace means all of them.
    pub async fn list(&self, row: &KindRow, namespace: &str, query: Query) -> Result<Value> {
        self.get_path(&ResourcePath::of(row, namespace, "", ""), query, codec::JSON).await
    }

    /// One object, in the version of a manifest.
    pub async fn get_as(&self, target: &Target<'_>) -> Result<Value> {
        self.get_path(&target.path()?, Query::new(), codec::JSON).await
    }

    /// Creates an object, in the version it is written in.
    pub async fn create(&self, row: &KindRow, namespace: &str, object: &Value, query: Query) -> Result<Value> {
        let version = version_of(row, object);
        let mut request = ApiRequest::new(Method::Post, ResourcePath::at(&version, row, namespace, "", ""));
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(object)?;
        self.ask(request).await
    }

    /// Creates a part of an object: a token of a service account, the eviction of a pod.
    pub async fn create_part(&self, target: &Target<'_>, part: &Value) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Post, target.path()?);
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(part)?;
        self.ask(request).await
    }

    /// Changes an object or (with `subresource`) a part of it.
    pub async fn patch(&self, target: &Target<'_>, kind: PatchKind, patch: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Patch, target.path()?);
        request.query = query.into_string();
        request.content_type = kind.content_type().to_owned();
        request.body = encode_body(patch)?;
        self.ask(request).await
    }

    /// Replaces an object or (with `subresource`) a part of it.
    pub async fn replace(&self, target: &Target<'_>, object: &Value) -> Result<Value> {
        self.replace_with(target, object, Query::new()).await
    }

    /// The same with query parameters.
    pub async fn replace_with(&self, target: &Target<'_>, object: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Put, target.path()?);
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(object)?;
        self.ask(request).await
    }

    /// Deletes an object.
    pub async fn delete(&self, target: &Target<'_>, options: &Value, query: Query) -> Result<Value> {
        let mut request = ApiRequest::new(Method::Delete, target.path()?);
        request.query = query.into_string();
        request.content_type = codec::JSON.to_owned();
        request.body = encode_body(options)?;
        self.ask(request).await
    }
}

/// What a changing request is about.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// Its kind.
    pub row: &'a KindRow,
    /// Empty for cluster-wide kinds.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Empty for the object itself.
    pub subresource: &'a str,
    /// What is sent is in this version; empty for the stored one.
    pub api_version: &'a str,
}

impl<'a> Target<'a> {
    /// The object itself.
    pub fn of(row: &'a KindRow, namespace: &'a str, name: &'a str) -> Self {
        Self { row, namespace, name, subresource: "", api_version: "" }
    }

    /// An object that was read.
    pub fn object(row: &'a KindRow, object: &'a Value) -> Self {
        let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
        Self::of(row, text("namespace"), text("name"))
    }

    /// A part of it.
    pub fn part(self, subresource: &'a str) -> Self {
        Self { subresource, ..self }
    }

    /// The same in the version that a manifest is written in.
    pub fn as_in(self, manifest: &'a Value) -> Self {
        Self { api_version: manifest["apiVersion"].as_str().unwrap_or_default(), ..self }
    }

    /// Without a name it would be the path of all objects of the kind, which nobody has asked for.
    fn path(&self) -> Result<String> {
        if self.name.is_empty() {
            fail!("{NAMELESS}");
        }
        if self.api_version.is_empty() {
            return Ok(ResourcePath::of(self.row, self.namespace, self.name, self.subresource));
        }
        Ok(ResourcePath::at(self.api_version, self.row, self.namespace, self.name, self.subresource))
    }
}

/// A request as `-v` tells it, without its body, in which there may be secrets.
fn told(request: &ApiRequest) -> String {
    let separator = if request.query.is_empty() { "" } else { "?" };
    format!("{} {}{separator}{}", request.method.verb().to_uppercase(), request.path, request.query)
}

/// The version an object is written in; the stored one where it does not say.
fn version_of(row: &KindRow, object: &Value) -> String {
    object["apiVersion"].as_str().map_or_else(|| row.api_version(), str::to_owned)
}

fn decode(body: &[u8]) -> Result<Value> {
    codec::decode(body).map_err(|e| CliError::message(format!("cannot decode the API server's response: {e}")))
}

fn encode_body(value: &Value) -> Result<bytes::Bytes> {
    Ok(codec::encode(value).map_err(|e| CliError::message(e.to_string()))?.into())
}
