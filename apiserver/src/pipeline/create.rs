//! The path of a create, top to bottom. [`Api::handle`] has authenticated the request.

use super::call::{Call, refuse_terminating};
use super::commit::Decision;
use super::field_manager::{New, Ownership};
use super::strategy::{Part, StorageStrategy};
use super::{Api, metadata, response};
use crate::admission::dynamic::Operation;
use crate::admission::{self, Request};
use crate::objects::{encode_for_response, encode_for_store, key_of, name_of};
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, ApiResponse, KindRow, clock, names, rng};
use kubus_schema::managed_fields;
use kubus_storage::state::{Action, Key, Op, Require, State};
use serde_json::{Value, json};

/// How many names `generateName` tries, as in Kubernetes.
const NAME_ATTEMPTS: usize = 8;

/// Returns the writes that go with the creation of an object in a state.
type SideEffects<'a> = dyn Fn(&Value, &State) -> Result<Vec<Op>, ApiError> + Sync + 'a;

impl Api {
    /// Serves a POST to a collection.
    pub(super) async fn create(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let ownership = call.ownership(Part::Whole, false)?;
        self.create_object(call, New::sent(call.value()?), &ownership).await
    }

    /// Stores a new object, from a POST, a PUT or a server-side apply, and responds with it.
    pub(super) fn create_object<'a>(
        &'a self,
        call: &'a Call,
        new: New,
        ownership: &'a Ownership,
    ) -> impl Future<Output = Result<ApiResponse, ApiError>> + 'a {
        self.create_with(call, new, ownership, None, &|_, _| Ok(Vec::new()))
    }

    /// The same for an undo: with the `status` of finished work, and with writes to other objects in the same commit.
    pub(super) async fn create_with(
        &self,
        call: &Call,
        New { object: mut sent, owners }: New,
        ownership: &Ownership,
        status: Option<&Value>,
        side_effects: &SideEffects<'_>,
    ) -> Result<ApiResponse, ApiError> {
        let (row, strategy, storage) = (call.row(), call.strategy(), StorageStrategy::of(call.row()));
        let dry_run = call.query.dry_run(call.options_kind())?;
        refuse_terminating(call.custom.as_ref())?;
        metadata::address(&call.path, &mut sent)?;
        let name = name_of(&sent).to_owned();

        // 1. Authorize, before any error can tell the caller something about the object.
        self.authorize(|state| call.authorize_named(state, &name)).await?;

        // 2. Decode.
        let mut warnings = call.decode_object(&call.path, call.verb, &mut sent, call.query.field_validation()?)?;

        // Steps 3 to 5 start over after each webhook call, with the same uid, time and generated name.
        let inputs = metadata::CreateInputs { now: clock::now(), uid: rng::uuid(), seed: rng::random() };
        let admitted = self.with_webhooks(|state| {
            let mut object = if admission::has_dynamic_plugin(state) { sent.clone() } else { sent.take() };
            let request =
                Request { seed: inputs.seed, ..call.admission(Operation::Create, &Value::Null, dry_run, state) };

            // 3. Default. The caller owns the defaults, but not what admission adds.
            strategy.default(&mut object);
            let managed = ownership.created(&object, owners.clone());
            metadata::prepare_create(&mut object, &inputs)?;

            // 4. Mutate.
            let mut warnings = admission::mutate(&request, &mut object)?;
            admission::prepare_create(&request, &mut object)?;
            if let Some(status) = status {
                object["status"] = status.clone();
            }
            (storage.set_requester)(&mut object, &call.caller.user);
            (storage.stamp)(&mut object, &Value::Null, inputs.now);
            strategy.canonicalize(&mut object);

            // 5. Validate.
            refuse_invalid(row, &object, strategy.validate(&object))?;
            warnings.extend(admission::validate(&request, &object)?);
            warnings.extend(strategy.warnings(&object));
            managed_fields::put(&mut object, managed);
            Ok((object, warnings))
        });
        let (mut object, admission_warnings) = admitted.await?;
        warnings.extend(admission_warnings);

        // 6. Commit. This step starts over if the transaction conflicts with another one.
        let lock =
            storage.shared_lock(row).or_else(|| admission::quota_lock(Operation::Create, &call.path, &self.current()));
        let mut commit_warnings = Vec::new();
        let written = self.commit(call.request_id(), lock.as_slice(), |state| {
            let mut key = key_of(row, &object);
            if name.is_empty() && state.get(&key).is_some() {
                key.name = generate_free_name(row, &object, &key, state)?;
                object["metadata"]["name"] = json!(key.name);
            }
            let mut ops = Vec::from_iter(call.require_crd(state)?);
            let request = call.admission(Operation::Create, &Value::Null, dry_run, state);
            let (admission_ops, warnings) = admission::commit(&request, &object)?;
            ops.extend(admission_ops);
            commit_warnings = warnings;
            if state.get(&key).is_some() {
                return Err(ApiError::already_exists(row.group, row.plural, &name).into());
            }
            let completed = storage.complete.map_or(Ok(None), |complete| complete(self, state, &object))?;
            let object = completed.as_ref().unwrap_or(&object);
            let draft = encode_for_store(row, &*call.to_storage_version(object)?)?;
            if dry_run {
                return Ok(Decision::DryRun(encode_for_response(object)?));
            }
            ops.extend(side_effects(object, state)?);
            ops.push(Op { key, require: Require::absent(), action: Action::Put(draft) });
            Ok(Decision::Write(ops))
        });
        let written = (storage.redact)(self, call, written.await?.bytes())?;
        warnings.extend(commit_warnings);
        Ok(ApiResponse { warnings, ..response::bytes(201, written) })
    }
}

/// Fails with 422 if there are causes.
pub(super) fn refuse_invalid(row: &KindRow, object: &Value, causes: Vec<Cause>) -> Result<(), ApiError> {
    if causes.is_empty() { Ok(()) } else { Err(ApiError::invalid(row.group, row.kind, name_of(object), causes)) }
}

/// Generates another name from `generateName`, for an object whose `key` is taken.
fn generate_free_name(row: &KindRow, object: &Value, key: &Key, state: &State) -> Result<String, ApiError> {
    let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default();
    let is_taken = |name: &str| state.get(&Key::new(&*key.resource, &*key.namespace, name)).is_some();
    let free = names::generate_free(prefix, NAME_ATTEMPTS - 1, rng::random, is_taken);
    free.map_err(|taken| ApiError::no_free_name(row.group, row.plural, &taken))
}
