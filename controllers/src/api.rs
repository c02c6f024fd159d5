//! Sends actions and lookups as API requests. Apart from the informers' watches, this is the controllers' only API
//! access.

use crate::informer::custom::bare_row;
use crate::plan::{Action, Found, Lookup, Propagation, Target};
use kubus_client::{Bus, BusError, request_ok_in_parts};
use kubus_proto::kinds::custom::Definition;
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::future::Future;

/// The page size when listing a namespace's content.
const CONTENT_LIMIT: usize = 100;
const MERGE_PATCH: &str = "application/merge-patch+json";
/// Determines the field manager of the controllers' writes, as in Kubernetes.
const USER_AGENT: &str = "kube-controller-manager/kubus";
/// The field manager that the API server derives from it.
pub(crate) const FIELD_MANAGER: &str = "kube-controller-manager";

/// A request failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CallError {
    /// The API server rejected it; nothing was changed.
    #[error(transparent)]
    Refused(#[from] ApiError),
    /// There was no response, so a write may or may not have been applied.
    #[error("no response from the API server: {0}")]
    NoAnswer(String),
}

impl CallError {
    /// The API server's reason, if it responded.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            CallError::Refused(error) => Some(error.reason),
            CallError::NoAnswer(_) => None,
        }
    }
}

/// The API as the controllers use it. Tests substitute a simulation.
pub trait ApiServer: Send + Sync + 'static {
    /// Performs an action and returns the object's new resourceVersion; `None` if it was deleted.
    fn write(&self, action: &Action) -> impl Future<Output = Result<Option<String>, CallError>> + Send;
    /// Performs a lookup against the newest state.
    fn look_up(&self, lookup: &Lookup) -> impl Future<Output = Result<Found, CallError>> + Send;
}

/// The API behind the bus.
#[derive(Clone)]
pub struct BusApi {
    bus: Bus,
}

impl BusApi {
    /// Sends requests over `bus`.
    pub fn new(bus: Bus) -> Self {
        Self { bus }
    }

    async fn send<T: DeserializeOwned>(&self, request: ApiRequest) -> Result<Option<T>, CallError> {
        let body = if request.method == Method::Delete {
            // Of a deleted collection only the metadata matters, which its first part has.
            request_ok_in_parts(&self.bus, request).await.map(|(first, _)| first)
        } else {
            self.bus.request_ok(request).await
        };
        match body {
            Ok(body) => read(&body),
            Err(BusError::Api(error)) => Err(error.into()),
            Err(other) => Err(CallError::NoAnswer(other.to_string())),
        }
    }
}

/// Decodes a response body; `None` if it is empty.
fn read<T: DeserializeOwned>(body: &[u8]) -> Result<Option<T>, CallError> {
    if body.is_empty() {
        return Ok(None);
    }
    codec::decode(body).map_err(|error| CallError::NoAnswer(error.to_string()))
}

/// The only part of a write's response that is decoded.
#[derive(Deserialize)]
struct Written {
    metadata: Option<Version>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    resource_version: Option<String>,
}

impl Written {
    /// The object's resourceVersion.
    fn version(self) -> Option<String> {
        self.metadata?.resource_version
    }
}

impl ApiServer for BusApi {
    async fn write(&self, action: &Action) -> Result<Option<String>, CallError> {
        let request = request_of(action).map_err(|e| CallError::Refused(unencodable(&e)))?;
        Ok(self.send(request).await?.and_then(Written::version))
    }

    async fn look_up(&self, lookup: &Lookup) -> Result<Found, CallError> {
        let path = lookup.path();
        let (path, query) = path.split_once('?').unwrap_or((&path, ""));
        let mut request = ApiRequest::new(Method::Get, path);
        request.query = query.to_owned();
        request.user_agent = USER_AGENT.to_owned();
        if matches!(lookup, Lookup::Content { .. }) {
            request.query = format!("limit={CONTENT_LIMIT}");
        }
        match (lookup, self.send(request).await) {
            (_, Ok(body)) => Ok(found(lookup, body.unwrap_or_default())),
            // A 404 without the object's name may only mean that its resource is not being served.
            (Lookup::Object { .. }, Err(CallError::Refused(error)))
                if error.reason == Reason::NotFound && !error.name.is_empty() =>
            {
                Ok(Found::Missing)
            }
            (Lookup::Content { .. }, Err(error)) if error.reason() == Some(Reason::NotFound) => Ok(Found::Missing),
            (Lookup::Content { .. } | Lookup::CustomKinds | Lookup::Served { .. }, Err(CallError::Refused(error))) => {
                Ok(Found::Refused(error.message))
            }
            (_, Err(error)) => Err(error),
        }
    }
}

fn unencodable(error: &codec::CodecError) -> ApiError {
    ApiError::new(Reason::InternalError, error.to_string())
}

fn found(lookup: &Lookup, body: Value) -> Found {
    match lookup {
        Lookup::Object { .. } | Lookup::Served { .. } => Found::Object(body),
        Lookup::Content { .. } => {
            let more = body["metadata"]["remainingItemCount"].as_u64().unwrap_or(0);
            let items = body["items"].as_array().into_iter().flatten();
            let items = items.filter_map(|i| serde_json::from_value(i["metadata"].clone()).ok()).collect();
            Found::Content { items, more: usize::try_from(more).unwrap_or(usize::MAX) }
        }
        Lookup::CustomKinds => {
            let definitions: Vec<Definition> = serde_json::from_value(body).unwrap_or_default();
            Found::Kinds(definitions.iter().filter_map(bare_row).collect())
        }
    }
}

