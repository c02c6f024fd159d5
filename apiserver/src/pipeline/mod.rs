//! The request pipeline. [`Api::handle`] authenticates a request, parses it, applies flow control and dispatches it to the
//! file of its verb. `create.rs` and `update.rs` each show the rest of a write from top to bottom: authorize, decode,
//! default, mutate, validate, commit.

mod aggregated;
mod apply;
mod atomic;
mod authentication;
mod backup;
mod bind;
pub(crate) mod blocking;
mod call;
mod commit;
mod component_status;
mod computed;
mod connect;
mod continuation;
mod create;
mod credentials;
mod custom_resources;
mod delete;
mod delete_collection;
mod departures;
mod eviction;
mod field_manager;
mod get;
mod graceful_deletion;
mod history;
mod images;
mod join;
mod list;
mod members;
mod metadata;
mod metrics;
mod observations;
mod offsite;
mod options;
mod parts;
mod patch;
mod paths;
mod preflight;
mod problems;
mod response;
mod reviews;
mod running_agent;
mod scale;
mod selectable_fields;
pub(crate) mod sessions;
pub(crate) mod strategy;
mod system_config_map;
mod table;
mod telemetry;
mod token;
pub(crate) mod token_uses;
mod update;
mod watch;
mod write_locks;

pub use connect::OpenStreams;
pub use join::{JoinHandler, JoinHandlerError};

pub(crate) use atomic::FIRST_STAGED_REVISION;
pub(crate) use credentials::stored as stored_registry;

use crate::aggregation::Aggregation;
use crate::audit::{Auditor, Trail};
use crate::authenticate::Caller;
use crate::authenticate::oidc::Oidc;
use crate::authenticate::tokens::Tokens;
use crate::authorize::Access;
use crate::denials::Denials;
use crate::error::internal;
use crate::flow_control::FlowControl;
use crate::openapi::OpenApi;
use crate::own_kinds::{bookkeeping, operations};
use crate::quota::Quota;
use crate::usage::UsageCache;
use crate::webhook::Webhooks;
use call::{Call, Parsed};
use futures::future::{BoxFuture, FutureExt};
use kubus_client::election::LEASE_LOST;
use kubus_os::panics::contain;
use kubus_proto::kinds::review;
use kubus_proto::request::FencingToken;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, KindRow, Reason, Verb, decoded_size};
use kubus_storage::history::Author;
use kubus_storage::state::State;
use kubus_storage::store::{Consensus, StoreError};
use kubus_telemetry::Nodes;
use kubus_validation::convert;
use parts::OpenResponses;
use std::sync::Arc;
use strategy::Part;
use write_locks::WriteLocks;

/// `Retry-After` for transient errors.
const RETRY_AFTER_SECONDS: u32 = 1;

/// The response to a request whose handler panicked.
pub(crate) fn panicked() -> ApiResponse {
    response::error(&internal("the request failed", &"its handler panicked"))
}

/// Everything a request needs. Clones share it.
#[derive(Clone)]
pub struct Api {
    pub(crate) store: Arc<dyn Consensus>,
    /// The Lease that must still be held when a write commits.
    fencing_token: Option<Arc<FencingToken>>,
    /// Who history names for the commits.
    author: Author,
    write_locks: Arc<WriteLocks>,
    streams: Arc<dyn OpenStreams>,
    /// Serves queries of logs and usage; `None` without NATS.
    nodes: Option<Arc<dyn Nodes>>,
    checker: crate::checker::Checker,
    denials: Option<Arc<Denials>>,
    webhooks: Webhooks,
    openapi: OpenApi,
    access: Arc<Access>,
    tokens: Arc<Tokens>,
    oidc: Option<Arc<Oidc>>,
    auditor: Option<Arc<Auditor>>,
    join_handler: Option<Arc<JoinHandler>>,
    quota: Option<Quota>,
    usage: Arc<UsageCache>,
    serves_metrics: bool,
    aggregation: Arc<Aggregation>,
    pub(crate) flow_control: Arc<FlowControl>,
    responses: Arc<OpenResponses>,
    pub(crate) epoch: u64,
}

