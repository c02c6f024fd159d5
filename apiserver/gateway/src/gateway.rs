//! The request handler: routes an HTTP request and forwards it to an API server.

use crate::credentials::{self, Peer};
use crate::dashboard::{self, Isolation, Sessions};
use crate::list_cache::ListCache;
use crate::metrics::{self, Metrics};
use crate::presentation;
use crate::response::{self, Encoding, Format};
use crate::route::{self, Route};
use crate::tls::serving::ServingCertificate;
use crate::unsent::Unsent;
use crate::{body, health, preflight, upgrade, watch};
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response, header};
use hyper::body::Incoming;
use kubus_client::metrics::Subject;
use kubus_client::{Bus, BusError, request_in_parts, request_within};
use kubus_http::Body;
use kubus_proto::list_cache::CachedList;
use kubus_proto::request::Method;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, ApiRequest, Reason};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Maximum in-flight requests, excluding watches and streams. Further requests get 429.
const IN_FLIGHT_LIMIT: usize = 2_048;
/// The largest response for a client that accepts only protobuf, which cannot be streamed.
const UNSTREAMED_BYTES: usize = 32 << 20;
/// Maximum in-flight requests of such clients. Further ones wait.
const UNSTREAMED_LIMIT: usize = 8;
/// `Retry-After` for transient errors: overload, no NATS connection, no leader.
const RETRY_AFTER_SECONDS: u32 = 1;
/// Maximum length of a client-supplied `Audit-ID`. A longer one is replaced.
const AUDIT_ID_BYTES: usize = 64;
/// The header that correlates a request with its audit log entries.
pub const AUDIT_ID: header::HeaderName = header::HeaderName::from_static("audit-id");

/// The state shared by all requests. Cheap to clone.
#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
}

struct Inner {
    bus: OnceLock<Bus>,
    certificate: OnceLock<Arc<ServingCertificate>>,
    sessions: OnceLock<Sessions>,
    lists: ListCache,
    unsent: Unsent,
    last_probe: health::LastProbe,
    metrics: Metrics,
    in_flight: Semaphore,
    unstreamed: Semaphore,
    stop: CancellationToken,
}

impl Gateway {
    /// Creates a gateway that is not yet connected to NATS. Cancelling `stop` shuts it down.
    pub fn new(stop: CancellationToken) -> Self {
        Self {
            inner: Arc::new(Inner {
                bus: OnceLock::new(),
                certificate: OnceLock::new(),
                sessions: OnceLock::new(),
                lists: ListCache::default(),
                unsent: Unsent::default(),
                last_probe: health::LastProbe::default(),
                metrics: Metrics::new(),
                in_flight: Semaphore::new(IN_FLIGHT_LIMIT),
                unstreamed: Semaphore::new(UNSTREAMED_LIMIT),
                stop,
            }),
        }
    }

    /// Sets the serving certificate that the health checks examine.
    pub fn with_certificate(self, certificate: Arc<ServingCertificate>) -> Self {
        let _ = self.inner.certificate.set(certificate);
        self
    }

    /// Lets browsers sign in to the dashboard.
    pub fn with_sessions(self, sessions: Sessions) -> Self {
        let _ = self.inner.sessions.set(sessions);
        self
    }

    pub(crate) fn sessions(&self) -> Option<&Sessions> {
        self.inner.sessions.get()
    }

    pub(crate) fn last_probe(&self) -> &health::LastProbe {
        &self.inner.last_probe
    }

    /// Whether the serving certificate is within its validity period.
    pub fn certificate_is_valid(&self) -> bool {
        self.inner.certificate.get().is_none_or(|certificate| certificate.is_valid())
    }

    /// The gateway's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// Sets the NATS connection that requests are forwarded over.
    pub fn connected(&self, bus: Bus) {
        tracing::info!(identity = bus.identity(), servers = bus.servers(), "connected to NATS");
        // The first connection lasts as long as the process, so a second one is ignored.
        let _ = self.inner.bus.set(bus);
    }

    /// Cancelled on shutdown, which ends watches and streams.
    pub fn stopping(&self) -> &CancellationToken {
        &self.inner.stop
    }

