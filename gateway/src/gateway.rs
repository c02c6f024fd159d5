//! One request from its head to its answer's head. Holds nothing but the connection to the bus.

use crate::credentials::{self, Peer};
use crate::metrics::{self, Metrics};
use crate::response;
use crate::route::{self, Route};
use crate::tls::serving::ServingCertificate;
use crate::{body, health, upgrade, watch};
use http::{HeaderMap, Request, Response, header};
use hyper::body::Incoming;
use kubus_client::metrics::Subject;
use kubus_client::{Bus, BusError};
use kubus_http::Body;
use kubus_proto::request::Method;
use kubus_proto::user::OnBehalf;
use kubus_proto::{ApiError, ApiRequest, Reason};
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

#[doc(hidden)]
pub use crate::compat::gateway::*;

/// Most requests in work at a time that are no watches or streams; what comes beyond them is told to come again.
const IN_FLIGHT_LIMIT: usize = 2_048;
/// When a client should try again while the bus is not there yet, in seconds.
const RETRY_AFTER_SECONDS: u32 = 1;
/// Longest `Audit-ID` of a client's own that is taken over, in bytes.
const AUDIT_ID_BYTES: usize = 64;
/// Name of the header that joins a request with the lines of the audit log.
pub const AUDIT_ID: header::HeaderName = header::HeaderName::from_static("audit-id");

/// Everything a request needs. Clones share it.
#[derive(Clone)]
pub struct Gateway {
    inner: Arc<Inner>,
}

struct Inner {
    bus: OnceLock<Bus>,
    certificate: OnceLock<Arc<ServingCertificate>>,
    metrics: Metrics,
    in_flight: Semaphore,
    stop: CancellationToken,
}

impl Gateway {
    /// A gateway that is not connected yet and ends with `stop`.
    pub fn new(stop: CancellationToken) -> Self {
        Self {
            inner: Arc::new(Inner {
                bus: OnceLock::new(),
                certificate: OnceLock::new(),
                metrics: Metrics::new(),
                in_flight: Semaphore::new(IN_FLIGHT_LIMIT),
                stop,
            }),
        }
    }

    /// The same with the certificate that is shown, for its health.
    pub fn with_certificate(self, certificate: Arc<ServingCertificate>) -> Self {
        let _ = self.inner.certificate.set(certificate);
        self
    }

    /// Whether the certificate that is shown is good at this moment.
    pub fn certificate_is_valid(&self) -> bool {
        self.inner.certificate.get().is_none_or(|certificate| certificate.is_valid())
    }

    /// What is counted.
    pub fn metrics(&self) -> &Metrics {
        &self.inner.metrics
    }

    /// From now on requests go over `bus`.
    pub fn connected(&self, bus: Bus) {
        tracing::info!(identity = bus.identity(), servers = bus.servers(), "on the bus");
        // A second connection has no use; the first one lives as long as the process.
        let _ = self.inner.bus.set(bus);
    }

    /// Cancelled when the gateway stops: whatever has no end of its own ends then.
    pub fn stopping(&self) -> &CancellationToken {
        &self.inner.stop
    }

