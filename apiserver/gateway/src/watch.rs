//! Serves watches as lines of JSON, protobuf frames or WebSocket messages.
//!
//! Nothing is buffered for a slow client. Its watch advances only when the connection accepts more data, and missed
//! events are fetched later. The write timeout closes a connection that accepts nothing.

use crate::gateway::{AUDIT_ID, api_request, bus_error, header_text};
use crate::protobuf::response as protobuf;
use crate::representation::Representation;
use crate::response::{Encoding, Format};
use crate::upgrade::events;
use crate::upgrade::handshake::{self, UpgradeRequest};
use crate::{Gateway, event_batches, leader_path, response};
use bytes::Bytes;
use futures::StreamExt;
use http::{Request, Response, header};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use kubus_client::BusError;
use kubus_client::watch::{self, Opened, Raw, Requester, WatchError, aggregated};
use kubus_http::{Body, BoxError};
use kubus_proto::codec::{self, JSON};
use kubus_proto::path::query_pairs;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, ApiRequest, KindRow, Reason};
use serde_json::json;

/// A watch without `timeoutSeconds` lasts a random time between this and twice this. That rebalances clients across
/// gateways and keeps them from reconnecting all at once.
const MIN_TIMEOUT_SECONDS: u64 = 1_800;

/// Opens a watch and streams its events. An expired resource version is reported as the first event; other failures use
/// the HTTP status code.
pub async fn handle<B>(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    request: &mut Request<B>,
    path: &str,
    query: &str,
) -> Result<Response<Body>, ApiError> {
    let accept = header_text(request.headers(), header::ACCEPT);
    let upgrade = handshake::requested(request);
    let is_web_socket = matches!(upgrade, Ok(Some(UpgradeRequest::WebSocket { .. })));
    let mut is_protobuf = !is_web_socket && Encoding::negotiate(&accept, path)? == Encoding::Protobuf;
    if !is_protobuf {
        Format::negotiate(&accept, path)?.check_watchable()?;
    }
    let pairs = query_pairs(query);
    let get = |name: &str| pairs.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.as_str());
    let mut lines =
        EventEncoder { representation: Representation::of(&accept, get("includeObject")), row: None, first: true };
    let mut query = query.to_owned();
    if get("timeoutSeconds").is_empty() || get("timeoutSeconds") == "0" {
        query = format!("timeoutSeconds={}&{query}", rand::random_range(MIN_TIMEOUT_SECONDS..=2 * MIN_TIMEOUT_SECONDS));
    }
    let headers = request.headers();
    let (user_agent, audit_id) = (header_text(headers, header::USER_AGENT), header_text(headers, AUDIT_ID));
    let asker = Requester { on_behalf: Some(on_behalf.clone()), user_agent, audit_id };
    let bus = gateway.bus()?;
    let outgoing = match leader_path::require(bus, watch::open(bus, path, &query, asker)).await? {
        Ok(Opened { row, events }) => {
            lines.row = Some(row);
            let has_initial_events = matches!(get("resourceVersion"), "" | "0") || get("sendInitialEvents") == "true";
            let events = leader_path::guard(bus, events, has_initial_events);
            events.map(move |event| if is_protobuf { lines.next_frame(event) } else { lines.next(event) }).boxed()
        }
        Err(error) if aggregated::may_serve(&error) => {
            is_protobuf = false;
            let forwarded = ApiRequest { query, ..api_request(on_behalf, request)? };
            aggregated::open(bus, forwarded).await.map_err(bus_error)?
        }
        Err(WatchError::Expired(error)) => return Err(error),
        Err(WatchError::Bus(error)) => return Err(bus_error(error)),
    };
    // Other upgrades are ignored, and the watch is served over plain HTTP.
    if let Ok(Some(UpgradeRequest::WebSocket { key, offered })) = upgrade {
        return events::handle(gateway, request, &key, &offered, outgoing);
    }
    let frames = event_batches::join(outgoing).map(|batch| Ok::<_, BoxError>(Frame::data(batch)));
    let frames = frames.take_until(gateway.stopping().clone().cancelled_owned());
    let mut out = Response::new(StreamBody::new(frames).boxed_unsync());
    response::set_content_type(&mut out, if is_protobuf { protobuf::WATCH_CONTENT_TYPE } else { JSON });
    Ok(out)
}

