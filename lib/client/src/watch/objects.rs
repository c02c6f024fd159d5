//! Lists and then watches a collection, and decodes its objects directly from MessagePack.

use super::{Departures, EventType, Progress, Raw, Requester, WatchError, WatchEvent};
use crate::backoff::WatchBackoff;
use crate::bus::parts::{Parts, request_ok_in_parts};
use crate::{BusError, Server, https, stored};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kubus_proto::msgpack::Reader;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, Reason, codec};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};

/// The page size of lists.
pub(crate) const PAGE_COUNT: usize = 500;

/// A step of a list, or a change after it. [`crate::cache::Cache`] turns them into the current objects.
#[derive(Clone, Debug)]
pub enum Event<K> {
    /// A list begins. An earlier list that was not completed is void.
    Init,
    /// An object of the list.
    InitApply(K),
    /// The list is complete. Objects that it lacks have been deleted.
    InitDone,
    /// The object was created or changed.
    Apply(K),
    /// The object was deleted, or no longer matches the selectors.
    Delete(K),
}

impl<K> Event<K> {
    /// Converts the event's object, for example to keep only a part of it.
    pub fn map<T>(self, convert: impl FnOnce(K) -> T) -> Event<T> {
        match self {
            Self::Init => Event::Init,
            Self::InitApply(object) => Event::InitApply(convert(object)),
            Self::InitDone => Event::InitDone,
            Self::Apply(object) => Event::Apply(convert(object)),
            Self::Delete(object) => Event::Delete(convert(object)),
        }
    }
}

/// The stream of [`crate::Api::watch`].
pub type Events<K> = BoxStream<'static, Result<Event<K>, WatchError>>;

/// Lists and then watches the collection at `path`, which may end in a query with selectors. `progress` is reported only
/// over NATS. Managed fields take about as long to decode as the rest of a pod.
pub(crate) fn objects_of<T: DeserializeOwned + Send + 'static>(
    server: Server,
    path: &str,
    progress: Progress,
    has_managed_fields: bool,
) -> Events<T> {
    let events = encoded(server, path, progress);
    let trim: fn(Bytes) -> Bytes =
        if has_managed_fields { |object| object } else { |object| without_managed_fields(&object).unwrap_or(object) };
    decoded::<T>(events, trim).boxed()
}

/// Replaces the managed fields with null; `None` if there are none.
fn without_managed_fields(object: &[u8]) -> Option<Bytes> {
    let mut reader = Reader::new(object).at(&["metadata", "managedFields"])?;
    let before = &object[..object.len() - reader.rest().len()];
    reader.value()?;
    Some([before, &[rmp::Marker::Null.to_u8()], reader.rest()].concat().into())
}

fn decoded<T: DeserializeOwned>(
    events: BoxStream<'static, Result<Event<Bytes>, WatchError>>,
    trim: fn(Bytes) -> Bytes,
) -> impl Stream<Item = Result<Event<T>, WatchError>> + Send + use<T> {
    events.map(move |event| {
        let decode = |object: Bytes| stored::decode(&trim(object)).map_err(BusError::from);
        Ok(match event? {
            Event::Init => Event::Init,
            Event::InitApply(object) => Event::InitApply(decode(object)?),
            Event::InitDone => Event::InitDone,
            Event::Apply(object) => Event::Apply(decode(object)?),
            Event::Delete(object) => Event::Delete(decode(object)?),
        })
    })
}

fn encoded(server: Server, path: &str, progress: Progress) -> BoxStream<'static, Result<Event<Bytes>, WatchError>> {
    let (path, selectors) =
        path.split_once('?').map_or((path, String::new()), |(path, query)| (path, format!("&{query}")));
    let list_watch = ListWatch {
        server,
        path: path.to_owned(),
        selectors,
        progress,
        backoff: WatchBackoff::default(),
        step: Step::Begin,
    };
    Box::pin(futures::stream::unfold(list_watch, |mut list_watch| async move {
        let event = list_watch.next().await;
        Some((event, list_watch))
    }))
}

/// Splits a list into its metadata and its still encoded items, so that each item is decoded by itself.
pub(crate) fn split(list: &Bytes) -> Result<(Vec<Bytes>, ListMeta), rmp_serde::decode::Error> {
    let (mut items, mut metadata) = (Vec::new(), ListMeta::default());
    let mut reader = rmp_serde::Deserializer::new(&list[..]);
    reader.set_max_depth(codec::DEPTH_LIMIT);
    for _ in 0..rmp::decode::read_map_len(reader.get_mut())? {
        match String::deserialize(&mut reader)?.as_str() {
            "metadata" => metadata = ListMeta::deserialize(&mut reader)?,
            "items" => {
                for _ in 0..rmp::decode::read_array_len(reader.get_mut())? {
                    let mut rest = Reader::new(reader.get_ref());
                    let malformed = || rmp_serde::decode::Error::Syntax("an item of the list is malformed".to_owned());
                    items.push(list.slice_ref(rest.value().ok_or_else(malformed)?));
                    *reader.get_mut() = rest.rest();
                }
            }
            _ => _ = IgnoredAny::deserialize(&mut reader)?,
        }
    }
    Ok((items, metadata))
}

