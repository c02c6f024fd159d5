//! Port-forward over SPDY, either direct or tunnelled through a WebSocket. Each forwarded connection uses a pair of
//! streams: data and error.

use super::handshake::{self, UpgradeRequest};
use super::spdy::{Connection, Stream};
use super::tunnel::Tunnel;
use super::{CONNECT_FIRST, StreamOpener, channel_ports, failure, spawn, web_socket};
use crate::Gateway;
use crate::gateway::{api_request, bus_error};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use kubus_client::stream::{Received, StreamReceiver, StreamSender};
use kubus_http::Body;
use kubus_proto::ApiError;
use kubus_proto::stream::channel;
use kubus_proto::user::OnBehalf;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The stream protocol inside SPDY.
const PROTOCOL: &str = "portforward.k8s.io";
/// The WebSocket subprotocol that tunnels SPDY.
const TUNNEL: &str = "SPDY/3.1+portforward.k8s.io";
/// How long a stream waits for the other stream of its pair.
const PAIR_TIMEOUT_MS: u64 = 30_000;

/// Handles a request for the `portforward` subresource.
pub async fn handle(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, ApiError> {
    let wanted = handshake::required(&request)?;
    let slot = super::slot()?;
    let query = request.uri().query().unwrap_or_default().to_owned();
    let opener = Arc::new(StreamOpener::new(gateway, api_request(on_behalf, &request)?)?);
    match wanted {
        UpgradeRequest::Spdy { offered } => {
            let protocol = handshake::negotiate(&offered, &[PROTOCOL], |name| name)?;
            let port = request.headers().get(CONNECT_FIRST).and_then(|port| port.to_str().ok()?.parse::<u16>().ok());
            let first = match port {
                Some(port) => match opener.port(port).await {
                    Ok(bus) => Some((port, bus)),
                    Err(error) => return failure(error),
                },
                None => opener.check().await.map(|()| None).map_err(bus_error)?,
            };
            let upgrade = hyper::upgrade::on(&mut request);
            spawn(gateway, slot, async move {
                let Ok(upgraded) = upgrade.await else { return };
                serve(Connection::new(TokioIo::new(upgraded)), opener, first).await;
            });
            Ok(handshake::spdy((!offered.is_empty()).then_some(*protocol)))
        }
        UpgradeRequest::WebSocket { key, offered } if offered.iter().any(|offer| offer == TUNNEL) => {
            opener.check().await.map_err(bus_error)?;
            let upgrade = hyper::upgrade::on(&mut request);
            spawn(gateway, slot, async move {
                let Ok(upgraded) = upgrade.await else { return };
                serve(Connection::new(Tunnel::new(web_socket::socket(upgraded).await)), opener, None).await;
            });
            Ok(handshake::web_socket(&key, Some(TUNNEL)))
        }
        UpgradeRequest::WebSocket { key, offered } => {
            let protocol = handshake::negotiate(&offered, &channel_ports::PROTOCOLS, |protocol| protocol.name)?;
            let ports = channel_ports::ports(&query)?;
            opener.check().await.map_err(bus_error)?;
            let upgrade = hyper::upgrade::on(&mut request);
            spawn(gateway, slot, async move {
                let Ok(upgraded) = upgrade.await else { return };
                channel_ports::serve(upgraded, protocol, ports, opener).await;
            });
            Ok(handshake::web_socket(&key, (!offered.is_empty()).then_some(protocol.name)))
        }
    }
}

/// A stream that is waiting for the other stream of its pair.
struct Half {
    stream: Stream,
    since: Instant,
}

/// Identifies a stream's pair and its role in that pair.
#[derive(Debug, PartialEq, Eq)]
struct PairMember {
    request: String,
    is_data: bool,
    port: u16,
}

impl PairMember {
    /// Parses a stream's headers. Returns `None` if they are invalid.
    fn of(stream_id: u32, kind: &str, port: &str, request: &str) -> Option<Self> {
        let is_data = match kind {
            "data" => true,
            "error" => false,
            _ => return None,
        };
        let port = port.parse().ok().filter(|port| *port > 0)?;
        let request = match request {
            // Old clients send no request ID. They open the error stream immediately before the data stream.
            "" => stream_id.checked_sub(if is_data { 2 } else { 0 })?.to_string(),
            request => request.to_owned(),
        };
        Some(Self { request, is_data, port })
    }
}

/// A connection to a port of the pod.
type PodConnection = (StreamSender, StreamReceiver);

/// Forwards each pair of streams until the client disconnects. `first` is a connection that is already open.
async fn serve(mut connection: Connection, opener: Arc<StreamOpener>, mut first: Option<(u16, PodConnection)>) {
    let mut waiting: HashMap<String, Half> = HashMap::new();
    let mut forwards = JoinSet::new();
    loop {
        let timeout = Duration::from_millis(PAIR_TIMEOUT_MS);
        let oldest = waiting.values().map(|half| half.since + timeout).min();
        let stream = tokio::select! {
            stream = connection.next() => match stream {
                Some(stream) => stream,
                None => return,
            },
            Some(_) = forwards.join_next() => continue,
            () = tokio::time::sleep_until(oldest.unwrap_or_else(Instant::now)), if oldest.is_some() => {
                waiting.retain(|_, half| half.since.elapsed() < timeout);
                continue;
            }
        };
        let header = |name: &str| stream.headers.get(name);
        let Some(member) = PairMember::of(stream.id(), header("streamtype"), header("port"), header("requestid"))
        else {
            tracing::debug!(headers = ?stream.headers, "ignoring a port-forward stream with invalid headers");
            continue;
        };
        if stream.accept().await.is_err() {
            continue;
        }
        match waiting.remove(&member.request) {
            None => {
                waiting.insert(member.request, Half { stream, since: Instant::now() });
            }
            Some(other) => {
                let (data, error) = if member.is_data { (stream, other.stream) } else { (other.stream, stream) };
                let open = first.take_if(|(port, _)| *port == member.port).map(|(_, bus)| bus);
                forwards.spawn(forward(opener.clone(), member.port, open, data, error));
            }
        }
    }
}

/// Forwards one connection.
async fn forward(
    opener: Arc<StreamOpener>,
    port: u16,
    open: Option<PodConnection>,
    mut data: Stream,
    mut error: Stream,
) {
    let opened = match open {
        Some(bus) => Ok(bus),
        None => opener.port(port).await,
    };
    // Write errors mean that the client has disconnected, and are ignored.
    match opened {
        Ok(bus) => {
            if relay(bus, &mut data).await {
                let _ = data.writer.finish().await;
            }
        }
        Err(failure) => {
            let text = format!("error forwarding port {port} to pod {}, uid : {failure}", opener.pod());
            let _ = error.writer.send(text.into()).await;
            let _ = data.writer.finish().await;
        }
    }
    let _ = error.writer.finish().await;
}

/// Relays data in both directions. Returns `true` if the pod closed cleanly and the client still needs a FIN.
async fn relay((mut sender, mut receiver): (StreamSender, StreamReceiver), data: &mut Stream) -> bool {
    let Stream { reader, writer, .. } = data;
    let up = async {
        loop {
            let sent = match reader.next().await {
                Ok(Some(bytes)) => sender.send(channel::STDIN, bytes).await,
                Ok(None) => {
                    // The client half-closed and may still read. The other direction detects a disconnect.
                    let _ = sender.close(channel::STDIN).await;
                    return std::future::pending().await;
                }
                Err(_) => return false,
            };
            if sent.is_err() {
                return std::future::pending().await;
            }
        }
    };
    let gone = writer.closed();
    let down = async {
        let mut finished = false;
        loop {
            match receiver.next().await {
                Ok(Received::Data { data, .. }) => {
                    if writer.send(data).await.is_err() {
                        return false;
                    }
                }
                Ok(Received::Close { .. }) => {
                    finished = true;
                    if writer.finish().await.is_err() {
                        return false;
                    }
                }
                Ok(Received::End { .. }) => return !finished,
                Err(_) => return false,
            }
        }
    };
    tokio::select! {
        finish = down => finish,
        finish = up => finish,
        () = gone.cancelled() => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_find_their_pairs() {
        let member = |request: &str, is_data, port| Some(PairMember { request: request.to_owned(), is_data, port });
        for (id, kind, port, request, expected) in [
            (1, "error", "80", "0", member("0", false, 80)),
            (3, "data", "80", "0", member("0", true, 80)),
            (5, "error", "80", "", member("5", false, 80)),
            (7, "data", "80", "", member("5", true, 80)),
            (1, "data", "80", "", None),
            (1, "stdin", "80", "0", None),
            (1, "data", "0", "0", None),
            (1, "data", "65536", "0", None),
            (1, "data", "", "0", None),
        ] {
            assert_eq!(PairMember::of(id, kind, port, request), expected, "{id} {kind} {port} {request}");
        }
    }
}
