//! Converts custom resources between their storage version and the request's version, and serves the CRD endpoints that
//! bus clients use.

use super::call::{Call, decode};
use super::{Api, RETRY_AFTER_SECONDS, internal, response};
use crate::aggregation;
use crate::crd::{convert, registry, snapshot_api};
use crate::objects::{decode_stored, encode_for_response};
use crate::webhook::cache::{ResponseCache, Stop};
use bytes::Bytes;
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::kinds::custom_resource_definition::ROW;
use kubus_proto::path::Segments;
use kubus_proto::{ApiError, ApiResponse, Reason, Verb, codec};
use kubus_storage::state::{Action, Key, Object, Op, Require, State};
use kubus_validation::custom::Custom;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::sync::Arc;

impl Call {
    /// Converts a stored object to the request's version.
    pub(super) fn to_request_version(&self, stored: Value) -> Result<Value, Stop> {
        let Some(custom) = &self.custom else { return Ok(stored) };
        let wanted = custom.row().api_version();
        let mut object = if stored["apiVersion"] == wanted.as_str() {
            stored
        } else {
            convert(&custom.kind, vec![stored], custom.row().version, &self.memo)?.remove(0)
        };
        custom.refresh(&mut object);
        Ok(object)
    }

    /// Whether a custom resource is stored in an earlier version, or without its CRD's current defaults and pruning. An
    /// update then stores it even if it changes nothing, which is how tools migrate objects.
    pub(super) fn is_outdated(&self, current: &Object) -> Result<bool, ApiError> {
        let Some(custom) = self.custom.as_ref().filter(|custom| current.revision <= custom.kind.revision) else {
            return Ok(false);
        };
        let stored = decode_stored(current)?;
        let mut refreshed = stored.clone();
        refreshed["apiVersion"] = json!(format!("{}/{}", custom.row().group, custom.kind.storage));
        if custom.kind.storage == custom.row().version {
            custom.refresh(&mut refreshed);
        }
        Ok(refreshed != stored)
    }

    /// Converts an object of this request to the storage version.
    pub(super) fn to_storage_version<'a>(&self, object: &'a Value) -> Result<Cow<'a, Value>, Stop> {
        match &self.custom {
            Some(custom) if custom.kind.storage != custom.row().version => {
                let stored = convert(&custom.kind, vec![object.clone()], &custom.kind.storage, &self.memo)?;
                Ok(Cow::Owned(stored.into_iter().next().unwrap_or_default()))
            }
            _ => Ok(Cow::Borrowed(object)),
        }
    }

    /// The transaction's precondition that the CRD has not changed since the request was parsed. A webhook can be slow,
    /// and an object stored after its CRD was deleted would reappear with the next CRD of that name. Fails with 503 if
    /// the CRD has changed, so that the client retries.
    pub(super) fn require_crd(&self, state: &State) -> Result<Option<Op>, ApiError> {
        let Some(custom) = &self.custom else { return Ok(None) };
        let (key, revision) = (Key::new(ROW.resource_key(), "", custom.kind.name.as_str()), custom.kind.revision);
        if state.get(&key).is_some_and(|definition| definition.revision == revision) {
            return Ok(Some(Op { key, require: Require::revision(revision), action: Action::Check }));
        }
        if revision == snapshot_api::REVISION && state.get(&key).is_none() {
            return Ok(Some(Op { key, require: Require::absent(), action: Action::Check }));
        }
        let text = format!("the CRD {} changed during the request; please try again", custom.kind.name);
        Err(ApiError {
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::ServiceUnavailable, text)
        })
    }
}

/// Whether all stored objects are in the version of `custom`.
fn is_stored_in_this_version(custom: &Custom) -> bool {
    custom.kind.storage == custom.row().version && !custom.kind.is_mixed
}

/// Whether stored objects may be in another version or predate the current CRD. `oldest` is their lowest revision.
fn needs_conversion(custom: &Custom, oldest: u64) -> bool {
    !is_stored_in_this_version(custom) || oldest <= custom.kind.revision
}

impl Api {
    /// The state to parse `path` with. An unknown resource may have a CRD that was just created, so that case waits for
    /// a read barrier.
    pub(super) async fn state_for_path(&self, path: &str) -> Arc<State> {
        let state = self.store.state();
        let mut is_unknown = false;
        let _ = Segments::parse(path, |group, version, plural| {
            is_unknown = !group.is_empty() && registry::find(&state, group, version, plural).is_none();
            None
        });
        if is_unknown && self.store.barrier().await.is_ok() {
            return self.store.state();
        }
        state
    }