    /// Returns the NATS connection, or 503 before it is established.
    pub fn bus(&self) -> Result<&Bus, ApiError> {
        self.inner.bus.get().ok_or_else(|| ApiError {
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::ServiceUnavailable, "the gateway is not connected to NATS yet")
        })
    }

    /// Handles a request. Errors become `Status` responses.
    // The crate that awaits an `async fn` compiles it. Without the box, the CLI would compile the whole gateway again.
    #[inline(never)]
    pub fn handle<'a>(&'a self, peer: &'a Peer, request: Request<Incoming>) -> BoxFuture<'a, Response<Body>> {
        Box::pin(self.handle_unboxed(peer, request))
    }

    /// [`Self::handle`] for this crate's listener, which need not pay for the box.
    // The rarer handlers are boxed, or every request would allocate and copy their state.
    pub(crate) async fn handle_unboxed(&self, peer: &Peer, mut request: Request<Incoming>) -> Response<Body> {
        credentials::move_websocket_token(request.headers_mut());
        let audit_id = audit_id(request.headers());
        // The handlers read it from the headers when they forward the request.
        request.headers_mut().insert(AUDIT_ID, audit_id.clone());
        let caller = dashboard::authenticate(self, peer, &mut request).await;
        let mut response = if dashboard::owns(request.uri().path()) {
            Box::pin(dashboard::handle(self, caller, request)).await
        } else {
            let isolation = self.sessions().map(|_| Isolation::of(caller.as_ref().ok(), request.headers()));
            let is_indented = presentation::wants_indentation(&request)
                && matches!(route::route(request.method(), request.uri()), Ok(Route::Request) | Err(_));
            if is_indented {
                request.headers_mut().remove(header::ACCEPT_ENCODING);
            }
            let result = self.dispatch(peer, caller, request).await;
            let mut response = result.unwrap_or_else(|error| response::from_error(&error));
            if is_indented {
                response = presentation::indent(response);
            }
            if let Some(isolation) = isolation {
                isolation.apply(response.headers_mut());
            }
            response
        };
        response.headers_mut().insert(AUDIT_ID, audit_id);
        response
    }

    async fn dispatch(
        &self,
        peer: &Peer,
        caller: Result<OnBehalf, ApiError>,
        mut request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let method = route::method_at(request.method(), request.uri().path())?;
        let route = route::route(request.method(), request.uri())?;
        let path = request.uri().path();
        if let (Route::Request, Method::Get) = (&route, method)
            && let Some(health) = health::handle(self, path, request.uri().query().unwrap_or_default()).await
        {
            return Ok(health);
        }
        let requests = &self.metrics().requests;
        match route {
            Route::Upgrade => {
                let subject = Subject::of(method, path, false, true);
                peer.paced.disable();
                let guard = requests.begin_long(&subject);
                let result = match caller {
                    Ok(on_behalf) => Box::pin(upgrade::handle(self, on_behalf, request)).await,
                    Err(error) => Err(error),
                };
                requests.end(&subject, None, code(&result));
                result.map(|result| kubus_http::with_guard(result, guard))
            }
            Route::Watch { path, query } => {
                let subject = Subject::of(method, &path, true, false);
                let guard = requests.begin_long(&subject);
                let result = match caller {
                    Ok(on_behalf) => Box::pin(watch::handle(self, on_behalf, &mut request, &path, &query)).await,
                    Err(error) => Err(error),
                };
                requests.end(&subject, None, code(&result));
                result.map(|result| kubus_http::with_guard(result, guard).map(|body| self.inner.unsent.track(body)))
            }
            Route::Request => {
                let subject = Subject::of(method, path, false, false);
                let in_flight = requests.begin(method);
                let result = self.forward(caller, request).await;
                requests.end(&subject, Some(in_flight), code(&result));
                result.map(|result| result.map(|body| self.inner.unsent.track(body)))
            }
        }
    }

    /// Forwards a request that is neither a watch nor a stream.
    async fn forward(
        &self,
        caller: Result<OnBehalf, ApiError>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, ApiError> {
        let mut api = api_request(caller?, &request)?;
        let encoding = Encoding::negotiate(&api.accept, &api.path)?;
        // A protobuf body starts with its length, so a list that arrives in parts is streamed in another format.
        let streamed = Format::negotiate(&api.accept, &api.path);
        let (parts, content) = request.into_parts();
        let content = body::read(content).await?;
        // Acquired after the body has arrived, so that slow uploads do not use up the limit.
        let _permit = self.inner.in_flight.try_acquire().map_err(|_| busy())?;
        if !content.bytes.is_empty() && api.method != Method::Get {
            let bytes = content.bytes.clone();
            if let Some(response) = preflight::early_response(self.bus()?, &api, &bytes).await? {
                return Box::pin(response::convert(response, encoding, &parts.headers, false)).await;
            }
            let cost = if preflight::may_expand(&api.content_type, &bytes) { usize::MAX } else { bytes.len() };
            api = response::run_encoder(cost, move || {
                (api.body, api.duplicate_fields) =
                    body::decode(api.method, &api.path, &api.content_type, bytes.clone())?;
                body::check_applied(&api, &bytes)?;
                Ok(api)
            })
            .await?;
        }
        if api.method == Method::Get && is_metrics(&api.path) {
            return Box::pin(metrics::handle(self, api)).await;
        }
        let use_etag = api.method == Method::Get && is_document(&api.path);
        if use_etag && parts.headers.contains_key(header::IF_NONE_MATCH) {
            let known = kubus_proto::path::encode(&header_text(&parts.headers, header::IF_NONE_MATCH));
            api.query = format!("{}={known}&{}", kubus_client::etag::IF_NONE_MATCH, api.query);
        }
        let Ok(form) = streamed else {
            let _permit = self.inner.unstreamed.acquire().await.map_err(|_| busy())?;
            let response = Box::pin(request_within(self.bus()?, api, UNSTREAMED_BYTES)).await.map_err(bus_error)?;
            return Box::pin(response::convert(response, encoding, &parts.headers, false)).await;
        };
        let is_cached = encoding == Encoding::Plain(Format::Json) && !use_etag;
        let lookup = is_cached.then(|| self.inner.lists.look_up(&mut api)).flatten();
        let (mut response, rest) = request_in_parts(self.bus()?, api).await.map_err(bus_error)?;
        if let Some(rest) = rest {
            return Ok(crate::parts::respond(response, rest, form, &parts.headers));
        }
        if let Some(lookup) = lookup {
            response = self.inner.lists.complete(lookup, response).await?;
        }
        response::convert(response, encoding, &parts.headers, use_etag).await
    }
}

