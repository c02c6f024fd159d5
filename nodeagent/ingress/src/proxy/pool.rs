//! The HTTP/1.1 connections to backends without TLS. hyper-util's pool, which serves the other backends, finds a
//! connection by a URI and needs a task to take it back; that costs too much for this, the usual kind of request.

use super::upstream::Failure;
use super::{HEADERS_LIMIT, POOL_IDLE_LIMIT, POOL_IDLE_TIMEOUT};
use crate::backend_stream::{PodConnector, is_unreachable};
use crate::retryable_body::RetryableBody;
use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use kubus_http::{Body, BoxError};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Instant;
use tower::ServiceExt;

/// How often expired connections are closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

type Sender = http1::SendRequest<RetryableBody<Incoming>>;

/// The idle backend connections of one runtime.
#[derive(Default)]
pub struct Pool(Mutex<State>);

#[derive(Default)]
struct State {
    /// Each backend's connections with their expiry, the most recently used one last.
    idle: BTreeMap<SocketAddr, Vec<(Sender, Instant)>>,
    has_sweeper: bool,
}

impl Pool {
    /// Sends the request that `request` builds. If a reused connection fails and `can_repeat`, sends it once more on a
    /// new one: the backend may have closed the idle connection just as it was reused, which is no failure of its own.
    pub(super) async fn send(
        self: &Arc<Self>,
        backend: SocketAddr,
        request: impl Fn() -> Request<RetryableBody<Incoming>>,
        can_repeat: bool,
    ) -> Result<Response<Body>, Failure> {
        while let Some(mut sender) = self.take(backend) {
            let failure = match sender.try_send_request(request()).await {
                Ok(response) => return Ok(self.reuse_after(response, backend, sender)),
                Err(failure) => failure,
            };
            let was_sent = failure.message().is_none();
            if !was_sent {
                continue;
            }
            let error = failure.into_error();
            if !can_repeat || error.is_parse() || is_unreachable(&error) {
                return Err(Failure::other(error));
            }
            break;
        }
        // Boxed, so that requests on a reused connection do not carry its state.
        let mut sender = Box::pin(connect(backend)).await.map_err(Failure::connect)?;
        let response = sender.send_request(request()).await.map_err(Failure::other)?;
        Ok(self.reuse_after(response, backend, sender))
    }

    fn reuse_after(
        self: &Arc<Self>,
        response: Response<Incoming>,
        backend: SocketAddr,
        sender: Sender,
    ) -> Response<Body> {
        response.map(|body| PooledBody { body, pool: self.clone(), backend, sender: Some(sender) }.boxed_unsync())
    }

    fn take(&self, backend: SocketAddr) -> Option<Sender> {
        let (sender, expiry) = self.lock().idle.get_mut(&backend)?.pop()?;
        (Instant::now() < expiry).then_some(sender)
    }

    fn put(self: &Arc<Self>, backend: SocketAddr, sender: Sender) {
        let mut state = self.lock();
        let idle = state.idle.entry(backend).or_default();
        if idle.len() < POOL_IDLE_LIMIT {
            idle.push((sender, Instant::now() + POOL_IDLE_TIMEOUT));
        }
        let needs_sweeper = !std::mem::replace(&mut state.has_sweeper, true);
        drop(state);
        if needs_sweeper {
            tokio::spawn(self.clone().sweep());
        }
    }

    /// Ends with the last connection, so that an idle proxy does not wake.
    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let now = Instant::now();
            let mut state = self.lock();
            state.idle.retain(|_, idle| {
                idle.retain(|(_, expiry)| now < *expiry);
                !idle.is_empty()
            });
            if state.idle.is_empty() {
                state.has_sweeper = false;
                return;
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn connect(backend: SocketAddr) -> Result<Sender, BoxError> {
    let socket = PodConnector::new(backend).oneshot(Uri::default()).await?;
    let (sender, connection) = http1::Builder::new().max_headers(HEADERS_LIMIT).handshake(socket).await?;
    // Its errors reach the request or the response's body.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// A response's body, which returns its connection to the pool when it is dropped.
struct PooledBody {
    body: Incoming,
    pool: Arc<Pool>,
    backend: SocketAddr,
    sender: Option<Sender>,
}

impl http_body::Body for PooledBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        Pin::new(&mut self.body).poll_frame(context).map_err(Into::into)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for PooledBody {
    fn drop(&mut self) {
        // It is ready only once the whole request has been written and the whole response read.
        if let Some(sender) = self.sender.take().filter(Sender::is_ready) {
            self.pool.put(self.backend, sender);
        }
    }
}
