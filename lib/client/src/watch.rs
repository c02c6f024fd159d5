//! Watches that deliver every change in order, although NATS may lose, duplicate or delay messages.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>

pub mod aggregated;
mod bookmarks;
mod changes;
mod hub;
mod initial;
mod local;
mod objects;
mod plan;
mod progress;
mod selection;
mod session;
pub mod tracker;

use crate::{Bus, BusError, transcode};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use kubus_proto::kinds::custom::{self, DEFINITIONS_PATH, Definition};
use kubus_proto::kinds::versions::ServedVersion;
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, ApiRequest, KindRow, Reason, codec};
use plan::Departures;
use serde_json::Value;
use std::sync::Arc;

pub(crate) use bookmarks::Bookmarks;
pub(crate) use changes::gather;
pub use changes::{Change, changes};
pub(crate) use hub::Hubs;
pub use objects::{Event, Events};
pub(crate) use objects::{PAGE_COUNT, objects_of, split};
pub use progress::Progress;

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventType {
    /// The object was created or started to match the selectors.
    Added,
    /// The object changed.
    Modified,
    /// The object was deleted or stopped matching the selectors.
    Deleted,
    /// All changes up to the event's resourceVersion have been delivered.
    Bookmark,
}

impl EventType {
    /// The name in the Kubernetes API.
    pub fn as_str(self) -> &'static str {
        match self {
            EventType::Added => "ADDED",
            EventType::Modified => "MODIFIED",
            EventType::Deleted => "DELETED",
            EventType::Bookmark => "BOOKMARK",
        }
    }
}

/// One event of a watch.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchEvent {
    /// What happened.
    pub r#type: EventType,
    /// The object after the change, or its last state if deleted. A bookmark's object has only a resourceVersion.
    pub object: Value,
}

/// A watch failed.
#[derive(Debug, thiserror::Error)]
pub enum WatchError {
    /// The revision is older than the change log (410). List again and watch from there.
    #[error("the watch expired: {0}")]
    Expired(ApiError),
    /// The connection failed or the API server rejected the watch.
    #[error(transparent)]
    Bus(BusError),
}

/// An event whose object is still MessagePack.
#[derive(Clone, Debug)]
pub struct Raw {
    /// What happened.
    pub event: EventType,
    /// The store revision of the event.
    pub revision: u64,
    /// The object, as in [`WatchEvent`].
    pub object: Bytes,
    /// State shared by all watches that receive this event.
    shared: Option<Arc<hub::Shared>>,
}

impl Raw {
    /// Appends the object as JSON. An event shared by many watches is converted once.
    pub fn append_json(&self, out: &mut Vec<u8>) -> Result<(), serde_json::Error> {
        match self.shared.as_ref().and_then(|shared| shared.json()) {
            Some(json) => {
                out.extend_from_slice(json);
                Ok(())
            }
            None => transcode::append_json(&self.object, out),
        }
    }
}

/// The user on whose behalf a watch sends its requests.
#[derive(Clone, Debug, Default)]
pub struct Requester {
    /// The user that a gateway authenticated.
    pub on_behalf: Option<OnBehalf>,
    /// The user agent of the user's client.
    pub user_agent: String,
    /// Links the requests to their audit events.
    pub audit_id: String,
}

