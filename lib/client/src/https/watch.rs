//! Reads the events of a watch, which an API server sends as lines of JSON.

use super::{Https, broken, malformed, to_http};
use crate::BusError;
use crate::watch::{EventType, WatchEvent};
use bytes::BytesMut;
use futures::StreamExt;
use futures::stream::BoxStream;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kubus_proto::path::encode;
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest};
use serde_json::Value;
use std::time::Duration;

/// Maximum size of one event.
const EVENT_LIMIT_BYTES: usize = 32 << 20;
/// The delay before a watch that the server has ended is opened again.
const RESUME_PAUSE: Duration = Duration::from_millis(500);

/// The response to one watch request.
pub struct Watch {
    body: Incoming,
    /// Received bytes that are not yet a whole line.
    buffer: BytesMut,
}

impl Watch {
    pub fn new(body: Incoming) -> Self {
        Self { body, buffer: BytesMut::new() }
    }

    /// `None` when the server has ended the response. `version` becomes the resourceVersion to resume from.
    pub async fn next_event(&mut self, version: &mut String) -> Result<Option<WatchEvent>, BusError> {
        while let Some(line) = self.line().await? {
            if line.trim_ascii().is_empty() {
                continue;
            }
            let event = parse(&line)?;
            if let Some(next) = event.object["metadata"]["resourceVersion"].as_str().filter(|text| !text.is_empty()) {
                next.clone_into(version);
            }
            return Ok(Some(event));
        }
        Ok(None)
    }

    async fn line(&mut self) -> Result<Option<BytesMut>, BusError> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                return Ok(Some(self.buffer.split_to(searched + end + 1)));
            }
            searched = self.buffer.len();
            if searched > EVENT_LIMIT_BYTES {
                return Err(malformed(format!("a watch event is larger than {EVENT_LIMIT_BYTES} bytes")));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.buffer.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) => return Err(broken(&error)),
                None => return Ok(None),
            }
        }
    }
}

fn parse(line: &[u8]) -> Result<WatchEvent, BusError> {
    let mut event: Value =
        serde_json::from_slice(line).map_err(|error| malformed(format!("cannot decode a watch event: {error}")))?;
    let object = event.get_mut("object").map(Value::take).unwrap_or_default();
    let r#type = match event["type"].as_str() {
        Some("ADDED") => EventType::Added,
        Some("MODIFIED") => EventType::Modified,
        Some("DELETED") => EventType::Deleted,
        Some("BOOKMARK") => EventType::Bookmark,
        Some("ERROR") => return Err(ApiError::from_status(&object).into()),
        _ => return Err(malformed(format!("cannot decode a watch event: unknown type {}", event["type"]))),
    };
    Ok(WatchEvent { r#type, object })
}

/// The changes after `version`, across the server's timeouts. Each of the `selectors` begins with `&`. An error is the
/// last item.
pub(crate) fn resuming(
    https: Https,
    path: String,
    selectors: String,
    version: String,
) -> BoxStream<'static, Result<WatchEvent, BusError>> {
    let state = Resuming { https, path, selectors, version, watch: None };
    let events = futures::stream::try_unfold(state, |mut state| async move {
        let event = state.next_event().await?;
        Ok::<_, BusError>(Some((event, state)))
    });
    events.boxed()
}

struct Resuming {
    https: Https,
    path: String,
    selectors: String,
    version: String,
    watch: Option<Watch>,
}

impl Resuming {
    async fn next_event(&mut self) -> Result<WatchEvent, BusError> {
        loop {
            if let Some(watch) = &mut self.watch {
                if let Some(event) = watch.next_event(&mut self.version).await? {
                    return Ok(event);
                }
                tokio::time::sleep(RESUME_PAUSE).await;
            }
            let version = encode(&self.version);
            let query = format!("watch=true&allowWatchBookmarks=true&resourceVersion={version}{}", self.selectors);
            let request = to_http(&ApiRequest { query, ..ApiRequest::new(Method::Get, self.path.as_str()) })?;
            let response = self.https.send(request).await?;
            if !response.status().is_success() {
                return Err(self.https.error_of(response).await);
            }
            self.watch = Some(Watch::new(response.into_body()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::Reason;

    #[test]
    fn error_event_keeps_its_reason() {
        let deleted = parse(br#"{"type":"DELETED","object":{}}"#).expect("an event");
        assert_eq!(deleted.r#type, EventType::Deleted);
        let error = parse(br#"{"type":"ERROR","object":{"reason":"Expired"}}"#).expect_err("an error");
        assert_eq!(error.reason(), Some(Reason::Expired));
    }
}
