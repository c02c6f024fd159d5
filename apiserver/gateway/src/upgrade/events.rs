//! Watches over WebSocket, with one message per event. Java's fabric8 client watches this way, and some versions wait
//! forever for a plain HTTP response to end.

use super::{handshake, slot, spawn, web_socket};
use crate::Gateway;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{Request, Response};
use kubus_http::Body;
use kubus_proto::ApiError;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

/// Upgrades to a WebSocket and sends `events` until they end or the client disconnects. As in Kubernetes, any offered
/// subprotocol is accepted, because browsers require the server to select one.
pub fn handle<B>(
    gateway: &Gateway,
    request: &mut Request<B>,
    key: &str,
    offered: &[String],
    events: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Response<Body>, ApiError> {
    let slot = slot()?;
    let upgrade = hyper::upgrade::on(request);
    // JSON is always valid UTF-8.
    let outgoing = events.map(|event| Utf8Bytes::try_from(event).map(Message::Text));
    spawn(gateway, slot, async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = web_socket::socket(upgraded).await;
        web_socket::serve(socket, |incoming, messages| web_socket::send_all(outgoing, incoming, messages)).await;
    });
    Ok(handshake::web_socket(key, offered.first().map(String::as_str)))
}
