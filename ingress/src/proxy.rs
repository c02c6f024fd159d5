//! Forwards a request to a pod and returns its response. If the pod is unreachable, the request is retried on another.

use crate::balancer::Balancer;
use crate::headers::{self, Origin};
use crate::http2::Clients;
use crate::record::{Record, Recorder};
use crate::retryable_body::RetryableBody;
use crate::settings::{BackendProtocol, TlsRedirect};
use crate::table::{Route, Table, host_name};
use arc_swap::ArcSwap;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version, header, request, uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::{Builder, Client, Error};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use kubus_http::{Body, full};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

#[doc(hidden)]
pub use crate::compat::proxy::*;

/// Maximum attempts per request.
const ATTEMPTS: usize = 5;
/// Delay after all known backends have failed, to give new endpoints time to appear.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Timeout for connecting to a backend.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an idle backend connection is pooled. Many servers close theirs after 5 s. Closing earlier avoids sending a
/// request on a connection that the server is closing.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum idle connections per backend.
const POOL_IDLE_LIMIT: usize = 64;
/// How long a client may pause while sending a request body.
const CLIENT_BODY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval of HTTP/2 pings and TCP keepalive on backend connections.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// The client side of a connection.
pub struct Peer {
    /// The client's address.
    pub address: IpAddr,
    /// The listener's port.
    pub port: u16,
    /// Whether the connection uses TLS.
    pub is_tls: bool,
    /// The permit from the connection limit. An upgraded connection keeps it.
    pub place: Option<OwnedSemaphorePermit>,
}

/// The reverse proxy. Cheap to clone.
#[derive(Clone)]
pub struct Proxy {
    inner: Arc<Inner>,
}

struct Inner {
    table: Arc<ArcSwap<Table>>,
    http1: Client<HttpConnector, RetryableBody<Incoming>>,
    http2: Clients,
    balancer: Mutex<Balancer>,
    records: Recorder,
    /// The port in HTTPS redirects.
    tls_port: u16,
    stop: CancellationToken,
}

/// Why no backend responded.
enum Failure {
    /// The Service has no usable endpoints.
    NoEndpoints,
    /// Connecting failed or the connection broke.
    Broken(Error),
    /// The backend exceeded the read timeout.
    Timeout,
}

impl Proxy {
    /// Creates a proxy that routes by the current contents of `table`.
    pub fn new(table: Arc<ArcSwap<Table>>, records: Recorder, tls_port: u16, stop: CancellationToken) -> Self {
        let (http1, http2) = (client_builder().build(connector()), Clients::default());
        Self { inner: Arc::new(Inner { table, http1, http2, balancer: Mutex::default(), records, tls_port, stop }) }
    }

    /// The metrics and the access log.
    pub fn records(&self) -> &Recorder {
        &self.inner.records
    }

    /// Cancelled when the process stops.
    pub fn stopping(&self) -> &CancellationToken {
        &self.inner.stop
    }

    /// Handles a request. Failures become error pages.
    pub async fn handle(&self, peer: Arc<Peer>, request: Request<Incoming>) -> Response<Body> {
        let mut record = self.inner.records.begin(peer.address, &request);
        let host_header = match request.uri().authority() {
            Some(authority) => authority.as_str().to_owned(),
            None => {
                request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default().to_owned()
            }
        };
        let (host, path) = (host_name(&host_header), request.uri().path().to_owned());
        let table = self.inner.table.load_full();
        let Some(route) = table.route(&host, &path).cloned() else {
            return local_response(record, StatusCode::NOT_FOUND, "default backend - 404\n");
        };
        if route.is_blocked() {
            record.set_route(&route, request.headers());
            return local_response(
                record,
                StatusCode::SERVICE_UNAVAILABLE,
                "this route is disabled; see the events of its Ingress\n",
            );
        }
        let is_for_tls = match route.settings.to_tls {
            TlsRedirect::Never => false,
            TlsRedirect::WithCertificate => table.certificate(&host).is_some(),
            TlsRedirect::Always => true,
        };
        if is_for_tls && !peer.is_tls {
            record.set_route(&route, request.headers());
            return self.to_tls(record, &host, request.uri());
        }
        drop(table);
        self.forward(peer, record, request, &host_header, &host, route).await
    }

