//! The typed API client. Objects travel as MessagePack, with the retries and the fencing token of the [`Bus`].

use crate::watch::{self, Events, PAGE_COUNT, Progress};
use crate::{Bus, BusError, Server, request_ok_in_parts, stored};
use bytes::Bytes;
use k8s_openapi::{NamespaceResourceScope, Resource};
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::user::{OnBehalf, UserInfo};
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::marker::PhantomData;

pub use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, Preconditions};

type Result<T> = std::result::Result<T, BusError>;

/// A change to an object. A patch that has `metadata.resourceVersion` applies only to that version.
#[derive(Clone, Copy, Debug)]
pub enum Patch<'a> {
    /// RFC 7386.
    Merge(&'a Value),
    /// Merges lists by their keys. Only built-in kinds take it.
    Strategic(&'a Value),
    /// The operations of RFC 6902.
    Json(&'a Value),
    /// Server-side apply. With `force`, it takes fields over from other managers.
    Apply { manager: &'a str, force: bool, object: &'a Value },
}

/// What a deletion does to the object's dependents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They are deleted first.
    Foreground,
    /// They are deleted afterwards.
    Background,
    /// They are kept.
    Orphan,
}

impl Propagation {
    pub fn options(self) -> DeleteOptions {
        let policy = match self {
            Self::Foreground => "Foreground",
            Self::Background => "Background",
            Self::Orphan => "Orphan",
        };
        DeleteOptions { propagation_policy: Some(policy.to_owned()), ..DeleteOptions::default() }
    }
}

/// Turns an expected refusal into `None`.
pub trait Unless<T> {
    type Error;

    fn unless(self, reason: Reason) -> std::result::Result<Option<T>, Self::Error>;
}

impl<T> Unless<T> for Result<T> {
    type Error = BusError;

    fn unless(self, reason: Reason) -> Result<Option<T>> {
        match self {
            Err(error) if error.reason() == Some(reason) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl<T> Unless<T> for anyhow::Result<T> {
    type Error = anyhow::Error;

    fn unless(self, reason: Reason) -> anyhow::Result<Option<T>> {
        match self {
            Err(error) if error.downcast_ref().and_then(BusError::reason) == Some(reason) => Ok(None),
            result => result.map(Some),
        }
    }
}

/// A collection of objects, which are decoded as `K`. It is cheap to create.
///
/// ```no_run
/// use k8s_openapi::api::core::v1::Pod;
/// use kubus_client::{Api, Bus, BusError, HasMetadata, Patch, Unless};
/// use kubus_proto::Reason;
/// use serde_json::json;
///
/// async fn mark_pods(bus: &Bus) -> Result<(), BusError> {
///     let pods = Api::<Pod>::namespaced(bus, "default").labels("app=web");
///     let patch = json!({"metadata": {"labels": {"seen": "true"}}});
///     for pod in pods.list().await? {
///         pods.patch(pod.name(), Patch::Merge(&patch)).await.unless(Reason::NotFound)?;
///     }
///     Ok(())
/// }
/// ```
pub struct Api<K> {
    server: Server,
    collection: Collection,
    kind: PhantomData<fn() -> K>,
}

impl<K> Clone for Api<K> {
    fn clone(&self) -> Self {
        self.cast()
    }
}

impl<K: Resource> Api<K> {
    /// The objects of all namespaces, or of a kind that has none.
    pub fn all(bus: &Bus) -> Self {
        Self::at(bus, collection_path(K::API_VERSION, None, K::URL_PATH_SEGMENT))
    }

    pub fn namespaced(bus: &Bus, namespace: &str) -> Self
    where
        K: Resource<Scope = NamespaceResourceScope>,
    {
        Self::at(bus, collection_path(K::API_VERSION, Some(namespace), K::URL_PATH_SEGMENT))
    }
}

impl<K> Api<K> {
    /// The collection at `path`, such as `/api/v1/nodes`, for a `K` that does not know its kind.
    pub fn at(bus: &Bus, path: impl Into<String>) -> Self {
        Self::over(Server::Nats(bus.clone()), path)
    }

    /// Like [`Self::at`], for a server that may be reached over HTTPS.
    pub fn over(server: Server, path: impl Into<String>) -> Self {
        let collection = Collection { path: path.into(), ..Collection::default() };
        Self { server, collection, kind: PhantomData }
    }

    /// The same collection with another type. [`serde::de::IgnoredAny`] saves decoding the responses to writes.
    pub fn cast<T>(&self) -> Api<T> {
        Api { server: self.server.clone(), collection: self.collection.clone(), kind: PhantomData }
    }

    /// Sets the label selector of lists, watches and [`Self::delete_all`].
    pub fn labels(mut self, selector: &str) -> Self {
        selector.clone_into(&mut self.collection.labels);
        self
    }

    /// Sets the field selector of lists, watches and [`Self::delete_all`].
    pub fn fields(mut self, selector: &str) -> Self {
        selector.clone_into(&mut self.collection.fields);
        self
    }

    /// Sets the user agent of all requests but those of watches.
    pub fn user_agent(mut self, name: &'static str) -> Self {
        self.collection.user_agent = name;
        self
    }

    /// Adds a query parameter, such as `dryRun` or `fieldManager`, to all requests but lists and watches.
    pub fn parameter(mut self, key: &str, value: &str) -> Self {
        self.collection.parameters.push(format!("{key}={}", encode(value)));
        self
    }

    /// Lets any API server respond to gets and lists from its own copy, which needs no quorum and may be stale.
    pub fn last_known(mut self) -> Self {
        self.collection.is_last_known = true;
        self
    }

    /// Sends all requests but those of watches as another user.
    pub fn impersonate(mut self, user: UserInfo) -> Self {
        self.collection.impersonated = Some(user);
        self
    }

    /// Addresses a subresource of each named object, such as `scale`, whose type is `T`.
    pub fn subresource<T>(&self, name: &str) -> Api<T> {
        let mut api = self.cast::<T>();
        name.clone_into(&mut api.collection.subresource);
        api
    }

    pub async fn delete(&self, name: &str, options: &DeleteOptions) -> Result<()> {
        let request = with_body(self.collection.named(Method::Delete, name)?, options)?;
        self.server.request_ok(request).await.map(drop)
    }

    /// Fails with [`Reason::Conflict`] if another object has taken the name.
    pub async fn delete_with_uid(&self, name: &str, uid: &str) -> Result<()> {
        let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: None };
        self.delete(name, &DeleteOptions { preconditions: Some(preconditions), ..DeleteOptions::default() }).await
    }
}

impl<K: DeserializeOwned> Api<K> {
    pub async fn get(&self, name: &str) -> Result<K> {
        self.send(self.collection.read(self.collection.named(Method::Get, name)?)).await
    }

    /// `None` if the object does not exist.
    pub async fn get_opt(&self, name: &str) -> Result<Option<K>> {
        self.get(name).await.unless(Reason::NotFound)
    }

    /// Gets the path itself, with the parameters: a discovery document, or a list together with its kind.
    pub async fn document(&self) -> Result<K> {
        self.send(self.collection.request(Method::Get)).await
    }

    /// `None` if the response has no body, as that of an aggregated API may.
    pub async fn document_opt(&self) -> Result<Option<K>> {
        let body = self.server.request_ok(self.collection.request(Method::Get)).await?;
        if body.is_empty() { Ok(None) } else { decode(&body).map(Some) }
    }

    pub async fn list(&self) -> Result<Vec<K>> {
        Ok(self.list_with_version().await?.0)
    }

    /// Also returns the resourceVersion of the list.
    pub async fn list_with_version(&self) -> Result<(Vec<K>, String)> {
        let request = ApiRequest { query: self.collection.selectors(), ..self.collection.request(Method::Get) };
        let list = self.server.request_ok(self.collection.read(request)).await?;
        let (items, metadata) = watch::split(&list).map_err(|error| BusError::Codec(error.into()))?;
        let objects = items.iter().map(decode).collect::<Result<_>>()?;
        Ok((objects, metadata.resource_version.unwrap_or_default()))
    }

    /// Like [`Self::list`], but holds only one page of objects at a time.
    pub async fn for_each(&self, mut each: impl FnMut(K)) -> Result<()> {
        let mut token = String::new();
        loop {
            let query = format!("limit={PAGE_COUNT}&continue={}&{}", encode(&token), self.collection.selectors());
            let list = self.server.request_ok(ApiRequest { query, ..self.collection.request(Method::Get) }).await?;
            let (items, page) = watch::split(&list).map_err(|error| BusError::Codec(error.into()))?;
            for item in &items {
                each(decode(item)?);
            }
            token = page.continue_.unwrap_or_default();
            if token.is_empty() {
                return Ok(());
            }
        }
    }

    pub async fn create(&self, object: &impl Serialize) -> Result<K> {
        self.send(with_body(self.collection.request(Method::Post), object)?).await
    }

    /// Posts to the [`Self::subresource`] of an object, such as `eviction` or `token`.
    pub async fn create_for(&self, name: &str, body: &impl Serialize) -> Result<K> {
        self.send(with_body(self.collection.named(Method::Post, name)?, body)?).await
    }

    /// Fails with [`Reason::Conflict`] if the object's resourceVersion is outdated.
    pub async fn replace(&self, name: &str, object: &impl Serialize) -> Result<K> {
        self.send(with_body(self.collection.named(Method::Put, name)?, object)?).await
    }

    pub async fn replace_status(&self, name: &str, object: &impl Serialize) -> Result<K> {
        self.subresource::<K>("status").replace(name, object).await
    }

    pub async fn patch(&self, name: &str, patch: Patch<'_>) -> Result<K> {
        self.send(self.collection.patch(name, patch)?).await
    }

    pub async fn patch_status(&self, name: &str, patch: Patch<'_>) -> Result<K> {
        self.subresource::<K>("status").patch(name, patch).await
    }

    /// Like [`Self::delete`], and returns the response: the object's last state, or a `Status`.
    pub async fn delete_and_read(&self, name: &str, options: &DeleteOptions) -> Result<K> {
        self.send(with_body(self.collection.named(Method::Delete, name)?, options)?).await
    }

    /// Deletes the selected objects. Returns their list, or only the first part of a large one.
    pub async fn delete_all(&self, options: &DeleteOptions) -> Result<K> {
        let mut request = with_body(self.collection.request(Method::Delete), options)?;
        append(&mut request.query, &self.collection.selectors());
        match &self.server {
            Server::Nats(bus) => decode(&request_ok_in_parts(bus, request).await?.0),
            Server::Https(_) | Server::Delegate(_) => self.send(request).await,
        }
    }

    async fn send(&self, request: ApiRequest) -> Result<K> {
        decode(&self.server.request_ok(request).await?)
    }
}

impl<K: crate::HasMetadata + Serialize> Api<K> {
    /// Replaces the object's status, or creates the object with it, in one write. Returns the object's uid.
    pub async fn put_status(&self, object: &K) -> Result<String> {
        let api = self.cast::<crate::DynamicObject>();
        let whole = serde_json::json!(object);
        let replacement = serde_json::json!([{"op": "add", "path": "/status", "value": whole["status"]}]);
        let patched = api.patch_status(object.name(), Patch::Json(&replacement)).await;
        let written = match patched {
            Err(error) if error.reason() == Some(Reason::NotFound) => api.create(&whole).await?,
            patched => patched?,
        };
        Ok(written.metadata.uid.unwrap_or_default())
    }
}

impl<K: DeserializeOwned + Send + 'static> Api<K> {
    /// Lists and then watches the objects, without their managed fields. The stream never ends: after an error it backs
    /// off and lists again.
    pub fn watch(&self) -> Events<K> {
        self.watch_with(Progress::default())
    }

    /// Like [`Self::watch`], and reports the revision that the consumer has reached.
    pub fn watch_with(&self, progress: Progress) -> Events<K> {
        watch::objects_of(self.server.clone(), &self.collection.watched_path(), progress, false)
    }

    /// Like [`Self::watch`], with the managed fields.
    pub fn watch_with_managed_fields(&self) -> Events<K> {
        watch::objects_of(self.server.clone(), &self.collection.watched_path(), Progress::default(), true)
    }
}

/// The path for [`Api::at`].
pub fn collection_path(api_version: &str, namespace: Option<&str>, plural: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    match namespace {
        Some(namespace) => format!("/{root}/{api_version}/namespaces/{}/{plural}", encode(namespace)),
        None => format!("/{root}/{api_version}/{plural}"),
    }
}

/// Builds the requests. It is not generic, so it is compiled once.
#[derive(Clone, Default)]
struct Collection {
    path: String,
    subresource: String,
    labels: String,
    fields: String,
    user_agent: &'static str,
    parameters: Vec<String>,
    impersonated: Option<UserInfo>,
    is_last_known: bool,
}

impl Collection {
    fn request(&self, method: Method) -> ApiRequest {
        self.request_at(method, self.path.clone())
    }

    fn request_at(&self, method: Method, path: String) -> ApiRequest {
        let on_behalf =
            self.impersonated.clone().map(|user| OnBehalf { impersonate: Some(user), ..OnBehalf::default() });
        ApiRequest {
            query: self.parameters.join("&"),
            user_agent: self.user_agent.to_owned(),
            on_behalf,
            ..ApiRequest::new(method, path)
        }
    }

    fn named(&self, method: Method, name: &str) -> Result<ApiRequest> {
        // The request would address the whole collection.
        if name.is_empty() {
            return Err(ApiError::new(Reason::BadRequest, "the object's name is empty").into());
        }
        let separator = if self.subresource.is_empty() { "" } else { "/" };
        Ok(self.request_at(method, format!("{}/{}{separator}{}", self.path, encode(name), self.subresource)))
    }

    fn read(&self, mut request: ApiRequest) -> ApiRequest {
        if self.is_last_known {
            append(&mut request.query, "resourceVersion=0");
        }
        request
    }

    fn patch(&self, name: &str, patch: Patch<'_>) -> Result<ApiRequest> {
        let mut request = self.named(Method::Patch, name)?;
        let (content_type, body) = match patch {
            Patch::Merge(body) => ("application/merge-patch+json", body),
            Patch::Strategic(body) => ("application/strategic-merge-patch+json", body),
            Patch::Json(body) => ("application/json-patch+json", body),
            Patch::Apply { manager, force, object } => {
                let mut parameters = self.parameters.clone();
                parameters.push(format!("fieldManager={}&force={force}", encode(manager)));
                request.query = parameters.join("&");
                ("application/apply-patch+yaml", object)
            }
        };
        Ok(ApiRequest { content_type: content_type.to_owned(), ..with_body(request, body)? })
    }

    fn watched_path(&self) -> String {
        let selectors = self.selectors();
        if selectors.is_empty() { self.path.clone() } else { format!("{}?{selectors}", self.path) }
    }

    fn selectors(&self) -> String {
        let all = [("labelSelector", &self.labels), ("fieldSelector", &self.fields)];
        let given = all.iter().filter(|(_, selector)| !selector.is_empty());
        given.map(|(key, selector)| format!("{key}={}", encode(selector))).collect::<Vec<_>>().join("&")
    }
}

fn append(query: &mut String, parameters: &str) {
    if !query.is_empty() && !parameters.is_empty() {
        query.push('&');
    }
    query.push_str(parameters);
}

fn with_body(request: ApiRequest, body: &impl Serialize) -> Result<ApiRequest> {
    Ok(ApiRequest { content_type: codec::JSON.to_owned(), body: codec::encode(body)?.into(), ..request })
}

fn decode<K: DeserializeOwned>(object: &Bytes) -> Result<K> {
    Ok(stored::decode(object)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn deployments() -> Collection {
        Collection { path: collection_path("apps/v1", Some("shop"), "deployments"), ..Collection::default() }
    }

    #[test]
    fn apply_to_a_subresource_has_its_path_manager_and_media_type() {
        let status = Collection { subresource: "status".to_owned(), ..deployments() };
        let patch = Patch::Apply { manager: "a b", force: true, object: &Value::Null };
        let request = status.patch("a/b", patch).expect("a request");
        assert_eq!(request.path, "/apis/apps/v1/namespaces/shop/deployments/a%2Fb/status");
        assert_eq!(request.query, "fieldManager=a%20b&force=true");
        assert_eq!(request.content_type, "application/apply-patch+yaml");
    }

    #[test]
    fn empty_name_does_not_address_the_collection() {
        let error = deployments().named(Method::Delete, "").expect_err("refused");
        assert_eq!(error.reason(), Some(Reason::BadRequest));
    }

    #[test]
    fn only_given_selectors_are_sent() {
        assert_eq!(deployments().selectors(), "");
        assert_eq!(Collection { labels: "a=b".to_owned(), ..deployments() }.selectors(), "labelSelector=a%3Db");
    }
}
