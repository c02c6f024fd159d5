//! Builds the results of an atomic apply from the change log, so that a retry gets the same ones.

use super::item::Target;
use crate::pipeline::call::decode;
use crate::pipeline::strategy::StorageStrategy;
use crate::pipeline::{Api, internal, response};
use kubus_proto::atomic::{Effect, WriteResult};
use kubus_proto::{ApiError, Verb};
use kubus_storage::state::{Key, State};
use kubus_validation::convert;
use serde_json::Value;
use std::ops::Range;

/// A part of the change log of one state.
pub struct Span<'a> {
    /// The state.
    pub state: &'a State,
    /// From the revision before the first change to that of the last.
    pub revisions: Range<u64>,
}

impl<'a> Span<'a> {
    /// The changes of one transaction, which have consecutive revisions.
    pub fn of(state: &'a State, changes: &[(Key, u64)]) -> Self {
        let (first, last) = (changes.first(), changes.last());
        let revisions = first.zip(last).map(|((_, first), (_, last))| first - 1..*last);
        Self { state, revisions: revisions.unwrap_or(state.revision()..state.revision()) }
    }
}

impl Api {
    /// The result of one write, in the API version of its request.
    pub(super) async fn write_result(&self, target: &Target, span: &Span<'_>) -> Result<WriteResult, ApiError> {
        let Target { call, key, .. } = target;
        let at = |revision| {
            span.state.object_at(key, revision).map_err(|e| internal("a change is no longer in the log", &e))
        };
        let (before, after) = (at(span.revisions.start)?, at(span.revisions.end)?);
        let Some(after) = after else { return Ok(WriteResult { effect: Effect::Deleted, object: Value::Null }) };
        let effect = match before {
            Some(before) if before.revision == after.revision => Effect::Unchanged,
            Some(before) if before.uid == after.uid => Effect::Configured,
            _ => Effect::Created,
        };
        // Permission to create, delete or scale an object does not include reading it.
        let may_see = match call.verb {
            Verb::Create => effect == Effect::Created,
            Verb::Update | Verb::Patch => call.path.subresource != "scale",
            _ => false,
        };
        if !may_see {
            return Ok(WriteResult { effect, object: Value::Null });
        }
        let bytes = (StorageStrategy::of(call.row()).redact)(self, call, after.bytes.clone())?;
        let converted = self.convert_response(call, response::bytes(200, bytes)).await;
        Ok(WriteResult { effect, object: decode(&convert::answer(&call.path, call.verb, converted)?.body)? })
    }
}
