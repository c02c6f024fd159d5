//! Paths that are no resources: what is served, version, health, the server's own state, and the batch of bindings.

use super::call::{PathCall, not_allowed, nothing_here};
use super::{Api, response, store_error};
use crate::authenticate::service_accounts;
use crate::authorize::Attributes;
use crate::discovery::{self, Document};
use crate::flow_control::{Request, Seat};
use crate::openapi::Answer;
use crate::{aggregation, bootstrap};
use kubus_client::etag;
use kubus_proto::binding::BINDINGS_PATH;
use kubus_proto::credentials::{CREDENTIALS_PATH, RENEW_PATH};
use kubus_proto::join::{BACKUP_PATH, JOIN_PATH, MEMBERS_PATH};
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::request::Method;
use kubus_proto::server_status::{BOOTSTRAP_ROLES_PATH, ClusterIdentity, IDENTITY_PATH, STATUS_PATH};
use kubus_proto::{ApiError, ApiResponse, Reason, VERSION};
use kubus_storage::state::{Key, State};
use serde_json::json;
use std::sync::Arc;

impl Api {
    /// Applies flow control to a request that is not for a local resource. The components' own endpoints are exempt.
    pub(super) async fn admit_path(&self, call: &PathCall, state: &State) -> Result<Option<Seat<'_>>, ApiError> {
        if call.caller.part.is_some() {
            return Ok(None);
        }
        let (user, aggregated) = (&call.caller.user, aggregation::Wanted::of(call.method, &call.path, &call.query));
        let request = match &aggregated {
            Some(resource) => Request { user, attributes: resource.attributes(), path: None },
            None => Request {
                user,
                attributes: Attributes { verb: call.method.verb(), ..Attributes::default() },
                path: Some(&call.path),
            },
        };
        self.flow_control.admit(request, state).await
    }

    /// Answers a request for a path that is no resource.
    pub(super) async fn path(&self, call: PathCall) -> Result<ApiResponse, ApiError> {
        let path = call.path.trim_end_matches('/').to_owned();
        if path == BINDINGS_PATH && call.method == Method::Post {
            return self.bind_batch(call).await;
        }
        if path == JOIN_PATH && call.method == Method::Post {
            return self.join(&call).await;
        }
        if path == RENEW_PATH && call.method == Method::Post {
            return self.renew(&call).await;
        }
        if let Some(remote) = aggregation::find(&self.store.state(), &path) {
            return self.pass_on(&call, &remote).await;
        }
        self.authorized(|state| call.authorize(state)).await?;
        if path == CREDENTIALS_PATH {
            return self.credentials(&call).await;
        }
        if path.starts_with(MEMBERS_PATH) {
            return self.change_member(call.method, &path).await;
        }
        if call.method == Method::Post && path.starts_with(DEFINITIONS_PATH) {
            return self.convert_for(&path, &call.body).await;
        }
        if call.method != Method::Get {
            return Err(if path == BINDINGS_PATH { not_allowed() } else { nothing_here() });
        }
        match path.as_str() {
            "/version" => response::value(200, &version()),
            "/livez" | "/healthz" => response::value(200, "ok"),
            "/readyz" => self.ready(),
            BOOTSTRAP_ROLES_PATH => self.has_roles(),
            "/.well-known/openid-configuration" => response::value(200, &service_accounts::issuer_configuration()),
            "/openid/v1/jwks" => response::value(200, &self.tokens.public_keys()),
            // A gateway that is asked for metrics asks here whether the user may see them; they are told elsewhere.
            path if path == "/metrics" || path.starts_with("/metrics/") => response::value(200, "ok"),
            BACKUP_PATH => Ok(response::bytes(200, self.store.backup().await.map_err(store_error)?)),
            STATUS_PATH => response::value(200, &self.store.status()),
            IDENTITY_PATH => self.identity(),
            DEFINITIONS_PATH => {
                // Who asks for all of them deletes what is left of a namespace: none may be missing.
                self.store.barrier().await.map_err(store_error)?;
                self.definitions(&path, &self.store.state()).unwrap_or_else(|| Err(nothing_here()))
            }
            "" => response::value(200, &discovery::index(discovery::kinds(&*self.served_state().await))),
            _ => {
                let state = self.served_state().await;
                if let Some(answer) = self.definitions(&path, &state) {
                    return answer;
                }
                if let Some(Answer { content_type, body }) = self.openapi.answer(&path, &call.accept, &state).await {
                    if let Some(tag) = unchanged(&call.query, &body) {
                        return Ok(response::bytes(304, tag.into()));
                    }
                    return Ok(ApiResponse { content_type: content_type.to_owned(), ..response::bytes(200, body) });
                }
                let document = discovery::answer(&path, &call.accept, discovery::kinds(&state));
                let document = aggregation::extend(&path, document, &self.aggregation.known());
                document_answer(document.ok_or_else(nothing_here)?)
            }
        }
    }

    /// The state that says what is served: the newest, or without a quorum the last that is known here, since clients
    /// can do nothing without it.
    async fn served_state(&self) -> Arc<State> {
        if let Err(error) = self.store.barrier().await {
            tracing::debug!(%error, "discovery is answered from what is known here");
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

    /// Whether this apiserver can answer requests: it knows a leader.
    fn ready(&self) -> Result<ApiResponse, ApiError> {
        match self.store.status().leader {
            Some(_) => response::value(200, "ok"),
            None => Err(ApiError::new(Reason::ServiceUnavailable, "readyz check failed: no leader is known")),
        }
    }

    /// Whether the default roles are there. No part of readiness as a whole: who deletes one does not want a dead cluster.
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

/// A document of discovery; one with a media type of its own goes out as the bytes of its JSON.
fn document_answer(document: Document) -> Result<ApiResponse, ApiError> {
    if document.content_type.is_empty() {
        return response::value(200, &document.value);
    }
    let body = serde_json::to_vec(&document.value).map_err(|e| super::internal("an answer cannot be encoded", &e))?;
    Ok(ApiResponse { content_type: document.content_type.to_owned(), ..response::bytes(200, body.into()) })
}

fn version() -> serde_json::Value {
    let mut numbers = VERSION.trim_start_matches('v').split('.');
    let mut number = || numbers.next().unwrap_or_default();
    json!({
        "major": number(), "minor": number(), "gitVersion": VERSION, "gitCommit": "", "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z", "goVersion": "", "compiler": "rustc",
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}
