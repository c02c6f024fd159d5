//! Non-resource URLs: discovery, OpenAPI, version, health checks and Kubus' own endpoints. Also routes to aggregated
//! APIs.

use super::call::PathCall;
use super::{Api, response, store_error};
use crate::authenticate::service_accounts;
use crate::authorize::Attributes;
use crate::discovery::{self, Document};
use crate::flow_control::{Flow, Request, Seat, SeatMetrics};
use crate::{aggregation, bootstrap, openapi};
use kubus_client::etag;
use kubus_liveness::LIVENESS_PATH;
use kubus_proto::atomic::ATOMIC_APPLY_PATH;
use kubus_proto::binding::BINDINGS_PATH;
use kubus_proto::credentials::{CREDENTIALS_PATH, RENEW_PATH};
use kubus_proto::join::{BACKUP_PATH, JOIN_PATH, MEMBERS_PATH};
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::request::Method;
use kubus_proto::server_status::{BOOTSTRAP_ROLES_PATH, CLOCKS_PATH, ClusterIdentity, IDENTITY_PATH, STATUS_PATH};
use kubus_proto::{ApiError, ApiResponse, INGRESS_TOKEN_PATH, Reason};
use kubus_storage::state::{Key, State};
use kubus_telemetry::{OFFSITE_PATH, RUNNING_AGENT_PATH};
use std::sync::Arc;

