//! create: a new object, decoded, defaulted, admitted, validated, named.

use super::call::{Call, refuse_terminating};
use super::commit::Decision;
use super::consult::{ROUNDS_LIMIT, Stop};
use super::custom_kinds::{definitions_line, is_definition};
use super::ownership::{New, Owners, Ownership};
use super::revise::Part;
use super::{Api, admission, allocation, answer, internal, metadata, surroundings};
use crate::behaviour::certificate_signing_request;
use crate::custom::definition::settle;
use crate::dynamic::{Objects, Operation};
use crate::managed_fields;
use crate::state::{Action, Draft, Key, Op, Require, State};
use bytes::Bytes;
use kubus_proto::kinds::{mutating_webhook_configuration, namespace, validating_webhook_configuration};
use kubus_proto::request::OBJECT_LIMIT_BYTES;
use kubus_proto::status::Cause;
use kubus_proto::{ApiError, ApiResponse, KindRow, Reason, chance, codec, names};
use serde_json::{Value, json};

/// Group of requests for certificates.
const CERTIFICATES: &str = "certificates.k8s.io";
/// How many names are made where those before are taken, as in Kubernetes.
const NAME_ATTEMPTS: usize = 8;

impl Api {
    /// Stores the object that is sent and answers with it.
    pub(super) async fn create(&self, call: &Call) -> Result<ApiResponse, ApiError> {
        let ownership = call.ownership(Part::Whole, false)?;
        self.create_as(call, New::sent(call.value()?), &ownership).await
    }

    /// Stores a new object and answers with it.
    pub(super) async fn create_as(
        &self,
        call: &Call,
        new: New,
        ownership: &Ownership,
    ) -> Result<ApiResponse, ApiError> {
        let dry = call.query.dry_run(call.options_kind())?;
        let New { mut object, owners } = new;
        let row = call.row();
        // An apply creates, too, though its verb is another.
        refuse_terminating(call.custom.as_ref())?;
        metadata::address(&call.path, &mut object)?;
        let name = object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        // Nothing is said about the object, nor done for it, before its sender may create one.
        self.authorized(|state| call.authorize_named(state, &name)).await?;
        let validation = call.query.field_validation()?;
        let mut warnings = call.receive(&call.path, call.verb, &mut object, validation)?;
        let (mut object, advice) = self.prepare(call, object, owners, ownership, dry).await?;
        let line = if is_definition(row) {
            Some(definitions_line())
        } else {
            surroundings::line(row, &object, &self.store.state())
        };
        warnings.extend(advice);
        warnings.extend(call.conduct().warnings(&object));
        let mut draft = None;
        let mut advice = Vec::new();
        let written = self.commit(call.request_id(), line.as_slice(), |state| {
            let mut around: Vec<Op> = home(row, &object, state)?.into_iter().chain(call.definition(state)?).collect();
            advice = surroundings::secure(row, &object, state)?;
            call.guard(state, None, &object)?;
            let key = key_of(row, &object);
            if state.get(&key).is_some() {
                if !name.is_empty() {
                    return Err(ApiError::already_exists(row.group, row.plural, &name).into());
                }
                let prefix = object["metadata"]["generateName"].as_str().unwrap_or_default();
                let is_taken = |name: &str| state.get(&Key::new(&*key.resource, &*key.namespace, name)).is_some();
                let free = names::generate_free(prefix, NAME_ATTEMPTS - 1, chance::random, is_taken);
                let free = free.map_err(|taken| ApiError::no_free_name(row.group, row.plural, &taken))?;
                object["metadata"]["name"] = json!(free);
                draft = None;
            }
            if self.fill_token_secret(row, state, &mut object)? {
                draft = None;
            }
            if is_definition(row) {
                settle(&mut object, state, chance::now());
                draft = None;
            }
            around.extend(surroundings::charge(row, &object, state)?);
            let draft = match &draft {
                Some(draft) => draft,
                None => draft.insert(encode(row, &*call.stored(&object)?)?),
            };
            if dry {
                return Ok(allocation::allocate(row, state, Decision::Tried(tried(&object)?))?);
            }
            let put = Op { key: key_of(row, &object), require: Require::absent(), action: Action::Put(draft.clone()) };
            Ok(allocation::allocate(row, state, Decision::Write(around.into_iter().chain([put]).collect()))?)
        });
        let written = written.await?;
        warnings.extend(advice);
        Ok(ApiResponse { warnings, ..answer::bytes(201, self.without_token(call, written.bytes())?) })
    }
}

impl Api {
    /// Everything that happens to a new object before it meets the state, and what is said about it. It is made anew from
    /// what was sent whenever a webhook had to be asked, with the same name and time.
    async fn prepare(
        &self,
        call: &Call,
        mut sent: Value,
        owners: Owners,
        ownership: &Ownership,
        dry_run: bool,
    ) -> Result<(Value, Vec<String>), ApiError> {
        let birth = metadata::Birth { now: chance::now(), uid: chance::uuid(), seed: chance::random() };
        for _ in 0..ROUNDS_LIMIT {
            let state = self.store.state();
            let asks = may_ask(call, &state);
            let mut object = if asks { sent.clone() } else { std::mem::take(&mut sent) };
            match prepare(call, &mut object, owners.clone(), ownership, &birth, dry_run, &state) {
                Ok(warnings) => return Ok((object, warnings)),
                Err(Stop::Refused(error)) => return Err(error),
                Err(Stop::Ask(inquiry)) if asks => self.inquire(inquiry, &state).await,
                Err(Stop::Ask(_)) => return Err(internal("there is no webhook to ask", &call.path.row.plural)),
            }
        }
        Err(internal("webhooks were asked without end", &call.path.row.plural))
    }
}

