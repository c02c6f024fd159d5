//! delete of one object, immediate or graceful.

use super::call::Call;
use super::commit::{Decision, Written};
use super::graceful_deletion::{self, Removal};
use super::options::DeleteOptions;
use super::strategy::StorageStrategy;
use super::{Api, metadata, response};
use crate::admission;
use crate::admission::dynamic::Operation;
use crate::objects::{decode_stored, encode_for_response, encode_for_store};
use jiff::Timestamp;
use kubus_proto::{ApiError, ApiResponse, KindRow, clock};
use kubus_storage::state::{Action, Key, Object, Op, RequestId, Require, State};
use std::sync::Arc;

impl Api {
    /// Serves a DELETE. Responds with the object if it remains or its kind returns deleted objects, and otherwise with
    /// a `Status`.
    pub(super) async fn delete(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let options = DeleteOptions::parse(&call.query, &call.optional_value()?)?;
        let (written, warnings) = self.remove(call, call.request_id(), &options).await?;
        let gone = written.is_deletion();
        let (row, storage) = (call.row(), StorageStrategy::of(call.row()));
        if let Written::Changed(entry) = &written
            && gone
            && !storage.returns_deleted_object
        {
            let uid = entry.before.as_ref().map_or("", |object| object.uid.as_str());
            return Ok(ApiResponse { warnings, ..response::success(200, row, &call.path.name, uid)? });
        }
        Ok(ApiResponse { warnings, ..response::bytes(200, (storage.redact)(self, call, written.bytes())?) })
    }

    /// Authorizes, admits and commits the deletion. Returns the result and the warnings.
    pub(super) async fn remove(
        &self,
        call: &Call,
        id: RequestId,
        options: &DeleteOptions,
    ) -> Result<(Written, Vec<String>), ApiError> {
        let key = call.key();
        let mut warnings = Vec::new();
        let decide = |state: &State| {
            call.authorize(state)?;
            let current = state.get(&key).ok_or_else(|| call.not_found())?;
            if admission::has_delete_hook(&call.path, state) {
                let old = call.to_request_version(decode_stored(current)?)?;
                warnings = admission::review_delete(&call.admission(Operation::Delete, &old, options.dry_run, state))?;
            }
            Ok(decide(call.row(), &key, current, options, clock::now())?)
        };
        let lock = StorageStrategy::of(call.row()).shared_lock(call.row()).unwrap_or_else(|| key.clone());
        let written = self.commit(id, &[lock], decide).await?;
        Ok((written, warnings))
    }
}

/// Decides the deletion of the stored object `current`.
pub(super) fn decide(
    row: &KindRow,
    key: &Key,
    current: &Arc<Object>,
    options: &DeleteOptions,
    now: Timestamp,
) -> Result<Decision, ApiError> {
    let mut old = decode_stored(current)?;
    (StorageStrategy::of(row).prepare_delete)(&mut old, now);
    let requested = |text: &Option<String>| text.clone().unwrap_or_default();
    metadata::preconditions(row, &key.name, &requested(&options.uid), &requested(&options.resource_version), &old)?;
    let action = match graceful_deletion::remove(row, &old, options, now) {
        Removal::Pending => return Ok(Decision::Keep(current.clone())),
        Removal::Now if options.dry_run => return Ok(Decision::Keep(current.clone())),
        Removal::Marked(new) | Removal::MarkedAndNow(new) if options.dry_run => {
            return Ok(Decision::DryRun(encode_for_response(&new)?));
        }
        Removal::Now => Action::Delete,
        Removal::MarkedAndNow(new) => {
            let action = Action::Put(encode_for_store(row, &new)?);
            return Ok(Decision::Write(vec![
                Op { key: key.clone(), require: Require::revision(current.revision), action },
                Op { key: key.clone(), require: Require::default(), action: Action::Delete },
            ]));
        }
        Removal::Marked(new) => Action::Put(encode_for_store(row, &new)?),
    };
    Ok(Decision::Write(vec![Op { key: key.clone(), require: Require::revision(current.revision), action }]))
}
