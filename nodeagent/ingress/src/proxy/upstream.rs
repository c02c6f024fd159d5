//! Sends a request to a pod. If the pod is unreachable, the request is retried on another.

use super::{CONNECT_TIMEOUT, Pool, Proxy};
use crate::backend_stream::is_unreachable;
use crate::backend_tls::BackendTls;
use crate::filters::{Exchange, Reply, Retry};
use crate::record::Record;
use crate::retryable_body::RetryableBody;
use crate::settings::BackendProtocol;
use crate::table::Route;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header, request, uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::client::legacy;
use kubus_http::{Body, BoxError};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Maximum attempts per request.
const ATTEMPTS: usize = 5;
/// Delay after all known backends have failed, to give new endpoints time to appear.
pub const RETRY_DELAY: Duration = Duration::from_millis(100);
/// A request does not return to unreachable backends if it could then wait longer than this in total.
const UNREACHABLE_WAIT_LIMIT: Duration = Duration::from_secs(5);
/// The largest body that is kept for another attempt if it arrives with the request's head.
const ARRIVED_BODY_LIMIT_BYTES: usize = 12 << 10;

/// An attempt failed.
pub struct Failure {
    /// Whether no connection could be opened, so that the backend has not seen the request.
    is_connect: bool,
    error: BoxError,
}

impl Failure {
    pub fn connect(error: impl Into<BoxError>) -> Self {
        Self { is_connect: true, error: error.into() }
    }

    pub fn other(error: impl Into<BoxError>) -> Self {
        Self { is_connect: false, error: error.into() }
    }
}

/// Where a request goes.
#[derive(Clone)]
pub struct Upstream<'a> {
    pub route: Arc<Route>,
    pub tls: Option<&'a BackendTls>,
    /// The pod to try first.
    pub pinned: Option<SocketAddr>,
    /// Whether the route's addresses are those of an outside host, which the table does not have.
    pub is_external: bool,
    pub attempts: usize,
}

impl Upstream<'_> {
    pub fn of(route: Arc<Route>) -> Self {
        Self { route, tls: None, pinned: None, is_external: false, attempts: ATTEMPTS }
    }
}

/// The rest of the body is not read, so an HTTP/1 client cannot reuse the connection. hyper drops the header for HTTP/2.
pub fn too_large() -> Reply {
    Reply::new(StatusCode::PAYLOAD_TOO_LARGE, "413 the request body is too large\n").with(header::CONNECTION, "close")
}

pub fn broken_off() -> Reply {
    Reply::new(StatusCode::BAD_REQUEST, "400 the request body broke off\n")
}

pub fn timed_out() -> Reply {
    Reply::new(StatusCode::GATEWAY_TIMEOUT, "504 the pod did not respond in time\n")
}

fn broken(error: &dyn std::error::Error) -> Reply {
    tracing::debug!(%error, cause = ?error.source(), "backend request failed");
    Reply::new(StatusCode::BAD_GATEWAY, "502 the connection to the pod failed\n")
}

