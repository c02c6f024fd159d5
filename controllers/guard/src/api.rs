//! Requests through a [`Source`], which decides whose rights they have. Most are for history and counts, not objects.

use kubus_api::release_guard::Member;
use kubus_client::api::collection_path;
use kubus_proto::history::{Change, HISTORY_OBJECT_PATH};
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec, typed};
use kubus_why::{ObjectRef, Source};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

pub const READS_IN_FLIGHT: usize = 16;

pub type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Empty parameters are left out.
pub fn request(method: Method, path: &str, parameters: &[(&str, &str)]) -> ApiRequest {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let query = given.map(|(key, value)| format!("{key}={}", encode(value))).collect::<Vec<_>>().join("&");
    ApiRequest { query, accept: codec::JSON.to_owned(), ..ApiRequest::new(method, path) }
}

pub async fn send(source: &dyn Source, request: ApiRequest) -> Result<ApiResponse> {
    let sent = source.request(request).await;
    let response = sent.map_err(|error| ApiError::new(Reason::ServiceUnavailable, error.to_string()))?;
    if response.code >= 400 { Err(ApiError::from_status(&body(&response)?)) } else { Ok(response) }
}

pub fn body<T: DeserializeOwned>(response: &ApiResponse) -> Result<T> {
    typed::decode(&response.body)
        .map_err(|error| ApiError::new(Reason::InternalError, format!("cannot decode the response: {error}")))
}

pub async fn get<T: DeserializeOwned>(source: &dyn Source, path: &str, parameters: &[(&str, &str)]) -> Result<T> {
    body(&send(source, request(Method::Get, path, parameters)).await?)
}

/// Fails with [`Reason::Conflict`] if another object has taken the name.
pub async fn delete_with_uid(source: &dyn Source, path: &str, uid: &str) -> Result<()> {
    let options = codec::encode(&json!({"preconditions": {"uid": uid}}));
    let body = options.map_err(|error| ApiError::new(Reason::BadRequest, error.to_string()))?.into();
    let request = ApiRequest { content_type: codec::JSON.to_owned(), body, ..request(Method::Delete, path, &[]) };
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

/// The path of the collection that has the object.
pub fn collection_of(member: &Member) -> String {
    let namespace = Some(member.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    collection_path(&member.api_version, namespace, &encode(&member.resource))
}

/// The live object, if there is one.
pub async fn read_member(source: &dyn Source, member: &Member) -> Result<Option<Value>> {
    let path = format!("{}/{}", collection_of(member), encode(&member.name));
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
