//! A watch in a WebSocket: each event is a message. Java's clients (fabric8) ask for their watches like this, and some
//! of them take a plain answer for one that never comes, since it has no end.

use super::{handshake, slot, spawn, web_socket};
use crate::Gateway;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{Request, Response};
use kubus_http::Body;
use kubus_proto::ApiError;
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

#[doc(hidden)]
pub use crate::compat::events::*;

/// Opens the socket that `request` asks for with `key`, and tells `events` until they end or the client goes. A
/// protocol that is offered is agreed to whatever it is called, as in Kubernetes: browsers insist on an answer.
pub fn handle<B>(
    gateway: &Gateway,
    request: &mut Request<B>,
    key: &str,
    offered: &[String],
    events: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Response<Body>, ApiError> {
    let slot = slot()?;
    let upgrade = hyper::upgrade::on(request);
    // JSON is always text.
    let outgoing = events.map(|event| Utf8Bytes::try_from(event).map(Message::Text));
    spawn(gateway, slot, async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = web_socket::socket(upgraded).await;
        web_socket::serve(socket, |incoming, messages| web_socket::send_all(outgoing, incoming, messages)).await;
    });
    Ok(handshake::web_socket(key, offered.first().map(String::as_str)))
}
