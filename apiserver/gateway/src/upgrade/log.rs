//! Streams a container's log as plain text or as WebSocket messages.

use super::handshake::{self, UpgradeRequest};
use super::{StreamOpener, spawn, stream_error, web_socket};
use crate::gateway::api_request;
use crate::{Gateway, response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use http::{Method, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_http::{Body, BoxError};
use kubus_proto::ApiError;
use kubus_proto::user::OnBehalf;
use tokio_tungstenite::tungstenite::Message;

/// WebSocket subprotocols for logs. The first is the default.
const PROTOCOLS: [&str; 2] = ["binary.k8s.io", "base64.binary.k8s.io"];

/// Handles a request for the `log` subresource.
pub async fn handle(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, ApiError> {
    if request.method() != Method::GET {
        return Err(ApiError::not_allowed());
    }
    let wanted = handshake::requested(&request)?;
    let opener = StreamOpener::new(gateway, api_request(on_behalf, &request)?)?;
    let Some(UpgradeRequest::WebSocket { key, offered }) = wanted else {
        let bus = opener.open().await.map_err(stream_error)?;
        let stop = gateway.stopping().clone();
        let text = text(bus).map(|data| data.map(Frame::data)).take_until(stop.cancelled_owned());
        let mut out = Response::new(StreamBody::new(text).boxed_unsync());
        response::set_content_type(&mut out, "text/plain");
        return Ok(out);
    };
    let slot = super::slot()?;
    let protocol = handshake::negotiate(&offered, &PROTOCOLS, |name| name)?;
    let bus = opener.open().await.map_err(stream_error)?;
    let upgrade = hyper::upgrade::on(&mut request);
    let base64 = *protocol == PROTOCOLS[1];
    let outgoing = text(bus).map(move |data| {
        data.map(|data| if base64 { Message::text(STANDARD.encode(&data)) } else { Message::Binary(data) })
    });
    spawn(gateway, slot, async move {
        let Ok(upgraded) = upgrade.await else { return };
        let socket = web_socket::socket(upgraded).await;
        web_socket::serve(socket, |incoming, messages| web_socket::send_all(outgoing, incoming, messages)).await;
    });
    Ok(handshake::web_socket(&key, (!offered.is_empty()).then_some(*protocol)))
}

/// The log as a byte stream. An interrupted log yields an error, so that it does not look complete.
fn text(bus: (StreamSender, StreamReceiver)) -> impl Stream<Item = Result<Bytes, BoxError>> + Send {
    futures::stream::unfold(Some(bus), |bus| async move {
        let (sender, mut receiver) = bus?;
        loop {
            match receiver.next().await {
                Ok(Received::Data { data, .. }) => return Some((Ok(data), Some((sender, receiver)))),
                Ok(Received::Close { .. }) => {}
                Ok(Received::End { .. }) => return None,
                Err(error) => return Some((Err(BoxError::from(error)), None)),
            }
        }
    })
}