impl Api {
    /// A pipeline in front of `store` that opens log, exec and proxy streams through `streams`.
    pub fn new(store: Arc<dyn Consensus>, streams: Arc<dyn OpenStreams>) -> Self {
        let (access, tokens) = (Arc::default(), Arc::new(Tokens::ephemeral()));
        Self {
            store,
            fencing_token: None,
            author: Author::default(),
            write_locks: Arc::default(),
            streams,
            nodes: None,
            checker: crate::checker::Checker::new(None),
            denials: None,
            webhooks: Webhooks::default(),
            openapi: OpenApi::default(),
            access,
            tokens,
            oidc: None,
            auditor: None,
            join_handler: None,
            quota: None,
            usage: Arc::default(),
            serves_metrics: true,
            aggregation: Arc::default(),
            flow_control: Arc::default(),
            responses: Arc::default(),
            epoch: 0,
        }
    }

    /// Sets the epoch of a cluster that was restored from a backup.
    pub(crate) fn with_epoch(self, epoch: u64) -> Self {
        Self { epoch, ..self }
    }

    /// Enables the audit log.
    pub fn with_auditor(self, auditor: Arc<Auditor>) -> Self {
        Self { auditor: Some(auditor), ..self }
    }

    /// Lets other hosts join the cluster.
    pub fn with_join_handler(self, join_handler: JoinHandler) -> Self {
        Self { join_handler: Some(Arc::new(join_handler)), ..self }
    }

    /// Warns the clients that write when the store is near `quota`.
    pub(crate) fn with_quota(self, quota: Quota) -> Self {
        Self { quota: Some(quota), ..self }
    }

    /// Serves the metrics API from `usage`.
    pub fn with_usage(self, usage: Arc<UsageCache>) -> Self {
        Self { usage, ..self }
    }

    /// Turns the built-in metrics API on or off.
    pub(crate) fn with_metrics(self, serves_metrics: bool) -> Self {
        Self { serves_metrics, ..self }
    }

    /// Whether the kind is not turned off.
    fn serves(&self, row: &kubus_proto::KindRow) -> bool {
        self.serves_metrics || row.group != crate::aggregation::METRICS_GROUP
    }

    /// Sets the token signing key that all API servers of the cluster share.
    pub fn with_tokens(self, tokens: Tokens) -> Self {
        Self { tokens: Arc::new(tokens), ..self }
    }

    /// Accepts the ID tokens of an OpenID Connect provider.
    pub(crate) fn with_oidc(self, oidc: Arc<Oidc>) -> Self {
        Self { oidc: Some(oidc), ..self }
    }

    /// Sets the client for aggregated API servers.
    pub fn with_aggregation(self, aggregation: Aggregation) -> Self {
        Self { aggregation: Arc::new(aggregation), ..self }
    }

    /// The aggregation layer.
    pub fn aggregation(&self) -> &Aggregation {
        &self.aggregation
    }

    /// The cluster's CA certificate in PEM; empty if there is none.
    pub fn ca_certificate(&self) -> &str {
        self.tokens.ca_certificate()
    }

    /// This replica's current state, which may lag behind the leader's.
    pub fn current(&self) -> Arc<State> {
        self.store.state()
    }

    /// Waits until the state is past `revision` or leadership changes, and at least for `pause`.
    pub(crate) async fn changed_since(&self, revision: u64, pause: std::time::Duration) {
        let earliest = tokio::time::Instant::now() + pause;
        self.store.changed_since(revision).await;
        tokio::time::sleep_until(earliest).await;
    }

    /// Serves a request from `identity`, which NATS has authenticated. Every failure becomes a `Status`.
    pub async fn handle(&self, identity: &str, request: ApiRequest) -> ApiResponse {
        self.joined(self.handle_in_parts(identity, request).await).await
    }

    /// Like [`Api::handle`], but a large response is left for the client to pull in parts.
    pub(crate) async fn handle_in_parts(&self, identity: &str, request: ApiRequest) -> ApiResponse {
        contain(self.audit_and_route(identity, request)).await.unwrap_or_else(panicked)
    }