impl Api {
    /// Applies flow control to a request that is not for a local resource. The components' own endpoints are exempt.
    pub(super) async fn admit_path(&self, call: &PathCall, state: &State) -> Result<Option<Seat<'_>>, ApiError> {
        self.flow_control.admit(self.path_flow(call, state).as_ref(), call.body.len()).await
    }

    /// The flow that is charged for such a request, unless it is exempt.
    pub(super) fn path_flow(&self, call: &PathCall, state: &State) -> Option<Flow> {
        if call.caller.part.is_some() {
            return None;
        }
        let (user, aggregated) =
            (&call.caller.user, aggregation::RequestInfo::of(call.method, &call.path, &call.query));
        let request = match &aggregated {
            Some(resource) => Request { user, attributes: resource.attributes(), path: None },
            None => Request {
                user,
                attributes: Attributes { verb: call.method.verb(), ..Attributes::default() },
                path: Some(&call.path),
            },
        };
        self.flow_control.classify(&request, state)
    }

    /// Serves a request that is not for a local resource.
    pub(super) async fn path(&self, call: PathCall) -> Result<ApiResponse, ApiError> {
        let path = call.path.trim_end_matches('/').to_owned();
        if path == BINDINGS_PATH && call.method == Method::Post {
            return self.bind_batch(call).await;
        }
        if path == ATOMIC_APPLY_PATH {
            return self.atomic_apply(&call).await;
        }
        if path == JOIN_PATH && call.method == Method::Post {
            return self.join(&call).await;
        }
        if [RENEW_PATH, INGRESS_TOKEN_PATH].contains(&path.as_str()) && call.method == Method::Post {
            return self.renew(&call, path == INGRESS_TOKEN_PATH).await;
        }
        if path == kubus_api::SESSION_PATH {
            return self.session(&call).await;
        }
        if path == RUNNING_AGENT_PATH && call.method == Method::Get {
            return self.running_agent(&call).await;
        }
        if let Some(remote) = aggregation::find(&self.store.state(), &path) {
            return self.proxy_to_aggregated(&call, &remote).await;
        }
        self.authorize(|state| call.authorize(state)).await?;
        if path == CREDENTIALS_PATH {
            return self.credentials(&call).await;
        }
        if path.starts_with(MEMBERS_PATH) {
            return self.change_member(call.method, &path).await;
        }
        if call.method == Method::Post && path.starts_with(DEFINITIONS_PATH) {
            return self.serve_conversion(&path, &call.body).await;
        }
        if call.method != Method::Get {
            let exists =
                matches!(path.as_str(), BINDINGS_PATH | "/version" | "/livez" | "/healthz" | "/readyz" | "/metrics")
                    || discovery::document(&path, "", self.kinds(&self.store.state())).is_some();
            return Err(if exists { ApiError::not_allowed() } else { ApiError::unknown_path() });
        }
        match path.as_str() {
            "/version" => response::value(200, &crate::version::document()),
            "/livez" | "/healthz" => response::value(200, "ok"),
            "/readyz" => self.ready(),
            BOOTSTRAP_ROLES_PATH => self.has_roles(),
            "/.well-known/openid-configuration" => response::value(200, &service_accounts::issuer_configuration()),
            "/openid/v1/jwks" => response::value(200, &self.tokens.public_keys()),
            // The gateway serves metrics itself, and calls this to authorize the user and for the seats.
            "/metrics" if call.query == "seats" => response::value(200, &SeatMetrics(self.store.clone()).lines()),
            path if path == "/metrics" || path.starts_with("/metrics/") => response::value(200, "ok"),
            BACKUP_PATH => self.backup(&call).await,
            OFFSITE_PATH => self.offsite(&call).await,
            STATUS_PATH => response::value(200, &self.store.status()),
            LIVENESS_PATH => response::value(200, &*self.store.liveness_table()),
            CLOCKS_PATH => response::value(200, &self.clocks().await),
            IDENTITY_PATH => self.identity(),
            DEFINITIONS_PATH => {
                // The namespace controller uses this list to empty a namespace, so it must not be stale.
                self.store.barrier().await.map_err(store_error)?;
                self.serve_crds(&path, &self.store.state()).unwrap_or_else(|| Err(ApiError::unknown_path()))
            }
            "" => response::value(200, &discovery::index(self.kinds(&*self.served_state().await))),
            _ => {
                let state = self.served_state().await;
                if let Some(response) = self.serve_crds(&path, &state) {
                    return response;
                }
                if let Some(openapi::Document { content_type, body }) =
                    self.openapi.document(&path, &call.accept, &state).await
                {
                    if let Some(tag) = unchanged(&call.query, &body) {
                        return Ok(response::bytes(304, tag.into()));
                    }
                    return Ok(ApiResponse { content_type: content_type.to_owned(), ..response::bytes(200, body) });
                }
                let document = discovery::document(&path, &call.accept, self.kinds(&state));
                let document = aggregation::extend(&path, document, &self.aggregation.discovered());
                discovery_response(document.ok_or_else(ApiError::unknown_path)?)
            }
        }
    }

    fn kinds(&self, state: &State) -> impl Iterator<Item = &'static kubus_proto::KindRow> {
        discovery::kinds(state).filter(|row| self.serves(row))
    }

    /// The state for discovery: the latest, or this replica's if there is no quorum, since clients can do nothing
    /// without discovery.
    async fn served_state(&self) -> Arc<State> {
        if let Err(error) = self.store.barrier().await {
            tracing::debug!(%error, "read barrier failed; serving discovery from the local state");
        }
        self.store.state()
    }

    fn identity(&self) -> Result<ApiResponse, ApiError> {
        let key = Key::new(kubus_proto::kinds::namespace::ROW.resource_key(), "", "kube-system");
        match self.store.state().get(&key) {
            Some(namespace) => response::value(200, &ClusterIdentity { uid: namespace.uid.clone(), epoch: self.epoch }),
            None => Err(ApiError::new(Reason::ServiceUnavailable, "the cluster is not initialized yet")),
        }
    }

    /// The readiness check: this API server reaches a leader with a quorum, and its store works.
    fn ready(&self) -> Result<ApiResponse, ApiError> {
        match self.store.status().leader {
            Some(_) => response::value(200, "ok"),
            None => Err(ApiError::new(
                Reason::ServiceUnavailable,
                "readyz check failed: no leader is reachable, or the disk hangs",
            )),
        }
    }

    /// Checks that the default roles exist. Not part of `/readyz`, so that deleting a role does not make the cluster
    /// unready.
    fn has_roles(&self) -> Result<ApiResponse, ApiError> {
        match bootstrap::has_default_roles(&self.store.state()) {
            true => response::value(200, "ok"),
            false => Err(ApiError::new(Reason::ServiceUnavailable, "readyz check failed: default roles are missing")),
        }
    }
}

/// The document's entity tag, if the query says that the client has it.
fn unchanged(query: &str, document: &[u8]) -> Option<String> {
    let (_, known) = kubus_proto::path::query_pairs(query).into_iter().find(|(name, _)| name == etag::IF_NONE_MATCH)?;
    Some(etag::of(document)).filter(|tag| etag::matches(&known, tag))
}

/// The response for a discovery document. One with its own media type is sent as JSON instead of MessagePack.
fn discovery_response(document: Document) -> Result<ApiResponse, ApiError> {
    if document.content_type.is_empty() {
        return response::value(200, &document.value);
    }
    let body =
        serde_json::to_vec(&document.value).map_err(|e| super::internal("the response cannot be encoded", &e))?;
    Ok(ApiResponse { content_type: document.content_type.to_owned(), ..response::bytes(200, body.into()) })
}