impl Proxy {
    /// Tries backends in turn until one responds or the request cannot be retried. Also returns the one that responded.
    pub(super) async fn send_with_retries(
        &self,
        record: &mut Record,
        exchange: &Exchange<'_>,
        mut body: RetryableBody<Incoming>,
        upstream: Upstream<'_>,
    ) -> Result<(Response<Body>, SocketAddr), Reply> {
        let Upstream { mut route, tls, mut pinned, is_external, attempts } = upstream;
        body.buffer_if_arrived(ARRIVED_BODY_LIMIT_BYTES);
        let (mut tried, seed) = (Vec::new(), rand::random::<u32>() as usize);
        let mut failure = Reply::new(StatusCode::SERVICE_UNAVAILABLE, "503 no pod is ready\n");
        let started = Instant::now();
        let mut was_unreachable = false;
        let mut was_down = false;
        for attempt in 0..attempts {
            if attempt > 0 && !is_external {
                route = self.refreshed(exchange, &route).unwrap_or(route);
            }
            let chosen = if was_down {
                // Boxed, so that other requests do not carry its state.
                Box::pin(self.choose_reachable(&route.backends, &mut tried, seed)).await
            } else {
                pinned.take().or_else(|| self.choose_backend(&route.backends, &tried, seed))
            };
            let backend = match chosen {
                Some(backend) => backend,
                None if tried.is_empty() => break,
                None if was_unreachable
                    && started.elapsed() + RETRY_DELAY + CONNECT_TIMEOUT > UNREACHABLE_WAIT_LIMIT =>
                {
                    break;
                }
                None => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    tried.clear();
                    continue;
                }
            };
            if attempt > 0 {
                self.records().metrics.retries.inc();
            }
            tried.push(backend);
            record.set_backend(backend);
            let is_http2 = route.settings.speech == Some(BackendProtocol::Http2);
            let pool = exchange.connection.pool.as_ref().unwrap_or(&self.inner.pool);
            let response = self.send_to_backend(pool, &exchange.head, &body, backend, is_http2, tls);
            let result = tokio::select! {
                biased;
                result = response => result,
                () = body.backend_timeout(route.settings.answer_limit) => return Err(timed_out()),
            };
            let Failure { is_connect, error } = match result {
                Ok(response) => return Ok((response, backend)),
                Err(_) if body.is_too_large() => return Err(too_large()),
                Err(_) if body.has_broken_off() => return Err(broken_off()),
                Err(error) => error,
            };
            failure = broken(&*error);
            was_unreachable = is_unreachable(&*error);
            was_down = is_connect || was_unreachable;
            if was_down {
                self.avoid_backend(backend);
            }
            if !body.can_retry() || !(is_connect || is_repeatable(&exchange.head.method)) {
                break;
            }
        }
        Err(failure)
    }

    /// Repeats a request as an HTTPRoute's `retry` says. The last response is returned whatever its status.
    pub(super) async fn send_by_policy(
        &self,
        record: &mut Record,
        exchange: &Exchange<'_>,
        body: RetryableBody<Incoming>,
        upstream: Upstream<'_>,
        retry: &Retry,
    ) -> Result<(Response<Body>, SocketAddr), Reply> {
        let (mut upstream, mut left) = (Upstream { attempts: 1, ..upstream }, retry.attempts);
        loop {
            let sent = self.send_with_retries(record, exchange, body.clone(), upstream.clone());
            let timeout = retry.attempt_timeout.unwrap_or(Duration::MAX);
            let result = tokio::time::timeout(timeout, sent).await.unwrap_or_else(|_| Err(timed_out()));
            let is_final =
                result.as_ref().is_ok_and(|(response, _)| !retry.codes.contains(&response.status().as_u16()));
            if is_final || left == 0 || !body.can_retry() {
                return result;
            }
            drop(result);
            left -= 1;
            self.records().metrics.retries.inc();
            tokio::time::sleep(retry.backoff).await;
            upstream.route = self.refreshed(exchange, &upstream.route).unwrap_or(upstream.route);
        }
    }

    /// Makes one attempt. `pool` serves HTTP/1.1 without TLS.
    pub(super) async fn send_to_backend(
        &self,
        pool: &Arc<Pool>,
        head: &request::Parts,
        body: &RetryableBody<Incoming>,
        backend: SocketAddr,
        is_http2: bool,
        tls: Option<&BackendTls>,
    ) -> Result<Response<Body>, Failure> {
        let request = || backend_request(head, body.clone(), backend, is_http2);
        let mut response = match tls {
            Some(tls) => {
                let client = self.inner.tls.of(backend, tls, is_http2, Instant::now()).map_err(Failure::other)?;
                let sent = client.request(with_origin(request(), uri::Scheme::HTTPS, backend));
                boxed(sent.await)?
            }
            None if is_http2 => {
                let client = self.inner.http2.of(backend, Instant::now());
                let sent = client.request(with_origin(request(), uri::Scheme::HTTP, backend));
                boxed(sent.await)?
            }
            None => pool.send(backend, request, is_repeatable(&head.method) && body.is_repeatable()).await?,
        };
        if response.status() == StatusCode::SWITCHING_PROTOCOLS && !head.headers.contains_key(header::UPGRADE) {
            return Err(Failure::other("no upgrade was requested"));
        }
        // The client must not read the body by a length that does not apply.
        if response.headers().contains_key(header::TRANSFER_ENCODING) {
            response.headers_mut().remove(header::CONTENT_LENGTH);
        }
        Ok(response)
    }

    /// `route` with its current endpoints. The request must not move to another route, whose filters it has not passed.
    fn refreshed(&self, exchange: &Exchange<'_>, route: &Route) -> Option<Arc<Route>> {
        let table = self.table();
        table.find(&exchange.query(), exchange.uri.path(), exchange.path).ok()?.rule.destination(route).cloned()
    }
}

/// Whether a request may be retried after a backend may already have processed it.
/// <https://www.rfc-editor.org/rfc/rfc9110#name-idempotent-methods>
fn is_repeatable(method: &Method) -> bool {
    method.is_idempotent()
}

/// A request whose target is only the path, as HTTP/1.1 sends it.
fn backend_request(
    head: &request::Parts,
    body: RetryableBody<Incoming>,
    backend: SocketAddr,
    is_http2: bool,
) -> Request<RetryableBody<Incoming>> {
    let mut request = Request::new(body);
    *request.method_mut() = head.method.clone();
    *request.headers_mut() = head.headers.clone();
    *request.uri_mut() = head.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    if is_http2 {
        *request.version_mut() = Version::HTTP_2;
        return request;
    }
    if !request.headers().contains_key(header::HOST)
        && let Ok(host) = HeaderValue::try_from(backend.to_string())
    {
        request.headers_mut().insert(header::HOST, host);
    }
    if !http_body::Body::is_end_stream(request.body()) && !request.headers().contains_key(header::CONTENT_LENGTH) {
        // Set this explicitly, or hyper omits a GET body of unknown length.
        request.headers_mut().insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    request
}

/// Completes the URI, as hyper-util's client needs it. The per-pod client decides where to connect.
fn with_origin<B>(mut request: Request<B>, scheme: uri::Scheme, backend: SocketAddr) -> Request<B> {
    // In HTTP/2 the URI's authority is the requested host.
    let name = request.headers().get(header::HOST).filter(|_| request.version() == Version::HTTP_2);
    let name = name.and_then(|name| uri::Authority::try_from(name.as_bytes()).ok());
    let mut target = std::mem::take(request.uri_mut()).into_parts();
    target.scheme = Some(scheme);
    target.authority = name.or_else(|| backend.to_string().parse().ok());
    // All parts are valid, so building the URI cannot fail.
    *request.uri_mut() = Uri::from_parts(target).unwrap_or_default();
    request
}

/// Converts the result of hyper-util's client.
fn boxed(result: Result<Response<Incoming>, legacy::Error>) -> Result<Response<Body>, Failure> {
    match result {
        Ok(response) => Ok(response.map(|body| body.map_err(Into::into).boxed_unsync())),
        Err(error) if error.is_connect() => Err(Failure::connect(error)),
        Err(error) => Err(Failure::other(error)),
    }
}
