//! Streaming subresources: log, exec, attach, port-forward and proxy. The API server only authorizes a stream; its data
//! flows between the gateway and the node agent.

mod channel_ports;
pub mod channels;
mod draining;
pub mod events;
pub mod handshake;
mod links;
mod log;
mod node;
mod port_forward;
mod process;
mod proxy;
pub mod spdy;
mod spdy_process;
mod tunnel;
mod web_socket;

use crate::gateway::bus_error;
use crate::{Gateway, response};
use http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use kubus_client::stream::{self, StreamError, StreamReceiver, StreamSender};
use kubus_client::{Bus, BusError};
use kubus_http::Body;
use kubus_proto::proxy::ProxyPath;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, ApiRequest, Reason};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Request header with a port that a SPDY port-forward connects to before it is upgraded, for its first streams.
/// SPDY itself never confirms a connection, and `kubus` needs to know whether a port is open.
pub const CONNECT_FIRST: &str = "x-kubus-connect-first";

/// Maximum number of concurrent upgraded connections.
const UPGRADED_LIMIT: usize = 4_096;

/// Enforces [`UPGRADED_LIMIT`].
static SLOTS: Semaphore = Semaphore::const_new(UPGRADED_LIMIT);

/// Handles a request for a streaming subresource.
pub async fn handle(
    gateway: &Gateway,
    on_behalf: OnBehalf,
    request: Request<Incoming>,
) -> Result<Response<Body>, ApiError> {
    let path = request.uri().path();
    if ProxyPath::cut(path).is_some() {
        return proxy::handle(gateway, on_behalf, request).await;
    }
    match path.rsplit('/').next().unwrap_or_default() {
        "log" => log::handle(gateway, on_behalf, request).await,
        "portforward" => port_forward::handle(gateway, on_behalf, request).await,
        "exec" | "attach" => process::handle(gateway, on_behalf, request).await,
        _ => Err(ApiError::unknown_path()),
    }
}

/// Acquires a permit for an upgraded connection, or returns 429.
fn slot() -> Result<SemaphorePermit<'static>, ApiError> {
    SLOTS.try_acquire().map_err(|_| {
        let error = ApiError::new(Reason::TooManyRequests, "too many streams are open; please try again");
        ApiError { retry_after_seconds: Some(1), ..error }
    })
}

/// Runs `serving` in a task until it finishes or the gateway stops.
fn spawn(gateway: &Gateway, slot: SemaphorePermit<'static>, serving: impl Future<Output = ()> + Send + 'static) {
    let stop = gateway.stopping().clone();
    tokio::spawn(async move {
        let _slot = slot;
        tokio::select! {
            () = serving => {}
            () = stop.cancelled() => {}
        }
    });
}

/// Opens NATS streams on behalf of one client request.
struct StreamOpener {
    bus: Bus,
    request: ApiRequest,
}

impl StreamOpener {
    fn new(gateway: &Gateway, request: ApiRequest) -> Result<Self, ApiError> {
        Ok(Self { bus: gateway.bus()?.clone(), request })
    }

    /// Opens the stream that the request names.
    async fn open(&self) -> Result<(StreamSender, StreamReceiver), StreamError> {
        stream::open(&self.bus, self.request.clone()).await
    }

    /// Checks that the client is authorized, without opening a stream.
    async fn check(&self) -> Result<(), BusError> {
        stream::check(&self.bus, ApiRequest { query: String::new(), ..self.request.clone() }).await
    }

    /// Opens a connection to a port of the pod.
    async fn port(&self, port: u16) -> Result<(StreamSender, StreamReceiver), StreamError> {
        let (id, query) = (uuid::Uuid::new_v4(), format!("ports={port}"));
        stream::open(&self.bus, ApiRequest { id, query, ..self.request.clone() }).await
    }

    /// The pod's name.
    fn pod(&self) -> &str {
        self.request.path.rsplit('/').nth(1).unwrap_or_default()
    }
}

/// Maps a failure to open a stream to an API error.
fn stream_error(error: StreamError) -> ApiError {
    match error {
        StreamError::Bus(error) => bus_error(error),
        StreamError::Silent => ApiError::new(
            Reason::InternalError,
            "Internal error occurred: error dialing backend: the node agent does not respond",
        ),
        other => ApiError::new(Reason::InternalError, format!("Internal error occurred: {other}")),
    }
}

/// Reports a failed upgrade. An error from the node agent is sent as plain text, like the kubelet's, because kubectl
/// adds its own prefix.
fn failure(error: StreamError) -> Result<Response<Body>, ApiError> {
    let StreamError::Remote(text) = error else { return Err(stream_error(error)) };
    let mut out = Response::new(kubus_http::full(text));
    *out.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response::set_content_type(&mut out, "text/plain; charset=utf-8");
    Ok(out)
}