/// The step that yields the objects of a page or of one of its parts.
fn yield_objects(list: &Bytes, rest: Option<Box<Parts>>) -> Result<Step, BusError> {
    let (items, metadata) = split(list).map_err(|error| BusError::Codec(error.into()))?;
    Ok(Step::Yield(items.into_iter(), metadata, rest))
}

fn to_raw(event: Result<WatchEvent, BusError>) -> Result<Raw, WatchError> {
    let WatchEvent { r#type, object } = event?;
    let object = codec::encode(&object).map_err(BusError::from)?.into();
    // Another server's resource versions need not be numbers.
    Ok(Raw { event: r#type, revision: 0, object, shared: None })
}

/// The next step of the list-and-watch loop.
enum Step {
    /// Start a new list.
    Begin,
    /// Request the page with this continue token, which is empty for the first.
    List(String),
    /// Yield the objects of a page, and then those of its remaining parts.
    Yield(std::vec::IntoIter<Bytes>, ListMeta, Option<Box<Parts>>),
    /// Open a watch from this resourceVersion.
    Open(String),
    /// Yield changes.
    Watch(BoxStream<'static, Result<Raw, WatchError>>),
    /// Back off after an error.
    Wait,
}

struct ListWatch {
    /// Appended to each query.
    selectors: String,
    server: Server,
    path: String,
    progress: Progress,
    backoff: WatchBackoff,
    step: Step,
}

impl ListWatch {
    async fn next(&mut self) -> Result<Event<Bytes>, WatchError> {
        loop {
            // A step that fails leaves the state at `Wait`.
            match std::mem::replace(&mut self.step, Step::Wait) {
                Step::Begin => {
                    self.step = Step::List(String::new());
                    return Ok(Event::Init);
                }
                Step::List(token) => {
                    let mut query = format!("limit={PAGE_COUNT}{}", self.selectors);
                    if !token.is_empty() {
                        query.push_str(&format!("&continue={}", encode(&token)));
                    }
                    let request = ApiRequest { query, ..ApiRequest::new(Method::Get, self.path.as_str()) };
                    let (list, rest) = match &self.server {
                        Server::Nats(bus) => request_ok_in_parts(bus, request).await?,
                        Server::Https(_) | Server::Delegate(_) => (self.server.request_ok(request).await?, None),
                    };
                    self.step = yield_objects(&list, rest.map(Box::new))?;
                }
                Step::Yield(mut objects, page, rest) => {
                    if let Some(object) = objects.next() {
                        self.step = Step::Yield(objects, page, rest);
                        return Ok(Event::InitApply(object));
                    }
                    if let Some(mut rest) = rest
                        && let Some(list) = rest.next().await?
                    {
                        self.step = yield_objects(&list, Some(rest))?;
                        continue;
                    }
                    if let Some(token) = page.continue_.filter(|token| !token.is_empty()) {
                        self.step = Step::List(token);
                        continue;
                    }
                    self.step = Step::Open(page.resource_version.unwrap_or_default());
                    return Ok(Event::InitDone);
                }
                Step::Open(revision) => {
                    let bus = match &self.server {
                        Server::Nats(bus) => bus,
                        Server::Delegate(_) => {
                            let error = ApiError::new(Reason::BadRequest, "this client cannot watch");
                            return Err(WatchError::Bus(error.into()));
                        }
                        Server::Https(client) => {
                            let events =
                                https::resuming(client.clone(), self.path.clone(), self.selectors.clone(), revision);
                            self.step = Step::Watch(events.map(to_raw).boxed());
                            continue;
                        }
                    };
                    let query = format!("resourceVersion={}{}", encode(&revision), self.selectors);
                    let opened = super::open_with(
                        bus,
                        &self.path,
                        &query,
                        Requester::default(),
                        self.progress.clone(),
                        Departures::NewState,
                    )
                    .await?;
                    self.step = Step::Watch(opened.events);
                }
                Step::Watch(mut changes) => {
                    let Some(change) = changes.next().await else { continue };
                    let Raw { event, object, .. } = change?;
                    self.step = Step::Watch(changes);
                    self.backoff = WatchBackoff::default();
                    let is_gone = match event {
                        EventType::Added | EventType::Modified => false,
                        EventType::Deleted => true,
                        EventType::Bookmark => continue,
                    };
                    return Ok(if is_gone { Event::Delete(object) } else { Event::Apply(object) });
                }
                Step::Wait => {
                    tokio::time::sleep(self.backoff.next().unwrap_or_default()).await;
                    self.step = Step::Begin;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_managed_fields_are_removed() {
        let object = |managed| {
            serde_json::json!({"kind": "Pod", "metadata": {"managedFields": managed, "name": "a"},
            "spec": {"managedFields": [1]}})
        };
        let bytes = codec::encode(&object(serde_json::json!([{"fieldsV1": {"f:spec": {}}}]))).expect("encodes");
        let trimmed = without_managed_fields(&bytes).expect("it has some");
        assert_eq!(codec::decode::<serde_json::Value>(&trimmed).expect("decodes"), object(serde_json::Value::Null));
        assert_eq!(
            without_managed_fields(&codec::encode(&serde_json::json!({"metadata": {}})).expect("encodes")),
            None
        );
    }
}