/// Whether a decision on this state may have to wait for a webhook: one that admits, or one that converts a custom kind.
fn may_ask(call: &Call, state: &State) -> bool {
    let configurations = [&mutating_webhook_configuration::ROW, &validating_webhook_configuration::ROW];
    call.custom.is_some()
        || configurations.iter().any(|row| state.list(&row.resource_key(), None, None).next().is_some())
}

/// What happens to a new object on one state; gives warnings.
fn prepare(
    call: &Call,
    object: &mut Value,
    owners: Owners,
    ownership: &Ownership,
    birth: &metadata::Birth,
    dry_run: bool,
    state: &State,
) -> Result<Vec<String>, Stop> {
    let (row, conduct) = (call.row(), call.conduct());
    conduct.default(object);
    let managed = ownership.created(object, owners);
    metadata::prepare_create(object, birth)?;
    let admit = |object: &mut Value| {
        let account = surroundings::account(row, object, state)?;
        admission::admit_create(row, object, birth.seed, &account)?;
        surroundings::fill(row, object, state)
    };
    admit(object)?;
    let remarks = call.mutate(Operation::Create, object, &Value::Null, dry_run, state)?;
    if remarks.changed {
        // A container that a webhook adds gets its token and its limits, too.
        admit(object)?;
    }
    let mut warnings = remarks.warnings;
    conduct.prepare_create(object);
    if row.group == CERTIFICATES && row.plural == "certificatesigningrequests" {
        certificate_signing_request::ask_as(object, &call.caller.user);
    }
    conduct.canonicalize(object);
    refuse(row, object, conduct.validate(object))?;
    surroundings::measure(row, object, state)?;
    let objects = Objects { new: object, old: &Value::Null };
    warnings.extend(call.review(Operation::Create, objects, dry_run, state)?.warnings);
    managed_fields::put(object, managed);
    Ok(warnings)
}

/// 422 where there are causes.
pub(super) fn refuse(row: &KindRow, object: &Value, causes: Vec<Cause>) -> Result<(), ApiError> {
    if causes.is_empty() {
        return Ok(());
    }
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    Err(ApiError::invalid(row.group, row.kind, name, causes))
}

/// What a tried-out object looks like.
pub(super) fn tried(object: &Value) -> Result<Bytes, ApiError> {
    Ok(codec::encode(object).map_err(|e| internal("an object cannot be encoded", &e))?.into())
}

/// The object as it is stored; 413 where it is too large. Managed fields are left out before an object is refused for
/// what the server itself adds to it.
pub(super) fn encode(row: &KindRow, object: &Value) -> Result<Draft, ApiError> {
    let draft = Draft::encode(row, object).map_err(|e| ApiError::new(Reason::BadRequest, e.to_string()))?;
    if draft.bytes.len() > OBJECT_LIMIT_BYTES {
        let mut bare = object.clone();
        if !managed_fields::take(&mut bare).is_null() {
            return encode(row, &bare);
        }
        let message = format!("Request entity too large: limit is {OBJECT_LIMIT_BYTES}");
        return Err(ApiError::new(Reason::RequestEntityTooLarge, message));
    }
    Ok(draft)
}

fn key_of(row: &KindRow, object: &Value) -> Key {
    let text = |key: &str| object["metadata"][key].as_str().unwrap_or_default();
    Key::new(row.resource_key(), text("namespace"), text("name"))
}

/// The namespace of a new object must be there and stay: the check of it is part of the transaction.
fn home(row: &KindRow, object: &Value, state: &State) -> Result<Option<Op>, ApiError> {
    if !row.namespaced {
        return Ok(None);
    }
    let name = object["metadata"]["namespace"].as_str().unwrap_or_default();
    let key = Key::new(namespace::ROW.resource_key(), "", name);
    let home = state.get(&key).ok_or_else(|| ApiError::not_found("", "namespaces", name))?;
    if home.selectable().fields.get("status.phase").is_some_and(|phase| phase == "Terminating") {
        let own = object["metadata"]["name"].as_str().unwrap_or_default();
        let why = format!("unable to create new content in namespace {name} because it is being terminated");
        let cause = Cause {
            reason: "NamespaceTerminating".to_owned(),
            message: format!("namespace {name} is being terminated"),
            field: "metadata.namespace".to_owned(),
        };
        return Err(ApiError { causes: vec![cause], ..ApiError::forbidden(row.group, row.plural, own, &why) });
    }
    Ok(Some(Op { key, require: Require::revision(home.revision), action: Action::Check }))
}