    /// The bus; 503 while there is none.
    pub fn bus(&self) -> Result<&Bus, ApiError> {
        self.inner.bus.get().ok_or_else(|| ApiError {
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::ServiceUnavailable, "the gateway has not reached the bus yet")
        })
    }

    /// Answers a request, whatever it is.
    pub async fn handle(&self, peer: &Peer, mut request: Request<Incoming>) -> Response<Body> {
        credentials::move_websocket_token(request.headers_mut());
        let audit_id = audit_id(request.headers());
        // Whoever passes the request on finds it there.
        request.headers_mut().insert(AUDIT_ID, audit_id.clone());
        let mut response = match self.dispatch(peer, request).await {
            Ok(response) => response,
            Err(error) => response::from_error(&error),
        };
        response.headers_mut().insert(AUDIT_ID, audit_id);
        response
    }

    async fn dispatch(&self, peer: &Peer, mut request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let method = route::method(request.method())?;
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
                let result = match credentials::on_behalf(peer, request.headers()) {
                    Ok(on_behalf) => upgrade::handle(self, on_behalf, request).await,
                    Err(error) => Err(error),
                };
                requests.end(&subject, None, code(&result));
                result.map(|result| kubus_http::with_guard(result, guard))
            }
            Route::Watch { path, query } => {
                let subject = Subject::of(method, &path, true, false);
                let guard = requests.begin_long(&subject);
                let result = match credentials::on_behalf(peer, request.headers()) {
                    Ok(on_behalf) => watch::handle(self, on_behalf, &mut request, &path, &query).await,
                    Err(error) => Err(error),
                };
                requests.end(&subject, None, code(&result));
                result.map(|result| kubus_http::with_guard(result, guard))
            }
            Route::Request => {
                let subject = Subject::of(method, path, false, false);
                let in_flight = requests.begin(method);
                let result = self.forward(peer, request).await;
                requests.end(&subject, Some(in_flight), code(&result));
                result
            }
        }
    }

    /// One question, one answer.
    async fn forward(&self, peer: &Peer, request: Request<Incoming>) -> Result<Response<Body>, ApiError> {
        let on_behalf = credentials::on_behalf(peer, request.headers())?;
        let mut api = api_request(on_behalf, &request)?;
        let form = response::Format::negotiate(&api.accept, &api.path)?;
        let (parts, content) = request.into_parts();
        let content = body::read(content).await?;
        // Who is still sending takes nobody's place.
        let _permit = self.inner.in_flight.try_acquire().map_err(|_| busy())?;
        if !content.bytes.is_empty() {
            let bytes = content.bytes.clone();
            (api.body, api.duplicate_fields) = body::decode(api.method, &api.content_type, bytes)?;
            body::check_applied(&api, &content.bytes)?;
        }
        if api.method == Method::Get && is_metrics(&api.path) {
            return metrics::handle(self, api).await;
        }
        let use_etag = api.method == Method::Get && is_document(&api.path);
        if use_etag && parts.headers.contains_key(header::IF_NONE_MATCH) {
            let known = kubus_proto::path::encode(&header_text(&parts.headers, header::IF_NONE_MATCH));
            api.query = format!("{}={known}&{}", kubus_client::etag::IF_NONE_MATCH, api.query);
        }
        let response = self.bus()?.request(api).await.map_err(bus_error)?;
        response::from_api(response, form, &parts.headers, use_etag).await
    }
}

/// Whether a path leads to what is served, which clients keep and ask for again.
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

/// 429 of a gateway that has all the work it takes.
fn busy() -> ApiError {
    ApiError {
        retry_after_seconds: Some(RETRY_AFTER_SECONDS),
        ..ApiError::new(Reason::TooManyRequests, "too many requests in work, please try again later")
    }
}

/// The request as the bus carries it, still without a body.
pub fn api_request<B>(on_behalf: OnBehalf, request: &Request<B>) -> Result<ApiRequest, ApiError> {
    let mut api = ApiRequest::new(route::method(request.method())?, request.uri().path());
    api.query = request.uri().query().unwrap_or_default().to_owned();
    api.content_type = header_text(request.headers(), header::CONTENT_TYPE);
    api.accept = header_text(request.headers(), header::ACCEPT);
    api.user_agent = header_text(request.headers(), header::USER_AGENT);
    api.trace_id = rand::random();
    api.audit_id = header_text(request.headers(), AUDIT_ID);
    api.on_behalf = Some(on_behalf);
    Ok(api)
}

/// What a failure of the bus is to a client.
pub fn bus_error(error: BusError) -> ApiError {
    let retry = |reason: Reason, message: String| ApiError {
        retry_after_seconds: Some(RETRY_AFTER_SECONDS),
        ..ApiError::new(reason, message)
    };
    match error {
        BusError::Api(error) => error,
        BusError::Unreachable { .. } | BusError::Refused { .. } => retry(Reason::ServiceUnavailable, error.to_string()),
        BusError::NoLeader { .. } => retry(Reason::Timeout, error.to_string()),
        BusError::Codec(_) => ApiError::new(Reason::InternalError, format!("Internal error occurred: {error}")),
    }
}

/// A header's text, empty where there is none.
pub fn header_text(headers: &HeaderMap, name: header::HeaderName) -> String {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
}

fn audit_id(headers: &HeaderMap) -> header::HeaderValue {
    let own = headers.get(AUDIT_ID).filter(|id| !id.is_empty() && id.len() <= AUDIT_ID_BYTES).cloned();
    own.or_else(|| uuid::Uuid::new_v4().to_string().parse().ok())
        .unwrap_or_else(|| header::HeaderValue::from_static("none"))
}