/// Watches the collection or single object at `path`. `query` takes the Kubernetes parameters `labelSelector`,
/// `fieldSelector`, `allowWatchBookmarks`, `timeoutSeconds` and `sendInitialEvents`. `from` is the resourceVersion of a
/// previous list; without it, existing objects are sent first as [`EventType::Added`].
///
/// The stream survives lost messages, reconnects and leader changes. It ends after `timeoutSeconds`, with
/// [`WatchError::Expired`] if the revision is too old, or with the API server's error. An error is the last item.
pub fn watch(
    bus: &Bus,
    path: &str,
    query: &str,
    from: Option<&str>,
) -> impl Stream<Item = Result<WatchEvent, WatchError>> + Send + Unpin + use<> {
    let query = match from {
        Some(from) => format!("{query}&resourceVersion={}", kubus_proto::path::encode(from)),
        None => query.to_owned(),
    };
    let (bus, path) = (bus.clone(), path.to_owned());
    let opening = async move {
        match open_with(&bus, &path, &query, Requester::default(), Progress::default(), Departures::NewState).await {
            Ok(opened) => opened.events,
            Err(error) => Box::pin(futures::stream::once(std::future::ready(Err(error)))),
        }
    };
    Box::pin(opening.flatten_stream().map(|event| {
        let Raw { event, object, .. } = event?;
        let object = codec::decode(&object).map_err(BusError::from)?;
        Ok(WatchEvent { r#type: event, object })
    }))
}

/// An open watch.
pub struct Opened {
    /// Row of the kind.
    pub row: &'static KindRow,
    /// Its events.
    pub events: BoxStream<'static, Result<Raw, WatchError>>,
}

/// Opens a watch as [`watch`] does. Fails if the API server rejects it or does not respond. An expired revision is
/// reported as the first item instead.
///
/// An object that stops matching the selectors is deleted in its previous state, as in Kubernetes. [`watch`] saves the
/// request that this takes, and delivers the new state.
pub async fn open(bus: &Bus, path: &str, query: &str, requester: Requester) -> Result<Opened, WatchError> {
    open_with(bus, path, query, requester, Progress::default(), Departures::PreviousState).await
}

/// Like [`open`], and reports the watch's position to `progress`.
// Boxed, because every crate that awaits an `async fn` compiles it again, here with the whole session.
#[inline(never)]
fn open_with<'a>(
    bus: &'a Bus,
    path: &'a str,
    query: &'a str,
    requester: Requester,
    progress: Progress,
    departures: Departures,
) -> BoxFuture<'a, Result<Opened, WatchError>> {
    Box::pin(async move {
        let target = target(bus, path).await?;
        let mut plan = plan::Plan::parse(target, query).map_err(BusError::from)?;
        plan.requester = requester;
        plan.departures = departures;
        let (row, served) = (plan.row, plan.served);
        let session = match session::Session::open(bus, plan, progress).await {
            Ok(session) => session,
            // Kubernetes reports an expired continue token like an expired revision.
            Err(WatchError::Expired(error)) => {
                let expired = futures::stream::once(std::future::ready(Err(WatchError::Expired(error))));
                return Ok(Opened { row, events: expired.boxed() });
            }
            Err(error) => return Err(error),
        };
        // Boxed, or the stream would copy the session twice for each event.
        let events = futures::stream::unfold(Box::new(session), |mut session| async move {
            session.next().await.map(|event| (event, session))
        });
        let events = match served {
            Some(served) => events.map(|event| convert(served, event?)).boxed(),
            None => events.boxed(),
        };
        Ok(Opened { row, events })
    })
}

/// Resolves a path, requesting the definition from the API server if it is not a built-in resource.
async fn target(bus: &Bus, path: &str) -> Result<ResourcePath, WatchError> {
    if let Some(known) = ResourcePath::parse(path) {
        return Ok(known);
    }
    let nothing = || ApiError::new(Reason::NotFound, "the server could not find the requested resource");
    let mut asked = None;
    let _ = ResourcePath::parse_with(path, |group, version, plural| {
        asked = Some(format!("{DEFINITIONS_PATH}/{}/{}/{}", encode(group), encode(version), encode(plural)));
        None
    });
    let request = ApiRequest::new(Method::Get, asked.ok_or_else(|| BusError::from(nothing()))?);
    let definition: Definition = codec::decode(&bus.request_ok(request).await?).map_err(BusError::from)?;
    let row = custom::intern(&definition)
        .map_err(|error| BusError::from(ApiError::new(Reason::InternalError, error.to_string())))?;
    Ok(ResourcePath::parse_with(path, |_, _, _| Some(row)).ok_or_else(|| BusError::from(nothing()))?)
}

/// Converts an event from the storage version to the requested version.
fn convert(served: &ServedVersion, event: Raw) -> Result<Raw, WatchError> {
    let mut object: Value = codec::decode(&event.object).map_err(BusError::from)?;
    served.from_stored(&mut object);
    let object = codec::encode(&object).map_err(BusError::from)?.into();
    Ok(Raw { object, shared: None, ..event })
}
