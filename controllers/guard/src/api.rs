//! Requests through a [`Source`], which decides whose rights they have.

use kubus_api::release_guard::Member;
use kubus_proto::history::{Change, HISTORY_OBJECT_PATH};
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec, typed};
use kubus_why::{ObjectRef, Source};
use serde::de::DeserializeOwned;
use serde_json::Value;

pub const READS_IN_FLIGHT: usize = 16;

pub type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Empty parameters are left out.
pub fn request(method: Method, path: &str, parameters: &[(&str, &str)]) -> ApiRequest {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = given.map(|(key, value)| format!("{key}={}", encode(value))).collect::<Vec<_>>().join("&");
    ApiRequest { query, accept: codec::JSON.to_owned(), ..ApiRequest::new(method, path) }
}

pub async fn send(source: &dyn Source, request: ApiRequest) -> Result<ApiResponse> {
    let response = source.request(request).await.map_err(|error| ApiError::new(Reason::ServiceUnavailable, error))?;
    if response.code >= 400 { Err(ApiError::from_status(&body(&response)?)) } else { Ok(response) }
}

pub fn body<T: DeserializeOwned>(response: &ApiResponse) -> Result<T> {
    typed::decode(&response.body)
        .map_err(|error| ApiError::new(Reason::InternalError, format!("cannot decode the response: {error}")))
}

pub async fn get<T: DeserializeOwned>(source: &dyn Source, path: &str, parameters: &[(&str, &str)]) -> Result<T> {
    body(&send(source, request(Method::Get, path, parameters)).await?)
}

pub async fn write(source: &dyn Source, method: Method, path: &str, body: &Value) -> Result<()> {
    let mut request = request(method, path, &[]);
    request.content_type = codec::JSON.to_owned();
    request.body = codec::encode(body).map_err(|error| ApiError::new(Reason::BadRequest, error.to_string()))?.into();
    send(source, request).await.map(drop)
}

pub fn is_transient(error: &ApiError) -> bool {
    error.reason.retryable() || error.reason == Reason::InternalError
}

/// For what only refines a judgement: `None` if the request is refused.
pub fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if !is_transient(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// The live object, if there is one.
pub async fn read_member(source: &dyn Source, member: &Member) -> Result<Option<Value>> {
    let root = if member.group().is_empty() { "api" } else { "apis" };
    let scope =
        if member.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", encode(&member.namespace)) };
    let path = format!("/{root}/{}{scope}/{}/{}", member.api_version, encode(&member.resource), encode(&member.name));
    match get(source, &path, &[]).await {
        Err(error) if error.reason == Reason::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The object at a resourceVersion; null if it did not exist.
pub async fn read_member_at(source: &dyn Source, member: &Member, revision: &str) -> Result<Value> {
    let Member { namespace, resource, name, .. } = member;
    let parameters =
        [("group", member.group()), ("resource", resource), ("namespace", namespace), ("name", name), ("at", revision)];
    match get(source, HISTORY_OBJECT_PATH, &parameters).await {
        Err(error) if error.reason == Reason::NotFound => Ok(Value::Null),
        result => result,
    }
}

pub fn is_change_of(change: &Change, member: &Member) -> bool {
    (&*change.group, &change.resource) == (member.group(), &member.resource)
        && (&change.namespace, &change.name) == (&member.namespace, &member.name)
}

pub fn reference(member: &Member) -> ObjectRef {
    let Member { api_version, kind, namespace, name, .. } = member.clone();
    ObjectRef { api_version, kind, namespace, name }
}