    async fn audit_and_route(&self, identity: &str, mut request: ApiRequest) -> ApiResponse {
        if let Some(response) = self.aggregated_watch(&mut request).await {
            return response;
        }
        if let Some(response) = self.preflight(identity, &request).await {
            return response;
        }
        // Before anything decodes the body, as the audit log does.
        if let Err(error) = decoded_size::check_msgpack(&request.body) {
            return response::error(&error.into());
        }

        // 1. Audit. The trail follows the request and logs its outcome, even if the request is cancelled.
        let mut trail = Trail::begin(self.auditor.as_ref(), &mut request);
        let result = match request.holding.take() {
            Some(token) => self.with_fencing_token(token).route(identity, request, &mut trail).await,
            None => self.route(identity, request, &mut trail).await,
        };
        let response = result.unwrap_or_else(|error| response::error(&error));
        trail.end(&response);
        response
    }

    async fn route(&self, identity: &str, request: ApiRequest, trail: &mut Trail) -> Result<ApiResponse, ApiError> {
        // 2. Authenticate, and impersonate if the request asks for it.
        let sender = self.authenticate(identity, request.on_behalf.as_ref()).await?;
        let caller = Arc::new(Caller { notes: trail.notes(), ..sender });
        trail.set_caller(&caller);
        self.refuse_removed_node(identity, &request)?;

        // 3. Parse. Non-resource URLs and aggregated APIs take steps 4 and 5 in `paths.rs`.
        options::check_timeout(&request)?;
        let state = self.state_for_path(&request.path).await;
        let call = match Call::parse(caller, self.access.clone(), request, &state)? {
            Parsed::Resource(call) => call,
            Parsed::Path(path) if history::serves(&path.path) => return self.serve_history(&path, trail).boxed().await,
            Parsed::Path(path) if path.path == problems::PROBLEMS_PATH => {
                return self.serve_problems(&path, trail).boxed().await;
            }
            Parsed::Path(path) if images::serves(&path.path) => return self.serve_images(&path, trail).boxed().await,
            Parsed::Path(path) if telemetry::serves(&path.path) => {
                return self.serve_telemetry(&path, trail).boxed().await;
            }
            Parsed::Path(path) => {
                trail.set_path(path.target());
                let _seat = self.admit_path(&path, &state).await?;
                return self.acting_for(&path.caller, &path.user_agent, "").path(*path).boxed().await;
            }
        };
        trail.set_resource(&call.path, call.verb, &call.attributes());
        operations::refuse_restored(call.row(), call.verb, &state, self.epoch)?;
        if call.row().group == kubus_api::GROUP {
            crate::migrate::check_converted(&state, call.row().plural)?;
        }

        // 4. Flow control. The seats are held until the response is ready. Each part of a large one takes its own.
        let flow = self.flow_control.classify(&call.flow(), &state);
        let may_proceed = preflight::may_proceed(&call, &state);
        let is_estimated = may_proceed && flow.is_some() && call.verb == Verb::List;
        let bytes = if is_estimated { list::estimate(&call, &state) } else { call.body.len() };
        let _seat = self.flow_control.admit(flow.as_ref(), bytes).await?;
        drop(state);

        // 5. Authorize and dispatch. Each handler authorizes the request again, on the state that it works with.
        if !may_proceed && let Err(error) = self.refuse_forbidden(&call).boxed().await {
            self.note_denial(&call, &error);
            return convert::answer(&call.path, call.verb, Err(error));
        }
        let is_read = matches!(call.verb, Verb::Get | Verb::List | Verb::Watch);
        let part = if bookkeeping::is_progress(&call.caller, &call.path) { "status" } else { &call.path.subresource };
        let writer = (!is_read).then(|| self.acting_for(&call.caller, &call.user_agent, part));
        let result = writer.as_ref().unwrap_or(self).serve_call(&call).await;
        let mut response = result.inspect_err(|error| self.note_denial(&call, error))?;
        response.warnings.extend(call.duplicate_warnings());
        if commit::may_grow(&call) {
            response.warnings.extend(self.quota_warning());
        }
        Ok(response)
    }

    /// Dispatches a request, and converts its response or error to the request's API version.
    async fn serve_call(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        self.convert_result(call, self.dispatch(call).await).await
    }

    async fn convert_result(
        &self,
        call: &Call,
        result: Result<ApiResponse, ApiError>,
    ) -> Result<ApiResponse, ApiError> {
        let result = match result {
            Ok(response) => self.convert_response(call, response::with_bounded_warnings(response)).await,
            Err(error) => Err(error),
        };
        convert::answer(&call.path, call.verb, result)
    }

