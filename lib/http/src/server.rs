//! Accepts and serves connections. Every phase has a timeout or a size limit, so a slow or idle client costs little.

use crate::body::head_filter;
use crate::{Activity, Body, ConnectionLimit, with_guard};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use nix::sys::socket::{setsockopt, sockopt};
use rustls::ServerConfig;
use rustls::server::Acceptor;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The default number of concurrent client connections.
pub const DEFAULT_CONNECTION_LIMIT: usize = 8_192;
/// File descriptors reserved for NATS connections, certificates and logs.
const RESERVED_FILES: u64 = 64;
/// Timeout of the TLS handshake.
const HANDSHAKE_TIMEOUT_MS: u64 = 10_000;
/// How long a connection may have no request in flight. The same as in Kubernetes.
const IDLE_TIMEOUT_MS: u64 = 90_000;
/// Timeout for reading HTTP/1.1 request headers. It includes the idle time before the request, so it must exceed the
/// idle timeout.
const HEADER_TIMEOUT_MS: u64 = IDLE_TIMEOUT_MS + 5_000;
/// Interval between HTTP/2 pings.
const PING_INTERVAL_MS: u64 = 30_000;
/// How long to wait for a ping's acknowledgement.
const PING_TIMEOUT_MS: u64 = 15_000;
/// Maximum size of HTTP/2 request headers.
const HEADER_LIMIT_BYTES: u32 = 64 * 1024;
/// Maximum number of HTTP/1.1 request headers.
const HEADERS_LIMIT: usize = 500;
/// Buffer size of an HTTP/1.1 connection. The request headers must fit into it.
const BUFFER_BYTES: usize = 128 * 1024;
/// Maximum concurrent streams per HTTP/2 connection. A client that watches every kind needs several hundred.
const STREAM_LIMIT: u32 = 1_000;
/// Send buffer size per HTTP/2 stream.
const STREAM_BUFFER_BYTES: usize = 256 * 1024;
/// Idle time before the first TCP keepalive probe, and the interval between probes.
const KEEPALIVE_S: u32 = 30;
/// Unacknowledged probes after which the kernel closes the connection.
const KEEPALIVE_COUNT: u32 = 3;
/// Delay after a failed `accept`.
const ACCEPT_RETRY_MS: u64 = 50;
/// How long shutdown waits for in-flight requests.
const DRAIN_TIMEOUT_MS: u64 = 3_000;

/// Caps `wanted` at the number of connections that fit into `file_limit` file descriptors. Returns at least 1.
pub fn max_connections(wanted: usize, file_limit: u64) -> usize {
    let available = usize::try_from(file_limit.saturating_sub(RESERVED_FILES)).unwrap_or(usize::MAX);
    wanted.min(available).max(1)
}

/// Waits for the connections to close, up to the drain timeout.
pub async fn drain(connections: &TaskTracker) {
    connections.close();
    if tokio::time::timeout(Duration::from_millis(DRAIN_TIMEOUT_MS), connections.wait()).await.is_err() {
        tracing::warn!(connections = connections.len(), "drain timed out; closing the remaining connections");
    }
}

/// Accepts connections forever. Acquires a permit for each and spawns `serve` with it.
pub async fn accept<F: Future<Output = ()> + Send + 'static>(
    socket: &TcpListener,
    connections: &TaskTracker,
    limit: &ConnectionLimit,
    serve: impl Fn(TcpStream, SocketAddr, Option<OwnedSemaphorePermit>) -> F,
) {
    loop {
        match socket.accept().await {
            Ok((stream, address)) => {
                let permit = limit.acquire().await;
                set_socket_options(&stream);
                connections.spawn(serve(stream, address, permit));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept a connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

/// Performs the TLS handshake. The error is a metric label: `failed`, `timeout`, or `displaced` if a newer connection
/// evicted this one.
pub async fn tls_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: SocketAddr,
    tls: Arc<ServerConfig>,
    activity: &Activity,
    limit: &ConnectionLimit,
) -> Result<TlsStream<S>, &'static str> {
    tls_handshake_with(stream, address, |_| tls, activity, limit).await
}

/// Like [`tls_handshake`], with a configuration that `choose` picks by the client's server name.
pub async fn tls_handshake_with<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: SocketAddr,
    choose: impl FnOnce(Option<&str>) -> Arc<ServerConfig>,
    activity: &Activity,
    limit: &ConnectionLimit,
) -> Result<TlsStream<S>, &'static str> {
    let handshake = tokio::time::timeout(Duration::from_millis(HANDSHAKE_TIMEOUT_MS), async {
        let started = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let tls = choose(started.client_hello().server_name());
        started.into_stream(tls).await
    });
    let result = tokio::select! {
        result = handshake => result,
        () = limit.evicted(activity) => return Err("displaced"),
    };
    match result {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => {
            tracing::debug!(%address, %error, "TLS handshake failed");
            Err("failed")
        }
        Err(_) => {
            tracing::debug!(%address, "TLS handshake timed out");
            Err("timeout")
        }
    }
}

/// Serves the requests of one connection until it closes, reaches the idle timeout or is evicted, or `stop` is
/// cancelled.
pub async fn serve_connection<S, F>(
    stream: S,
    address: SocketAddr,
    handle: impl Fn(Request<Incoming>) -> F + Send + 'static,
    activity: Arc<Activity>,
    limit: &ConnectionLimit,
    stop: &CancellationToken,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Future<Output = Response<Body>> + Send + 'static,
{
    let service = service_fn({
        let activity = activity.clone();
        move |request| {
            let filter = head_filter(&request);
            let response = handle(request);
            let guard = activity.begin();
            async move { Ok::<_, std::convert::Infallible>(with_guard(filter(response.await), guard)) }
        }
    });
    let builder = builder();
    let mut serving = std::pin::pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let mut closing = false;
    let result = loop {
        tokio::select! {
            result = serving.as_mut() => break result,
            () = stop.cancelled(), if !closing => {}
            () = activity.idle_for(Duration::from_millis(IDLE_TIMEOUT_MS)), if !closing => {}
            // No graceful shutdown here: it is slow for a client that has not sent a request yet.
            () = limit.evicted(&activity) => return tracing::debug!(%address, "evicted an idle connection"),
        }
        closing = true;
        serving.as_mut().graceful_shutdown();
    };
    if let Err(error) = result {
        tracing::debug!(%address, error = %*error, "connection closed with an error");
    }
}

/// Sets `TCP_NODELAY` so that small responses leave at once, and TCP keepalive to detect a vanished client on a quiet
/// connection. Errors are ignored because the socket works without either.
fn set_socket_options(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = setsockopt(stream, sockopt::KeepAlive, &true);
    let _ = setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_S);
    let _ = setsockopt(stream, sockopt::TcpKeepInterval, &KEEPALIVE_S);
    let _ = setsockopt(stream, sockopt::TcpKeepCount, &KEEPALIVE_COUNT);
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(Duration::from_millis(HEADER_TIMEOUT_MS))
        .max_headers(HEADERS_LIMIT)
        .max_buf_size(BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(Duration::from_millis(PING_INTERVAL_MS))
        .keep_alive_timeout(Duration::from_millis(PING_TIMEOUT_MS))
        .max_header_list_size(HEADER_LIMIT_BYTES)
        .max_concurrent_streams(STREAM_LIMIT)
        .max_send_buf_size(STREAM_BUFFER_BYTES);
    builder
}