/// Encodes watch events as lines of JSON or protobuf frames.
struct EventEncoder {
    representation: Representation,
    row: Option<&'static KindRow>,
    /// Only the first `Table` has column definitions.
    first: bool,
}

impl EventEncoder {
    fn next(&mut self, event: Result<Raw, WatchError>) -> Bytes {
        event.and_then(|event| self.line(&event)).unwrap_or_else(|error| error_line(&error))
    }

    fn next_frame(&self, event: Result<Raw, WatchError>) -> Bytes {
        let frame = event.and_then(|event| self.frame(&event)).unwrap_or_else(|error| {
            let status = codec::encode(&status(&error)).unwrap_or_default();
            protobuf::frame("ERROR", &status).unwrap_or_default()
        });
        frame.into()
    }

    fn frame(&self, event: &Raw) -> Result<Vec<u8>, WatchError> {
        let object = match (self.representation, self.row) {
            (Representation::Metadata(_), Some(row)) => {
                let object = codec::decode(&event.object).map_err(BusError::from)?;
                codec::encode(&self.representation.of_event(row, object, false)).map_err(BusError::from)?.into()
            }
            _ => event.object.clone(),
        };
        let error = || BusError::Api(response::encoding_error(&"the object does not fit its protobuf message"));
        Ok(protobuf::frame(event.event.as_str(), &object).ok_or_else(error)?)
    }

    fn line(&mut self, event: &Raw) -> Result<Bytes, WatchError> {
        let mut out = Vec::with_capacity(event.object.len() * 5 / 4 + 40);
        out.extend_from_slice(b"{\"type\":\"");
        out.extend_from_slice(event.event.as_str().as_bytes());
        out.extend_from_slice(b"\",\"object\":");
        let damaged = |error: serde_json::Error| {
            BusError::Api(ApiError::new(Reason::InternalError, format!("cannot encode a watch event: {error}")))
        };
        match (self.representation, self.row) {
            (Representation::Whole, _) | (_, None) => event.append_json(&mut out).map_err(damaged)?,
            (representation, Some(row)) => {
                let object = codec::decode(&event.object).map_err(BusError::from)?;
                let shaped = representation.of_event(row, object, std::mem::take(&mut self.first));
                serde_json::to_writer(&mut out, &shaped).map_err(damaged)?;
            }
        }
        out.extend_from_slice(b"}\n");
        Ok(out.into())
    }
}

fn status(error: &WatchError) -> serde_json::Value {
    match error {
        WatchError::Expired(error) | WatchError::Bus(BusError::Api(error)) => error.to_status(),
        other => ApiError::new(Reason::InternalError, other.to_string()).to_status(),
    }
}

fn error_line(error: &WatchError) -> Bytes {
    format!("{}\n", json!({"type": "ERROR", "object": status(error)})).into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::event::Changes;
    use serde_json::Value;

    #[test]
    fn an_error_is_the_last_event_of_a_watch() {
        let expired = ApiError::new(Reason::Expired, "too old resource version: 1 (7)");
        let damaged = codec::decode::<Changes>(b"x").expect_err("no changes");
        for (error, code, message) in [
            (WatchError::Expired(expired), 410, "too old resource version: 1 (7)"),
            (WatchError::Bus(BusError::NoLeader { waited_ms: 5 }), 500, "no API server leader responded within 5 ms"),
            (WatchError::Bus(damaged.into()), 500, "cannot decode message"),
        ] {
            let mut lines = EventEncoder { representation: Representation::Whole, row: None, first: true };
            let line = lines.next(Err(error));
            let event: Value = serde_json::from_slice(&line).expect("JSON");
            assert!(line.ends_with(b"}\n"));
            assert_eq!((&event["type"], &event["object"]["code"]), (&json!("ERROR"), &json!(code)));
            assert!(event["object"]["message"].as_str().is_some_and(|text| text.starts_with(message)), "{event}");
        }
    }
}
