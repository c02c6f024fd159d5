//! Objects of custom kinds between the version they are stored in and the one a request speaks; and what the store
//! itself adds to definitions.

use super::call::{Call, decode};
use super::{Api, RETRY_AFTER_SECONDS, internal, response};
use crate::aggregation;
use crate::crd::{convert, registry};
use crate::objects::encode_for_response;
use crate::webhook::memo::{Memo, Stop};
use bytes::Bytes;
use kubus_proto::kinds::custom::DEFINITIONS_PATH;
use kubus_proto::kinds::custom_resource_definition::ROW;
use kubus_proto::path::ResourcePath;
use kubus_proto::{ApiError, ApiResponse, Reason, Verb, codec};
use kubus_storage::state::{Action, Key, Op, Require, State};
use kubus_validation::custom::Custom;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::sync::Arc;

impl Call {
    /// A stored object as this request sees it.
    pub(super) fn to_request_version(&self, stored: Value) -> Result<Value, Stop> {
        let Some(custom) = &self.custom else { return Ok(stored) };
        let wanted = custom.row().api_version();
        let mut seen = if stored["apiVersion"] == wanted.as_str() {
            stored
        } else {
            convert(&custom.kind, vec![stored], custom.row().version, &self.memo)?.remove(0)
        };
        custom.refresh(&mut seen);
        Ok(seen)
    }

    /// An object of this request as it is stored.
    pub(super) fn to_storage_version<'a>(&self, object: &'a Value) -> Result<Cow<'a, Value>, Stop> {
        match &self.custom {
            Some(custom) if custom.kind.storage != custom.row().version => {
                let stored = convert(&custom.kind, vec![object.clone()], &custom.kind.storage, &self.memo)?;
                Ok(Cow::Owned(stored.into_iter().next().unwrap_or_default()))
            }
            _ => Ok(Cow::Borrowed(object)),
        }
    }

    /// The definition by which an object of a custom kind was read must be the same when it is stored: the check of it is
    /// part of the transaction. A webhook may take its time, and an object that came behind the end of its definition would
    /// be there again with the next one of that name. 503 where it has changed: asked again, the request is read anew.
    pub(super) fn require_crd(&self, state: &State) -> Result<Option<Op>, ApiError> {
        let Some(custom) = &self.custom else { return Ok(None) };
        let (key, revision) = (Key::new(ROW.resource_key(), "", custom.kind.name.as_str()), custom.kind.revision);
        if state.get(&key).is_some_and(|definition| definition.revision == revision) {
            return Ok(Some(Op { key, require: Require::revision(revision), action: Action::Check }));
        }
        let text = format!("the definition {} has changed meanwhile; please try again", custom.kind.name);
        Err(ApiError {
            retry_after_seconds: Some(RETRY_AFTER_SECONDS),
            ..ApiError::new(Reason::ServiceUnavailable, text)
        })
    }
}

/// Whether stored objects are all in the version that `custom` shows.
fn is_stored_as_shown(custom: &Custom) -> bool {
    custom.kind.storage == custom.row().version && !custom.kind.is_mixed
}

/// Whether stored objects must be looked at before `custom` can show them: they may be of another version, or from before
/// the definition became what it is. `oldest` is the first revision among them.
fn must_be_made(custom: &Custom, oldest: u64) -> bool {
    !is_stored_as_shown(custom) || oldest <= custom.kind.revision
}

impl Api {
    /// The state in which a path can be read: one that is not known here may be of a kind that was defined just now.
    pub(super) async fn state_with(&self, path: &str) -> Arc<State> {
        let state = self.store.state();
        if ResourcePath::parse(path).is_some() {
            return state;
        }
        let mut is_unknown = false;
        let _ = ResourcePath::parse_with(path, |group, version, plural| {
            is_unknown = !group.is_empty() && registry::find(&state, group, version, plural).is_none();
            None
        });
        if is_unknown && self.store.barrier().await.is_ok() {
            return self.store.state();
        }
        state
    }

    /// Stored objects of a call's kind as the call sees them.
    pub(super) async fn shown(&self, call: &Call, items: Vec<Bytes>, oldest: u64) -> Result<Vec<Bytes>, ApiError> {
        let Some(custom) = call.custom.as_ref().filter(|custom| must_be_made(custom, oldest)) else { return Ok(items) };
        let objects = items.iter().map(|item| decode(item)).collect::<Result<Vec<Value>, ApiError>>()?;
        let made = self.convert_all(custom, objects, &call.memo).await?;
        made.iter().map(encode_for_response).collect()
    }

    /// Converts objects to the version of `custom`, and applies its current defaults and pruning.
    async fn convert_all(&self, custom: &Custom, objects: Vec<Value>, memo: &Memo) -> Result<Vec<Value>, ApiError> {
        let converted = self.with_webhooks(|_| convert(&custom.kind, objects.clone(), custom.row().version, memo));
        let mut converted = converted.await?;
        converted.iter_mut().for_each(|object| custom.refresh(object));
        Ok(converted)
    }

    /// The answer to a write, in the version of the request.
    pub(super) async fn answered(&self, call: &Call, response: ApiResponse) -> Result<ApiResponse, ApiError> {
        let Some(custom) = call.custom.as_ref().filter(|_| response.code < 400) else { return Ok(response) };
        let mut response = response;
        response.warnings.extend(custom.version().deprecation.clone());
        let (wanted, kind) = (custom.row().api_version(), custom.row().kind);
        if matches!(call.verb, Verb::Get | Verb::List | Verb::Watch) || is_stored_as_shown(custom) {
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
        let encoded = codec::encode(&body).map_err(|e| internal("an answer cannot be encoded", &e))?;
        Ok(ApiResponse { body: encoded.into(), ..response })
    }

    /// Definitions of custom kinds, for those that must know their rows; none for a path that is about something else.
    pub(super) fn definitions(&self, path: &str, state: &State) -> Option<Result<ApiResponse, ApiError>> {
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
            // Who watches asks here first.
            None if aggregation::find(state, &format!("/apis/{group}/{version}")).is_some() => {
                let text = format!(
                    "{plural}.{group} are served by an aggregated API server; watch them over HTTPS, for example with kubectl"
                );
                Err(ApiError::new(Reason::MethodNotAllowed, text))
            }
            None => Err(super::call::nothing_here()),
        })
    }

    /// Makes the objects of a custom kind those of one version, for whoever heard them in another one on the bus.
    pub(super) async fn convert_for(&self, path: &str, body: &[u8]) -> Result<ApiResponse, ApiError> {
        let rest = path.strip_prefix(DEFINITIONS_PATH).unwrap_or_default();
        let parts: Vec<&str> = rest.trim_start_matches('/').split('/').collect();
        let [group, version, plural] = parts.as_slice() else { return Err(super::call::nothing_here()) };
        let custom = registry::find(&self.store.state(), group, version, plural);
        let custom = custom.ok_or_else(super::call::nothing_here)?;
        let object: Value = decode(body)?;
        if object["kind"] != custom.row().kind {
            return Err(ApiError::new(Reason::BadRequest, format!("the body is not a {}", custom.row().kind)));
        }
        response::value(200, &self.convert_all(&custom, vec![object], &Memo::default()).await?.remove(0))
    }
}
