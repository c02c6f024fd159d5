//! Passes requests to the pipeline, independently of their transport.

use super::in_flight::InFlightWrites;
use crate::pipeline::Api;
use bytes::Bytes;
use kubus_client::metrics::{Registry, RequestMetrics, Subject};
use kubus_proto::request::REQUEST_TIMEOUT_MS;
use kubus_proto::stream::STREAM_ACCEPT;
use kubus_proto::subject::Route;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, codec};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum number of requests in flight. Further ones get 429.
const IN_FLIGHT_LIMIT: usize = 4_096;

/// Decodes requests, limits their concurrency and duration, and records their metrics.
#[derive(Clone)]
pub struct Dispatcher {
    api: Api,
    in_flight: Arc<Semaphore>,
    writes: InFlightWrites,
    requests: RequestMetrics,
}

impl Dispatcher {
    /// Serves requests with `api` and adds metrics to `registry`.
    pub fn new(api: Api, registry: &mut Registry) -> Self {
        let requests = RequestMetrics::register(registry);
        Self { api, in_flight: Arc::new(Semaphore::new(IN_FLIGHT_LIMIT)), writes: InFlightWrites::default(), requests }
    }

    /// Waits until no request is in flight.
    pub async fn wait_idle(&self) {
        // The semaphore is never closed.
        let _all = self.in_flight.acquire_many(u32::try_from(IN_FLIGHT_LIMIT).unwrap_or(u32::MAX)).await;
    }

    /// Accepts a request from `identity`, which NATS has authenticated. It counts as in flight from this call until its
    /// response is ready.
    pub fn submit(
        &self,
        identity: String,
        payload: Bytes,
        route: Route,
    ) -> impl Future<Output = ApiResponse> + Send + use<> {
        let (permit, dispatcher) = (self.in_flight.clone().try_acquire_owned(), self.clone());
        async move {
            match permit {
                Ok(_permit) => dispatcher.handle(&identity, payload, route).await,
                Err(_) => refuse(Reason::TooManyRequests, "the server is busy; please try again"),
            }
        }
    }

    async fn handle(&self, identity: &str, payload: Bytes, route: Route) -> ApiResponse {
        let request = match ApiRequest::decode(&payload) {
            Ok(request) => request,
            Err(error) => return refuse(Reason::BadRequest, format!("the request cannot be read: {error}")),
        };
        if route == Route::Read && request.method.is_write() {
            return refuse(Reason::BadRequest, "a write must be sent to the leader");
        }
        let (method, path, trace_id) = (request.method, request.path.clone(), request.trace_id);
        let connect = request.accept == STREAM_ACCEPT;
        let subject = Subject::of(method, &path, request.query.contains("watch=true"), connect);
        let in_flight = self.requests.begin(method);
        let start = Instant::now();
        let limit = Duration::from_millis(REQUEST_TIMEOUT_MS);
        let (api, id, sender) = (self.api.clone(), request.id, identity.to_owned());
        let work = async move { api.handle(&sender, request).await };
        let response = if method.is_write() {
            tokio::time::timeout(limit, self.writes.run(identity, id, work)).await
        } else {
            tokio::time::timeout(limit, work).await
        };
        let response = response.unwrap_or_else(|_| refuse(Reason::Timeout, "the request timed out"));
        self.requests.end(&subject, Some(in_flight), response.code);
        let elapsed_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        tracing::debug!(identity, ?method, path, trace_id, code = response.code, elapsed_us, "request completed");
        response
    }
}

fn refuse(reason: Reason, message: impl Into<String>) -> ApiResponse {
    let error = ApiError { retry_after_seconds: reason.retryable().then_some(1), ..ApiError::new(reason, message) };
    let body = codec::encode(&error.to_status()).unwrap_or_default();
    ApiResponse { code: reason.code(), body: body.into(), ..ApiResponse::default() }
}
