//! Watches over HTTPS. Like one over NATS, a watch from a resourceVersion outlives its connection: it resumes from the
//! last event.

use super::HttpsServer;
use crate::error::{CliError, Result};
use crate::server::{Watched, WatchedChange};
use futures::StreamExt;
use kubus_client::BusError;
use kubus_client::https::{self, HttpsError};
use kubus_client::watch::EventType;
use kubus_proto::event::ChangeType;
use kubus_proto::kinds::custom::{self, DEFINITIONS_PATH, Definition};
use kubus_proto::path::{ResourcePath, encode, query_pairs};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, KindRow, Reason, typed};
use std::time::Duration;

/// Attempts to resume a watch before its error is reported.
const RESUME_LIMIT: usize = 60;
/// Delay before each attempt.
const RESUME_PAUSE: Duration = Duration::from_millis(500);

/// Opens a watch.
pub(super) async fn open(server: HttpsServer, path: String, query: String) -> Result<Watched> {
    let mut parameters = query_pairs(&query);
    let mut take = |name: &str| Some(parameters.remove(parameters.iter().position(|(key, _)| key == name)?).1);
    let (version, _, _) = (take("resourceVersion").unwrap_or_default(), take("watch"), take("allowWatchBookmarks"));
    // Initial events are not ordered by resourceVersion, so none of them is a place to resume from.
    let is_resumable = !matches!(version.as_str(), "" | "0")
        && !parameters.iter().any(|(key, _)| key == "timeoutSeconds" || key == "sendInitialEvents");
    let query = parameters.iter().map(|(key, value)| format!("{}={}&", encode(key), encode(value))).collect();
    let request = Request { server, path, query, version };
    let events = request.send().await?;
    let row = row(&request.server, &request.path).await?;
    let watch = Watch { request, is_resumable, events };
    let changes = futures::stream::try_unfold(watch, |mut watch| async move {
        Ok::<_, CliError>(watch.next().await?.map(|change| (change, watch)))
    });
    Ok(Watched { row, changes: changes.boxed() })
}

/// The row of a path's kind. Only Kubus serves the printer columns of a custom resource to those who cannot read CRDs.
async fn row(server: &HttpsServer, path: &str) -> Result<&'static KindRow> {
    let mut definition = Definition { namespaced: path.contains("/namespaces/"), ..Definition::default() };
    let known = ResourcePath::parse_with(path, |group, version, plural| {
        (definition.group, definition.version, definition.plural) = (group.into(), version.into(), plural.into());
        None
    });
    if let Some(known) = known {
        return Ok(known.row);
    }
    let [group, version, plural] =
        [&definition.group, &definition.version, &definition.plural].map(|text| encode(text));
    let request = ApiRequest::new(Method::Get, format!("{DEFINITIONS_PATH}/{group}/{version}/{plural}"));
    let response = server.exchange(&request).await?;
    let served = typed::decode::<Definition>(&response.body).ok().filter(|_| response.code == 200);
    custom::intern(&served.unwrap_or(definition)).map_err(|error| CliError::message(error.to_string()))
}

struct Request {
    server: HttpsServer,
    path: String,
    /// The caller's other parameters, each followed by `&`.
    query: String,
    /// The resourceVersion to watch from.
    version: String,
}

impl Request {
    async fn send(&self) -> Result<https::Watch> {
        let mut query = format!("{}watch=true&allowWatchBookmarks=true", self.query);
        if !self.version.is_empty() {
            query.push_str(&format!("&resourceVersion={}", encode(&self.version)));
        }
        let request = ApiRequest { query, ..ApiRequest::new(Method::Get, self.path.clone()) };
        Ok(https::Watch::new(self.server.open_body(&request).await?))
    }
}

struct Watch {
    request: Request,
    is_resumable: bool,
    events: https::Watch,
}

impl Watch {
    async fn next(&mut self) -> Result<Option<WatchedChange>> {
        loop {
            let next = self.events.next_event(&mut self.request.version).await;
            let has_ended = match &next {
                Ok(None) | Err(BusError::Https(HttpsError::Connection(_))) => true,
                Ok(Some(_)) => false,
                // The gateway has lost the leader, and ends the response.
                Err(error) => error.reason() == Some(Reason::TooManyRequests),
            };
            if has_ended && self.is_resumable {
                self.resume().await?;
                continue;
            }
            let Some(event) = next.map_err(|error| self.request.server.describe(error))? else { return Ok(None) };
            let change = match event.r#type {
                EventType::Added => ChangeType::Added,
                EventType::Modified => ChangeType::Modified,
                EventType::Deleted => ChangeType::Deleted,
                EventType::Bookmark => continue,
            };
            return Ok(Some(WatchedChange { change, object: event.object }));
        }
    }

    async fn resume(&mut self) -> Result<()> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            tokio::time::sleep(RESUME_PAUSE).await;
            match self.request.send().await {
                Ok(events) => {
                    self.events = events;
                    return Ok(());
                }
                Err(CliError::Connection(_)) if attempt < RESUME_LIMIT => {}
                Err(CliError::Api(error)) if attempt < RESUME_LIMIT && error.reason.retryable() => {}
                Err(error) => return Err(error),
            }
        }
    }
}