    /// Converts stored objects to the request's version.
    pub(super) async fn convert_for_request(
        &self,
        call: &Call,
        items: Vec<Bytes>,
        oldest: u64,
    ) -> Result<Vec<Bytes>, ApiError> {
        let Some(custom) = call.custom.as_ref().filter(|custom| needs_conversion(custom, oldest)) else {
            return Ok(items);
        };
        let objects = items.iter().map(|item| decode(item)).collect::<Result<Vec<Value>, ApiError>>()?;
        let converted = self.convert_all(custom, objects, &call.memo).await?;
        converted.iter().map(encode_for_response).collect()
    }

    /// Converts objects to the version of `custom`, and applies its current defaults and pruning.
    async fn convert_all(
        &self,
        custom: &Custom,
        objects: Vec<Value>,
        memo: &ResponseCache,
    ) -> Result<Vec<Value>, ApiError> {
        let converted = self.with_webhooks(|_| convert(&custom.kind, objects.clone(), custom.row().version, memo));
        let mut converted = converted.await?;
        converted.iter_mut().for_each(|object| custom.refresh(object));
        Ok(converted)
    }

    /// Converts the response of a write to the request's version, and adds the version's deprecation warning.
    pub(super) async fn convert_response(&self, call: &Call, response: ApiResponse) -> Result<ApiResponse, ApiError> {
        let Some(custom) = call.custom.as_ref().filter(|_| response.code < 400) else { return Ok(response) };
        let mut response = response;
        response.warnings.extend(custom.version().deprecation.clone());
        let (wanted, kind) = (custom.row().api_version(), custom.row().kind);
        let is_read = matches!(call.verb, Verb::Get | Verb::List | Verb::Watch);
        if is_read || !response.content_type.is_empty() || is_stored_in_this_version(custom) {
            return Ok(response);
        }
        let mut body: Value = decode(&response.body)?;
        if body["kind"] == kind && body["apiVersion"] != wanted.as_str() {
            body = self.convert_all(custom, vec![body], &call.memo).await?.remove(0);
        } else if body["kind"] == custom.row().list_kind() {
            let items = body["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
            body["items"] = json!(self.convert_all(custom, items, &call.memo).await?);
        } else {
            return Ok(response);
        }
        let encoded = codec::encode(&body).map_err(|e| internal("the response cannot be encoded", &e))?;
        Ok(ApiResponse { body: encoded.into(), ..response })
    }

    /// Serves the descriptions of custom resources, from which bus clients build their kind rows; `None` for other
    /// paths.
    pub(super) fn serve_crds(&self, path: &str, state: &State) -> Option<Result<ApiResponse, ApiError>> {
        let rest = path.strip_prefix(DEFINITIONS_PATH)?;
        let definition = |custom: &Custom| kubus_proto::kinds::custom::of(custom.row()).map(|row| &row.definition);
        if rest.is_empty() {
            let kinds = registry::all(state);
            let customs = kinds.into_iter().filter_map(|kind| {
                let version = kind.common_version()?;
                Custom::new(kind, version)
            });
            let all: Vec<_> = customs.filter_map(|custom| definition(&custom)).collect();
            return Some(response::value(200, &all));
        }
        let parts: Vec<&str> = rest.trim_start_matches('/').split('/').collect();
        let [group, version, plural] = parts.as_slice() else { return None };
        let custom = registry::find(state, group, version, plural);
        let found = custom.as_ref().and_then(definition);
        Some(match found {
            Some(definition) => response::value(200, definition),
            // A bus client requests this before it watches.
            None if aggregation::find(state, &format!("/apis/{group}/{version}")).is_some() => {
                let text = format!(
                    "{plural}.{group} are served by an aggregated API server; watch them over HTTPS, for example with kubectl"
                );
                Err(ApiError::new(Reason::MethodNotAllowed, text))
            }
            None => Err(ApiError::unknown_path()),
        })
    }

    /// Converts a custom resource for a bus client that received it in another version.
    pub(super) async fn serve_conversion(&self, path: &str, body: &[u8]) -> Result<ApiResponse, ApiError> {
        let rest = path.strip_prefix(DEFINITIONS_PATH).unwrap_or_default();
        let parts: Vec<&str> = rest.trim_start_matches('/').split('/').collect();
        let [group, version, plural] = parts.as_slice() else { return Err(ApiError::unknown_path()) };
        let custom = registry::find(&self.store.state(), group, version, plural);
        let custom = custom.ok_or_else(ApiError::unknown_path)?;
        let object: Value = decode(body)?;
        if object["kind"] != custom.row().kind {
            return Err(ApiError::new(Reason::BadRequest, format!("the body is not a {}", custom.row().kind)));
        }
        response::value(200, &self.convert_all(&custom, vec![object], &ResponseCache::default()).await?.remove(0))
    }
}
