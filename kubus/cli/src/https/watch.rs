//! Watches over HTTPS. Like one over NATS, a watch from a resourceVersion outlives its connection: it resumes from the
//! last event.

use super::{HttpsServer, to_http};
use crate::error::{CliError, Result};
use crate::fail;
use crate::server::{Watched, WatchedChange};
use bytes::BytesMut;
use futures::StreamExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kubus_proto::event::ChangeType;
use kubus_proto::kinds::custom::{self, DEFINITIONS_PATH, Definition};
use kubus_proto::path::{ResourcePath, encode, query_pairs};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, KindRow, typed};
use serde_json::Value;
use std::time::Duration;

/// Maximum size of one event.
const EVENT_LIMIT_BYTES: usize = 32 << 20;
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
    let body = request.send().await?;
    let row = row(&request.server, &request.path).await?;
    let watch = Watch { request, is_resumable, body, buffer: BytesMut::new() };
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
    async fn send(&self) -> Result<Incoming> {
        let mut query = format!("{}watch=true&allowWatchBookmarks=true", self.query);
        if !self.version.is_empty() {
            query.push_str(&format!("&resourceVersion={}", encode(&self.version)));
        }
        let request = to_http(&ApiRequest { query, ..ApiRequest::new(Method::Get, self.path.clone()) })?;
        let response = self.server.send(request).await?;
        if response.status().is_success() {
            Ok(response.into_body())
        } else {
            Err(self.server.error_of(response).await)
        }
    }
}

struct Watch {
    request: Request,
    is_resumable: bool,
    body: Incoming,
    /// Received bytes that are not yet a whole line.
    buffer: BytesMut,
}

impl Watch {
    async fn next(&mut self) -> Result<Option<WatchedChange>> {
        while let Some(line) = self.line().await? {
            if line.trim_ascii().is_empty() {
                continue;
            }
            let mut event: Value = serde_json::from_slice(&line)
                .map_err(|error| CliError::message(format!("cannot decode a watch event: {error}")))?;
            let object = event.get_mut("object").map(Value::take).unwrap_or_default();
            if let Some(version) = object["metadata"]["resourceVersion"].as_str().filter(|text| !text.is_empty()) {
                version.clone_into(&mut self.request.version);
            }
            let change = match event["type"].as_str() {
                Some("ADDED") => ChangeType::Added,
                Some("MODIFIED") => ChangeType::Modified,
                Some("DELETED") => ChangeType::Deleted,
                Some("BOOKMARK") => continue,
                // The gateway has lost the leader, and ends the response.
                Some("ERROR") if self.is_resumable && object["code"] == 429 => continue,
                Some("ERROR") => return Err(ApiError::from_status(&object).into()),
                _ => fail!("cannot decode a watch event: unknown type {}", event["type"]),
            };
            return Ok(Some(WatchedChange { change, object }));
        }
        Ok(None)
    }

    async fn line(&mut self) -> Result<Option<BytesMut>> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1)));
            }
            searched = self.buffer.len();
            if searched > EVENT_LIMIT_BYTES {
                fail!("a watch event is larger than {EVENT_LIMIT_BYTES} bytes");
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                _ if self.is_resumable => {
                    self.resume().await?;
                    searched = 0;
                }
                Some(Err(error)) => return Err(self.request.server.unreachable(&error)),
                None => return Ok(None),
            }
        }
    }

    async fn resume(&mut self) -> Result<()> {
        self.buffer.clear();
        let mut attempt = 0;
        loop {
            attempt += 1;
            tokio::time::sleep(RESUME_PAUSE).await;
            match self.request.send().await {
                Ok(body) => {
                    self.body = body;
                    return Ok(());
                }
                Err(CliError::Connection(_)) if attempt < RESUME_LIMIT => {}
                Err(CliError::Api(error)) if attempt < RESUME_LIMIT && error.reason.retryable() => {}
                Err(error) => return Err(error),
            }
        }
    }
}
