//! Passes requests to the pipeline, independently of their transport.

use super::in_flight::{InFlight, Key};
use super::transfers::{Received, Transfers};
use crate::pipeline::Api;
use bytes::Bytes;
use futures::FutureExt;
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
/// Maximum size of the large requests in flight, in bytes. Further ones get 429.
const LARGE_LIMIT_BYTES: usize = 128 << 20;
/// Smaller requests are limited only by their number, so that large ones cannot crowd out Leases and node status.
const LARGE_BYTES: usize = 32 << 10;
/// A response within this time reaches its client before the attempt times out.
const PROMPT_RESPONSE: Duration = Duration::from_millis(500);

/// What the messages of a subject are.
#[derive(Clone, Copy)]
pub(super) enum Subscription {
    Requests(Route),
    /// Pulls of the parts of this API server's large responses.
    Pulls,
}

/// How a client takes a large response.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Whole,
    /// It is in this process, and pulls the parts of a long list.
    Parts,
    /// It also fetches each large body in pieces.
    Pieces,
}

/// The result of one attempt.
pub(super) struct Outcome {
    pub response: ApiResponse,
    /// Whether an earlier attempt of the request has the same response.
    pub is_repeated: bool,
}

impl From<ApiResponse> for Outcome {
    fn from(response: ApiResponse) -> Self {
        Self { response, is_repeated: false }
    }
}

/// Decodes requests, limits their concurrency and duration, and records their metrics.
#[derive(Clone)]
pub struct Dispatcher {
    // Each request clones this, and a plain `Api` has twenty reference counts.
    api: Arc<Api>,
    in_flight: Arc<Semaphore>,
    large_bytes: Arc<Semaphore>,
    attempts: InFlight,
    transfers: Transfers,
    requests: Arc<RequestMetrics>,
}

impl Dispatcher {
    /// Serves requests with `api` and adds metrics to `registry`.
    pub fn new(api: Api, registry: &mut Registry) -> Self {
        Self {
            api: Arc::new(api),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT_LIMIT)),
            large_bytes: Arc::new(Semaphore::new(LARGE_LIMIT_BYTES)),
            attempts: InFlight::default(),
            transfers: Transfers::default(),
            requests: Arc::new(RequestMetrics::register(registry)),
        }
    }

    /// The name of this process in the subject of pulls.
    pub(super) fn parts_server(&self) -> &str {
        self.api.parts_server()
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
        self.submit_for(identity, payload, Subscription::Requests(route), Delivery::Whole)
            .map(|outcome| outcome.response)
    }

    /// Like [`Dispatcher::submit`], for any subscription and client.
    pub(super) fn submit_for(
        &self,
        identity: String,
        payload: Bytes,
        subscription: Subscription,
        delivery: Delivery,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        let (request, upload) = match self.transfers.receive(&identity, payload) {
            Received::Request(request, upload) => (request, upload),
            Received::Done(response) => return std::future::ready(Outcome::from(response)).left_future(),
        };
        let outcome = self.execute(identity.clone(), request, subscription, delivery != Delivery::Whole);
        let transfers = self.transfers.clone();
        let api = self.api.clone();
        let started = Instant::now();
        let finish = move |mut outcome: Outcome| {
            // A slow request's client may have left this attempt, and its next one needs the upload.
            if let Some(upload) = upload.filter(|_| !outcome.is_repeated && started.elapsed() < PROMPT_RESPONSE) {
                transfers.finish(&identity, upload, &outcome.response);
            }
            if delivery == Delivery::Pieces {
                transfers.hold(&identity, api.parts_server(), &mut outcome.response);
            }
            outcome
        };
        outcome.map(finish).right_future()
    }

    fn execute(
        &self,
        identity: String,
        payload: Bytes,
        subscription: Subscription,
        can_pull: bool,
    ) -> impl Future<Output = Outcome> + Send + use<> {
        let bytes = if payload.len() < LARGE_BYTES { 0 } else { u32::try_from(payload.len()).unwrap_or(u32::MAX) };
        let permits =
            (self.in_flight.clone().try_acquire_owned(), self.large_bytes.clone().try_acquire_many_owned(bytes));
        let dispatcher = self.clone();
        async move {
            let (Ok(_request), Ok(_bytes)) = permits else {
                return refuse(Reason::TooManyRequests, "the server is busy; please try again").into();
            };
            if let Some(echo) = kubus_client::connection::echo_probe(&payload, dispatcher.api.epoch) {
                // A leader that is about to be replaced must neither keep nor attract clients.
                let store = &dispatcher.api.store;
                let has_quorum = !store.liveness_table().is_cut_off() && store.barrier().await.is_ok();
                return Outcome::from(if has_quorum { echo } else { refuse(Reason::ServiceUnavailable, "no quorum") });
            }
            match (ApiRequest::decode(&payload), subscription) {
                (Err(error), _) => refuse(Reason::BadRequest, format!("the request cannot be read: {error}")).into(),
                (Ok(request), Subscription::Pulls) => {
                    let pull = kubus_os::panics::contain(dispatcher.api.handle_pull(request.method, &request.path));
                    within_timeout(async { pull.await.unwrap_or_else(crate::pipeline::panicked) }).await.into()
                }
                (Ok(request), Subscription::Requests(Route::Read)) if request.method.is_write() => {
                    refuse(Reason::BadRequest, "a write must be sent to the leader").into()
                }
                (Ok(request), Subscription::Requests(_)) => dispatcher.handle(&identity, request, can_pull).await,
            }
        }
    }

    async fn handle(&self, identity: &str, request: ApiRequest, can_pull: bool) -> Outcome {
        let (method, path, trace_id) = (request.method, request.path.clone(), request.trace_id);
        let connect = request.accept == STREAM_ACCEPT;
        let subject = Subject::of(method, &path, request.query.contains("watch=true"), connect);
        let (api, key, sender) = (self.api.clone(), Key::of(identity, &request), identity.to_owned());
        let (response, claim) = self.attempts.start(key, async move {
            let response = api.handle_in_parts(&sender, request).await;
            if can_pull { response } else { api.joined(response).await }
        });
        let Some(claim) = claim else { return Outcome { response: within_timeout(response).await, is_repeated: true } };
        let (in_flight, start) = (self.requests.begin(method), Instant::now());
        let response = within_timeout(response).await;
        // A client that has not pulled a part may still retry the request.
        self.api.keep_until_read(&response, claim);
        self.requests.end(&subject, Some(in_flight), response.code);
        let elapsed_us = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        tracing::debug!(identity, ?method, path, trace_id, code = response.code, elapsed_us, "request completed");
        response.into()
    }
}

async fn within_timeout(response: impl Future<Output = ApiResponse>) -> ApiResponse {
    let response = tokio::time::timeout(Duration::from_millis(REQUEST_TIMEOUT_MS), response).await;
    response.unwrap_or_else(|_| refuse(Reason::Timeout, "the request timed out"))
}

pub(super) fn refuse(reason: Reason, message: impl Into<String>) -> ApiResponse {
    let error = ApiError { retry_after_seconds: reason.retryable().then_some(1), ..ApiError::new(reason, message) };
    let body = codec::encode(&error.to_status()).unwrap_or_default();
    ApiResponse { code: reason.code(), body: body.into(), ..ApiResponse::default() }
}