/// Builds the request for an action, including its preconditions.
pub fn request_of(action: &Action) -> Result<ApiRequest, codec::CodecError> {
    let (method, path, content_type, body) = match action {
        Action::Create { row, namespace, object, .. } => {
            (Method::Post, ResourcePath::of(row, namespace, "", ""), codec::JSON, Cow::Borrowed(object))
        }
        Action::Patch { target, subresource, patch } => {
            let patch = with_preconditions(patch, target);
            (Method::Patch, path_of(target, subresource), MERGE_PATCH, Cow::Owned(patch))
        }
        Action::Delete { target, grace_seconds, propagation } => {
            let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": conditions(target)});
            if let Some(seconds) = grace_seconds {
                options["gracePeriodSeconds"] = json!(seconds);
            }
            if let Some(propagation) = propagation {
                options["propagationPolicy"] = json!(policy(*propagation));
            }
            (Method::Delete, path_of(target, ""), codec::JSON, Cow::Owned(options))
        }
        Action::DeleteAll { row, namespace } => {
            let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy(Propagation::Background)});
            (Method::Delete, ResourcePath::of(row, namespace, "", ""), codec::JSON, Cow::Owned(options))
        }
        Action::Finalize { target, object } => {
            (Method::Put, path_of(target, "finalize"), codec::JSON, Cow::Owned(with_preconditions(object, target)))
        }
    };
    let mut request = ApiRequest::new(method, path);
    request.content_type = content_type.to_owned();
    request.user_agent = USER_AGENT.to_owned();
    request.body = codec::encode(&body)?.into();
    Ok(request)
}

fn path_of(target: &Target, subresource: &str) -> String {
    ResourcePath::of(target.row, &target.namespace, &target.name, subresource)
}

fn policy(propagation: Propagation) -> &'static str {
    match propagation {
        Propagation::Foreground => "Foreground",
        Propagation::Background => "Background",
        Propagation::Orphan => "Orphan",
    }
}

fn conditions(target: &Target) -> Value {
    let mut all = serde_json::Map::new();
    if !target.uid.is_empty() {
        all.insert("uid".to_owned(), json!(target.uid));
    }
    if let Some(version) = &target.resource_version {
        all.insert("resourceVersion".to_owned(), json!(version));
    }
    Value::Object(all)
}

/// A resourceVersion in a patch or an update is a precondition, and so is a uid.
fn with_preconditions(body: &Value, target: &Target) -> Value {
    let mut body = body.clone();
    if let (Some(body), Value::Object(conditions)) = (body.as_object_mut(), conditions(target)) {
        let metadata = body.entry("metadata").or_insert_with(|| json!({}));
        if let Some(metadata) = metadata.as_object_mut() {
            metadata.extend(conditions);
        }
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{namespace, pod};

    fn target(version: Option<&str>) -> Target {
        Target {
            row: &pod::ROW,
            namespace: "ns".into(),
            name: "a".into(),
            uid: "u".into(),
            resource_version: version.map(str::to_owned),
        }
    }

    #[test]
    fn of_an_answer_to_a_write_only_the_version_is_read() {
        let pod = json!({"kind": "Pod", "metadata": {"name": "a", "labels": {"a": "b"}, "resourceVersion": "7"},
            "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 80}]}]}});
        for (answer, expected) in [
            (pod, Some("7")),
            (json!({"kind": "Status", "metadata": {}, "status": "Success"}), None),
            (json!({"kind": "Status", "status": "Success"}), None),
            (Value::Null, None),
        ] {
            let body = codec::encode(&answer).expect("encodes");
            let version = read(&body).expect("reads").and_then(Written::version);
            assert_eq!(version.as_deref(), expected, "{answer}");
        }
        assert!(read::<Written>(&[]).is_ok_and(|nothing| nothing.is_none()));
        assert!(matches!(read::<Written>(&[0xc1]), Err(CallError::NoAnswer(_))));
    }

    #[test]
    fn requests_carry_their_preconditions() {
        let patch = json!({"metadata": {"labels": {"a": "b"}}});
        for (action, method, path, body) in [
            (
                Action::Patch { target: target(Some("7")), subresource: "status", patch },
                Method::Patch,
                "/api/v1/namespaces/ns/pods/a/status",
                json!({"metadata": {"labels": {"a": "b"}, "uid": "u", "resourceVersion": "7"}}),
            ),
            (
                Action::Delete {
                    target: target(None),
                    grace_seconds: Some(0),
                    propagation: Some(Propagation::Foreground),
                },
                Method::Delete,
                "/api/v1/namespaces/ns/pods/a",
                json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "u"},
                    "gracePeriodSeconds": 0, "propagationPolicy": "Foreground"}),
            ),
            (
                Action::DeleteAll { row: &pod::ROW, namespace: "ns".into() },
                Method::Delete,
                "/api/v1/namespaces/ns/pods",
                json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": "Background"}),
            ),
            (
                Action::Finalize {
                    target: Target { row: &namespace::ROW, namespace: String::new(), ..target(Some("8")) },
                    object: json!({"spec": {"finalizers": []}}),
                },
                Method::Put,
                "/api/v1/namespaces/a/finalize",
                json!({"spec": {"finalizers": []}, "metadata": {"uid": "u", "resourceVersion": "8"}}),
            ),
        ] {
            let request = request_of(&action).expect("encodes");
            assert_eq!((request.method, request.path.as_str()), (method, path));
            assert_eq!(codec::decode::<Value>(&request.body).expect("decodes"), body);
        }
    }
}