    /// A pipeline whose writes commit only while the sender holds the Lease that `token` names.
    fn with_fencing_token(&self, token: FencingToken) -> Self {
        Self { fencing_token: Some(Arc::new(token)), ..self.clone() }
    }

    /// Calls the handler of the request's verb and subresource. Its future is boxed, or every request would
    /// allocate and copy the largest one.
    fn dispatch<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<ApiResponse, ApiError>> {
        match (call.path.subresource.as_str(), call.verb) {
            ("", Verb::Get | Verb::List) if computed::is_computed(call.row()) => self.computed(call).boxed(),
            ("" | "status" | "approval", Verb::Get) => self.get(call).boxed(),
            ("ephemeralcontainers" | "resize", Verb::Get) => self.get(call).boxed(),
            ("", Verb::List) => self.list(call).boxed(),
            ("", Verb::Watch) => self.watch(call).boxed(),
            ("", Verb::Create) if is_binding(call.row()) => self.bind_named(call).boxed(),
            ("", Verb::Create) if review::is_one(call.row()) => self.review(call).boxed(),
            ("", Verb::Create) => self.create(call).boxed(),
            ("", Verb::Update) => self.update(call, Part::Whole).boxed(),
            ("", Verb::Patch) => self.patch(call, Part::Whole).boxed(),
            ("", Verb::Delete) => self.delete(call).boxed(),
            ("", Verb::DeleteCollection) => self.delete_collection(call).boxed(),
            ("status", Verb::Update) => self.update(call, Part::Status).boxed(),
            ("status", Verb::Patch) => self.patch(call, Part::Status).boxed(),
            ("approval", Verb::Update) => self.update(call, Part::Approval).boxed(),
            ("approval", Verb::Patch) => self.patch(call, Part::Approval).boxed(),
            ("ephemeralcontainers", Verb::Update) => self.update(call, Part::EphemeralContainers).boxed(),
            ("ephemeralcontainers", Verb::Patch) => self.patch(call, Part::EphemeralContainers).boxed(),
            ("resize", Verb::Update) => self.update(call, Part::Resize).boxed(),
            ("resize", Verb::Patch) => self.patch(call, Part::Resize).boxed(),
            ("finalize", Verb::Update) => self.update(call, Part::Finalizers).boxed(),
            ("scale", Verb::Get) => self.get_scale(call).boxed(),
            ("scale", Verb::Update) => self.update_scale(call).boxed(),
            ("scale", Verb::Patch) => self.patch_scale(call).boxed(),
            ("binding", Verb::Create) => self.bind_one(call).boxed(),
            ("token", Verb::Create) => self.request_token(call).boxed(),
            ("eviction", Verb::Create) => self.evict(call).boxed(),
            ("log", Verb::Get) | ("exec" | "attach" | "portforward", Verb::Get | Verb::Create) | ("proxy", _) => {
                self.connect(call).boxed()
            }
            _ => std::future::ready(Err(ApiError::not_allowed())).boxed(),
        }
    }
}

/// Bindings change their pods and are not stored.
fn is_binding(row: &KindRow) -> bool {
    row.group.is_empty() && row.plural == "bindings"
}

/// Maps a store error to an API error.
fn store_error(error: StoreError) -> ApiError {
    let retry = |reason| ApiError {
        retry_after_seconds: Some(RETRY_AFTER_SECONDS),
        ..ApiError::new(reason, error.to_string())
    };
    match error {
        StoreError::NotLeader { .. } | StoreError::Unavailable(_) => retry(Reason::ServiceUnavailable),
        StoreError::Timeout => retry(Reason::Timeout),
        StoreError::Superseded { .. } => {
            let cause = Cause { reason: LEASE_LOST.to_owned(), message: error.to_string(), field: String::new() };
            ApiError { causes: vec![cause], ..ApiError::new(Reason::Conflict, error.to_string()) }
        }
        StoreError::TooLarge => ApiError::new(Reason::RequestEntityTooLarge, error.to_string()),
        StoreError::Full(_) => ApiError::new(Reason::InsufficientStorage, error.to_string()),
    }
}
