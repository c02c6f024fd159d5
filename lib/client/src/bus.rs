//! A NATS connection under one identity, with request timeouts and retries that reuse the request id.

mod dial;
mod leader_change;
mod link;
mod local_reads;
pub(crate) mod local_server;
pub(crate) mod manager;
mod nats_dialer;
pub(crate) mod parts;
mod recent;
mod replies;
mod request;
mod retry;
mod selector;
pub(crate) mod settings;
pub(crate) mod shortcut;
mod transfer;
pub mod transport;
mod trust;

use crate::Credentials;
use bytes::Bytes;
use kubus_proto::binding::{BINDINGS_PATH, BindingBatch, BindingResults};
use kubus_proto::request::{FencingToken, Method, REQUEST_TIMEOUT_MS};
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use link::Link;
use settings::Settings;
use transport::{Subscription, Transport};

/// The largest response that [`Bus::request`] returns, in bytes.
const RESPONSE_LIMIT_BYTES: usize = 2 << 30;

/// A connection or request failed.
#[derive(Debug, thiserror::Error)]
pub enum BusError {
    /// No NATS server is reachable.
    #[error("cannot reach NATS at {servers}: {reason}")]
    Unreachable {
        /// The server URLs that were tried.
        servers: String,
        /// The error of the last attempt.
        reason: String,
    },
    /// The NATS server rejected the credentials.
    #[error("the NATS server rejected the credentials of {identity:?}")]
    Refused {
        /// The identity in the credentials.
        identity: String,
    },
    /// The API servers have no leader, or none is running.
    #[error("no API server leader responded within {waited_ms} ms")]
    NoLeader {
        /// How long the request was retried, in milliseconds.
        waited_ms: u64,
    },
    /// A message could not be encoded or decoded.
    #[error(transparent)]
    Codec(#[from] kubus_proto::codec::CodecError),
    /// A request over HTTPS failed.
    #[error(transparent)]
    Https(#[from] crate::https::HttpsError),
    /// A request over [`crate::Server::Delegate`] failed.
    #[error("{0}")]
    Delegate(Box<dyn std::error::Error + Send + Sync>),
    /// The API server rejected the request.
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl BusError {
    /// Why the API server rejected the request. `None` for other failures, after which a write may have happened.
    pub fn reason(&self) -> Option<Reason> {
        match self {
            Self::Api(error) => Some(error.reason),
            _ => None,
        }
    }
}

/// A connection to NATS. Clones share it. If it cannot reach the leader, it moves to a server that can.
#[derive(Clone)]
pub struct Bus {
    inner: Arc<dial::Connection>,
    deadline: Duration,
    holding: Option<Arc<FencingToken>>,
}

impl Bus {
    /// Connects, or fails within 5 s.
    pub async fn connect(credentials: &Credentials) -> Result<Self, BusError> {
        dial::connect(Settings::command(credentials)).await
    }

    /// Retries until connected. Daemons use it because they may start before the NATS servers.
    pub async fn connect_retrying(credentials: &Credentials) -> Self {
        dial::connect_retrying(Settings::command(credentials)).await
    }

    /// Like [`Bus::connect_retrying`], but every reconnect reads `file` again and so picks up a renewed token.
    pub async fn connect_renewing(credentials: &Credentials, file: &std::path::Path) -> Self {
        Self::connect_node(credentials, file, Duration::ZERO).await
    }

    /// Like [`Bus::connect_renewing`], for a node agent. A longer `heartbeat` interval also makes its pings,
    /// request retries and watch replays less frequent.
    pub async fn connect_node(credentials: &Credentials, file: &std::path::Path, heartbeat: Duration) -> Self {
        dial::connect_retrying(Settings::daemon(credentials, file, heartbeat)).await
    }

    /// The interval that was passed to [`Bus::connect_node`], or zero.
    pub(crate) fn heartbeat(&self) -> Duration {
        self.inner.heartbeat
    }

    fn over(connection: dial::Connection) -> Self {
        Self { inner: Arc::new(connection), deadline: Duration::from_millis(REQUEST_TIMEOUT_MS), holding: None }
    }

    /// Connects as `identity` over a custom transport with NATS semantics.
    pub async fn on(transport: Arc<dyn Transport>, identity: &str) -> Result<Self, BusError> {
        Ok(Self::over(dial::join(transport, identity).await?))
    }

    /// Returns a handle with another timeout for whole requests, including retries. The default is
    /// [`REQUEST_TIMEOUT_MS`], which is too long for interactive commands.
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { deadline, ..self.clone() }
    }

    /// Returns a handle whose writes are rejected once another replica holds the Lease. This fences a leader that was
    /// paused and does not yet know that it lost the Lease.
    pub fn with_fencing_token(&self, holding: FencingToken) -> Self {
        Self { holding: Some(Arc::new(holding)), ..self.clone() }
    }

    /// The identity of the connection.
    pub fn identity(&self) -> &str {
        &self.inner.identity
    }

    /// The configured server URLs, for error messages.
    pub fn servers(&self) -> &str {
        &self.inner.servers
    }

    /// The underlying NATS client; `None` on a simulated transport.
    pub fn nats(&self) -> Option<&async_nats::Client> {
        self.inner.nats.as_ref()
    }

    /// Waits until all published messages have been sent.
    pub(crate) async fn flush(&self) -> Result<(), BusError> {
        self.inner.transport.flush().await.map_err(|reason| self.closed(reason))
    }

    /// Whether the connection is up, and its server responds.
    pub fn is_connected(&self) -> bool {
        self.inner.link.borrow().connected && !self.inner.manager.is_silent()
    }

    /// The connection state, with a counter that increases whenever messages may have been lost.
    pub(crate) fn link(&self) -> tokio::sync::watch::Receiver<Link> {
        self.inner.link.subscribe()
    }

    /// Bookmarks of all resources, shared by every watch of this process.
    pub(crate) async fn bookmarks(&self) -> Result<crate::watch::Bookmarks, BusError> {
        self.inner.bookmarks().await
    }

    /// The change subscriptions shared by this connection's watches.
    pub(crate) fn hubs(&self) -> &crate::watch::Hubs {
        &self.inner.hubs
    }

    /// The change log of the API server in this process, if there is one.
    pub(crate) fn change_log(&self) -> Option<Arc<dyn shortcut::ChangeLog>> {
        self.inner.shortcut.get()?.get()?.change_log()
    }

    /// Sends the reads of the next seconds to any API server.
    pub(crate) fn pause_local_reads(&self) {
        self.inner.local_reads.pause();
    }

    /// Publishes a message. While disconnected, it is buffered until the reconnect.
    pub(crate) async fn publish(&self, subject: String, payload: Bytes) -> Result<(), BusError> {
        self.inner.transport.publish(subject.into(), None, payload).await.map_err(|reason| self.closed(reason))
    }

    /// Subscribes to `subject`. The subscription survives reconnects.
    pub(crate) async fn subscribe(&self, subject: String) -> Result<Subscription, BusError> {
        self.inner.transport.subscribe(subject.into()).await.map_err(|reason| self.closed(reason))
    }

    pub(crate) fn closed(&self, reason: String) -> BusError {
        self.inner.closed(reason)
    }

    /// Sends a request and returns the complete response, whatever its status code. Retries with the same request id
    /// until the deadline.
    pub async fn request(&self, request: ApiRequest) -> Result<ApiResponse, BusError> {
        parts::request_within(self, request, RESPONSE_LIMIT_BYTES).await
    }

    /// Like [`Bus::request`], but turns a status code of 400 or above into its [`ApiError`].
    pub async fn request_ok(&self, request: ApiRequest) -> Result<Bytes, BusError> {
        let response = self.request(request).await?;
        if response.code < 400 {
            return Ok(response.body);
        }
        Err(BusError::Api(api_error(&response)))
    }

    /// Binds many pods in one request.
    pub async fn bind(&self, batch: BindingBatch) -> Result<BindingResults, BusError> {
        let mut request = ApiRequest::new(Method::Post, BINDINGS_PATH);
        request.body = codec::encode(&batch)?.into();
        Ok(codec::decode(&self.request_ok(request).await?)?)
    }
}

/// Extracts the error of a failed response. If the body is not a `Status`, the reason is derived from the status code.
pub(crate) fn api_error(response: &ApiResponse) -> ApiError {
    match codec::decode::<serde_json::Value>(&response.body) {
        Ok(status) if status["kind"] == "Status" => ApiError::from_status(&status),
        _ => {
            let message = format!("the API server returned status code {} without a reason", response.code);
            ApiError::new(retry::reason_of(response.code), message)
        }
    }
}
