//! Accepts and serves connections. Every phase has a timeout or a size limit, so a slow or idle client costs little.

use crate::{Activity, Body, ConnectionLimit, with_guard};
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use nix::sys::socket::{setsockopt, sockopt};
use rustls::ServerConfig;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Most connections at a time; another one takes the place of one that has nothing to do.
pub const DEFAULT_CONNECTION_LIMIT: usize = 8_192;
/// Files that are open beside connections: the bus, certificates, logs.
const RESERVED_FILES: u64 = 64;
/// How long a handshake may take, in milliseconds.
const HANDSHAKE_TIMEOUT_MS: u64 = 10_000;
/// How long a connection may stand with no request in work, in milliseconds, as in Kubernetes.
const IDLE_TIMEOUT_MS: u64 = 90_000;
/// How long the head of an HTTP/1.1 request may take, in milliseconds. The time before it counts too, so it is longer
/// than a connection may idle.
const HEADER_TIMEOUT_MS: u64 = IDLE_TIMEOUT_MS + 5_000;
/// How often an HTTP/2 connection is asked whether anyone is there, in milliseconds.
const PING_INTERVAL_MS: u64 = 30_000;
/// How long the answer to that may take, in milliseconds.
const PING_TIMEOUT_MS: u64 = 15_000;
/// Largest head of a request in bytes.
const HEADER_LIMIT_BYTES: u32 = 64 * 1024;
/// Buffer of an HTTP/1.1 connection in bytes; a head must fit into it.
const BUFFER_BYTES: usize = 128 * 1024;
/// Most requests of one HTTP/2 connection in work at a time: a client with a watch on every kind needs some hundreds.
const STREAM_LIMIT: u32 = 1_000;
/// Bytes that one HTTP/2 stream may have waiting for its reader.
const STREAM_BUFFER_BYTES: usize = 256 * 1024;
/// Silence after which a client's host is asked whether it is there, and time between questions, in seconds.
const KEEPALIVE_S: u32 = 30;
/// Questions without an answer after which it counts as gone.
const KEEPALIVE_COUNT: u32 = 3;
/// How long to wait before a socket that failed is tried again, in milliseconds.
const ACCEPT_RETRY_MS: u64 = 50;
/// How long requests in work may take to end when the gateway stops, in milliseconds.
const DRAIN_TIMEOUT_MS: u64 = 3_000;

/// Caps `wanted` at the number of connections that fit into `file_limit` file descriptors. Returns at least 1.
pub fn max_connections(wanted: usize, file_limit: u64) -> usize {
    let available = usize::try_from(file_limit.saturating_sub(RESERVED_FILES)).unwrap_or(usize::MAX);
    wanted.min(available).max(1)
}

/// Waits until the requests in work have ended, as long as that may take.
pub async fn drain(connections: &TaskTracker) {
    connections.close();
    if tokio::time::timeout(Duration::from_millis(DRAIN_TIMEOUT_MS), connections.wait()).await.is_err() {
        tracing::warn!(connections = connections.len(), "stopping with connections in work");
    }
}

/// Takes connections for ever, each with a place of its own, and lets `serve` have them.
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
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(ACCEPT_RETRY_MS)).await;
            }
        }
    }
}

/// Begins TLS, or says why not: `failed`, `timeout`, or `displaced` by a newer connection.
pub async fn tls_handshake<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
    address: SocketAddr,
    tls: Arc<ServerConfig>,
    activity: &Activity,
    limit: &ConnectionLimit,
) -> Result<TlsStream<S>, &'static str> {
    let acceptor = TlsAcceptor::from(tls);
    let handshake = tokio::time::timeout(Duration::from_millis(HANDSHAKE_TIMEOUT_MS), acceptor.accept(stream));
    let result = tokio::select! {
        result = handshake => result,
        () = limit.evicted(activity) => return Err("displaced"),
    };
    match result {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) => {
            tracing::debug!(%address, %error, "a handshake failed");
            Err("failed")
        }
        Err(_) => {
            tracing::debug!(%address, "a handshake took too long");
            Err("timeout")
        }
    }
}

/// Answers the requests of one connection until it has had nothing to do for long, has to give way to another one, or `stop`.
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
            let (response, guard) = (handle(request), activity.begin());
            async move { Ok::<_, std::convert::Infallible>(with_guard(response.await, guard)) }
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
            // One that has not even said what it wants would take its time to end in order.
            () = limit.evicted(&activity) => return tracing::debug!(%address, "an idle connection gave way"),
        }
        closing = true;
        serving.as_mut().graceful_shutdown();
    };
    if let Err(error) = result {
        tracing::debug!(%address, error = %*error, "a connection ended");
    }
}

/// Sends small answers at once, and notices a client that has vanished without a word though nothing is sent to it. A
/// socket that refuses this works all the same.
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