/// Whether `path` is a discovery or OpenAPI document, which clients cache.
fn is_document(path: &str) -> bool {
    path.starts_with("/openapi/") || matches!(path.trim_end_matches('/'), "/api" | "/apis")
}

fn is_metrics(path: &str) -> bool {
    path.strip_prefix(metrics::PATH).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn code(result: &Result<Response<Body>, ApiError>) -> u16 {
    match result {
        Ok(result) => result.status().as_u16(),
        Err(error) => error.reason.code(),
    }
}

/// The 429 error for exceeding [`IN_FLIGHT_LIMIT`].
fn busy() -> ApiError {
    ApiError {
        retry_after_seconds: Some(RETRY_AFTER_SECONDS),
        ..ApiError::new(Reason::TooManyRequests, "too many requests in flight, please try again later")
    }
}

/// Converts an HTTP request to an [`ApiRequest`] without a body.
pub fn api_request<B>(on_behalf: OnBehalf, request: &Request<B>) -> Result<ApiRequest, ApiError> {
    let mut api = ApiRequest::new(route::method_at(request.method(), request.uri().path())?, request.uri().path());
    api.query = request.uri().query().unwrap_or_default().to_owned();
    api.content_type = header_text(request.headers(), header::CONTENT_TYPE);
    // Only this gateway may say what it has cached.
    if CachedList::from_content_type(&api.content_type).is_some() {
        api.content_type.clear();
    }
    api.accept = header_text(request.headers(), header::ACCEPT);
    api.user_agent = header_text(request.headers(), header::USER_AGENT);
    api.trace_id = rand::random();
    api.audit_id = header_text(request.headers(), AUDIT_ID);
    api.on_behalf = Some(on_behalf);
    Ok(api)
}

/// Maps a NATS client error to an API error.
pub fn bus_error(error: BusError) -> ApiError {
    let retry = |reason: Reason, message: String| ApiError {
        retry_after_seconds: Some(RETRY_AFTER_SECONDS),
        ..ApiError::new(reason, message)
    };
    match error {
        BusError::Api(error) => error,
        BusError::Unreachable { .. } | BusError::Refused { .. } | BusError::Https(_) | BusError::Delegate(_) => {
            retry(Reason::ServiceUnavailable, error.to_string())
        }
        BusError::NoLeader { .. } => retry(Reason::Timeout, error.to_string()),
        BusError::Codec(_) => ApiError::new(Reason::InternalError, format!("Internal error occurred: {error}")),
    }
}

/// Returns a header's value, or an empty string if it is missing or not ASCII.
pub fn header_text(headers: &HeaderMap, name: header::HeaderName) -> String {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

fn audit_id(headers: &HeaderMap) -> header::HeaderValue {
    let own = headers.get(AUDIT_ID).filter(|id| !id.is_empty() && id.len() <= AUDIT_ID_BYTES).cloned();
    own.or_else(|| kubus_proto::rng::uuid().hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).parse().ok())
        .unwrap_or_else(|| header::HeaderValue::from_static("none"))
}