    /// Redirects to HTTPS. Status 308 preserves the method and body.
    fn to_tls(&self, record: Record, host: &str, uri: &Uri) -> Response<Body> {
        let port =
            Some(self.inner.tls_port).filter(|port| *port != 443).map_or_else(String::new, |port| format!(":{port}"));
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let mut response = local_response(record, StatusCode::PERMANENT_REDIRECT, "");
        if let Ok(location) = HeaderValue::from_str(&format!("https://{host}{port}{path}")) {
            response.headers_mut().insert(header::LOCATION, location);
        }
        response
    }

    async fn forward(
        &self,
        peer: Arc<Peer>,
        mut record: Record,
        mut request: Request<Incoming>,
        host_header: &str,
        host: &str,
        route: Arc<Route>,
    ) -> Response<Body> {
        let client = hyper::upgrade::on(&mut request);
        let (mut head, body) = request.into_parts();
        let protocol = headers::strip(&mut head.headers);
        let origin = Origin { address: peer.address, port: peer.port, is_tls: peer.is_tls, host: host_header };
        headers::forward(&mut head.headers, &origin);
        if let Some(protocol) = protocol {
            headers::upgrade(&mut head.headers, protocol);
        }
        record.set_route(&route, &head.headers);
        // HTTP/2 streams may be quiet for a long time, and pings detect a dead client.
        let client_timeout = (head.version != Version::HTTP_2).then_some(CLIENT_BODY_TIMEOUT);
        match self.send_with_retries(&mut record, &head, RetryableBody::new(body, client_timeout), host, route).await {
            Ok(response) => proxy_response(peer, record, client, response, self.stopping()),
            Err(Failure::NoEndpoints) => {
                local_response(record, StatusCode::SERVICE_UNAVAILABLE, "503 no pod is ready\n")
            }
            Err(Failure::Timeout) => {
                local_response(record, StatusCode::GATEWAY_TIMEOUT, "504 the pod did not respond in time\n")
            }
            Err(Failure::Broken(error)) => {
                tracing::debug!(%error, cause = ?std::error::Error::source(&error), "backend request failed");
                local_response(record, StatusCode::BAD_GATEWAY, "502 the connection to the pod failed\n")
            }
        }
    }

    /// Tries backends in turn until one responds or the request cannot be retried.
    async fn send_with_retries(
        &self,
        record: &mut Record,
        head: &request::Parts,
        body: RetryableBody<Incoming>,
        host: &str,
        mut route: Arc<Route>,
    ) -> Result<Response<Incoming>, Failure> {
        let (mut tried, seed) = (Vec::new(), rand::random::<u32>() as usize);
        let mut failure = Failure::NoEndpoints;
        for attempt in 0..ATTEMPTS {
            if attempt > 0 {
                self.records().metrics.retries.inc();
                // The endpoints may have changed.
                route = self.inner.table.load().route(host, head.uri.path()).cloned().unwrap_or(route);
            }
            let choose = |tried: &[SocketAddr]| {
                self.balancer(|balancer| balancer.choose(&route.backends, tried, seed, Instant::now()))
            };
            let backend = match choose(&tried) {
                Some(backend) => backend,
                None if tried.is_empty() => return Err(failure),
                None => {
                    tokio::time::sleep(RETRY_DELAY).await;
                    tried.clear();
                    continue;
                }
            };
            tried.push(backend);
            record.set_backend(backend);
            let speech = route.settings.speech.unwrap_or_default();
            let request = backend_request(head, body.clone(), backend, speech);
            let response = if speech == BackendProtocol::Http2 {
                self.inner.http2.of(backend, Instant::now()).request(request)
            } else {
                self.inner.http1.request(request)
            };
            let result = tokio::select! {
                biased;
                result = response => result,
                () = body.backend_timeout(route.settings.answer_limit) => return Err(Failure::Timeout),
            };
            let error = match result {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            let (is_connect_error, is_repeatable) = (error.is_connect(), is_repeatable(&head.method));
            failure = Failure::Broken(error);
            if is_connect_error {
                self.balancer(|balancer| balancer.mark_failed(backend, Instant::now()));
            }
            if !body.can_retry() || !(is_connect_error || is_repeatable) {
                break;
            }
        }
        Err(failure)
    }

    fn balancer<T>(&self, action: impl FnOnce(&mut Balancer) -> T) -> T {
        action(&mut self.inner.balancer.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Creates the TCP connector for backends.
pub fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEPALIVE_INTERVAL));
    connector
}

/// The settings shared by the HTTP/1.1 and HTTP/2 backend clients.
pub fn client_builder() -> Builder {
    let mut builder = Client::builder(TokioExecutor::new());
    builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new()).pool_idle_timeout(POOL_IDLE_TIMEOUT);
    builder.pool_max_idle_per_host(POOL_IDLE_LIMIT);
    builder
}

/// Whether a request may be retried after a backend may already have processed it.
/// <https://www.rfc-editor.org/rfc/rfc9110#name-idempotent-methods>
fn is_repeatable(method: &Method) -> bool {
    method.is_idempotent()
}

fn backend_request(
    head: &request::Parts,
    body: RetryableBody<Incoming>,
    backend: SocketAddr,
    speech: BackendProtocol,
) -> Request<RetryableBody<Incoming>> {
    let path = head.uri.path_and_query().cloned().unwrap_or_else(|| uri::PathAndQuery::from_static("/"));
    let mut request = Request::new(body);
    *request.method_mut() = head.method.clone();
    *request.headers_mut() = head.headers.clone();
    // In HTTP/2 the URI's authority is the requested host. The per-pod client decides where to connect.
    let name = head.headers.get(header::HOST).filter(|_| speech == BackendProtocol::Http2);
    let name = name.and_then(|name| uri::Authority::try_from(name.as_bytes()).ok());
    let authority = name.map_or_else(|| backend.to_string(), |name| name.to_string());
    let target = Uri::builder().scheme("http").authority(authority).path_and_query(path).build();
    // All parts are valid, so building the URI cannot fail.
    *request.uri_mut() = target.unwrap_or_default();
    if speech == BackendProtocol::Http2 {
        *request.version_mut() = Version::HTTP_2;
    } else if !http_body::Body::is_end_stream(request.body()) && !request.headers().contains_key(header::CONTENT_LENGTH)
    {
        // Set this explicitly, or hyper omits a GET body of unknown length.
        request.headers_mut().insert(header::TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    request
}

/// Converts the backend's response for the client. After a 101 response, tunnels the upgraded connection.
fn proxy_response(
    peer: Arc<Peer>,
    mut record: Record,
    client: OnUpgrade,
    mut response: Response<Incoming>,
    stop: &CancellationToken,
) -> Response<Body> {
    record.set_status(response.status().as_u16());
    let pod = (response.status() == StatusCode::SWITCHING_PROTOCOLS).then(|| hyper::upgrade::on(&mut response));
    let (mut head, body) = response.into_parts();
    let protocol = headers::strip(&mut head.headers);
    // Let hyper use the client's HTTP version.
    head.version = Version::default();
    let Some(pod) = pod else {
        let body = body.map_err(Into::into).map_frame(move |frame| {
            record.add_bytes_sent(frame.data_ref().map_or(0, |data| data.len() as u64));
            frame
        });
        return Response::from_parts(head, body.boxed_unsync());
    };
    if let Some(protocol) = protocol {
        headers::upgrade(&mut head.headers, protocol);
    }
    let stop = stop.clone();
    tokio::spawn(async move {
        let _permit = peer;
        tokio::select! {
            () = tunnel(client, pod, &mut record) => {}
            () = stop.cancelled() => {}
        }
    });
    Response::from_parts(head, full(""))
}

/// Copies data in both directions until both sides close.
async fn tunnel(client: OnUpgrade, pod: OnUpgrade, record: &mut Record) {
    let (client, pod) = match tokio::try_join!(client, pod) {
        Ok(both) => both,
        Err(error) => return tracing::debug!(%error, "connection upgrade failed"),
    };
    match tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(pod)).await {
        Ok((_, bytes)) => record.add_bytes_sent(bytes),
        Err(error) => tracing::debug!(%error, "upgraded connection failed"),
    }
}

/// Builds a response that the proxy generates itself.
fn local_response(mut record: Record, code: StatusCode, text: &'static str) -> Response<Body> {
    record.set_status(code.as_u16());
    record.add_bytes_sent(text.len() as u64);
    let mut response = Response::new(full(text));
    *response.status_mut() = code;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}
