//! Undo: works out the object to write from history, and hands it to the ordinary update or create.

use super::visible::Visible;
use super::{
    UNREADABLE, bad, call_of, confinement, data_loss, grant, is_by_controller, latest_horizon, lost_fields, missing,
    object, unreadable,
};
use crate::history::data_loss::Change;
use crate::history::finished::{self, Work};
use crate::history::managers::{self, Tool, UNDO_MANAGER};
use crate::history::past::Point;
use crate::history::restore::{Source, is_terminating};
use crate::history::set::{CRDS, NAMESPACES};
use crate::history::volumes::Rebinding;
use crate::history::{decode, diff, references, restore, time};
use crate::own_kinds::Purpose;
use crate::own_kinds::bookkeeping::is_record_of_cluster;
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::{Call, PathCall};
use crate::pipeline::field_manager::New;
use crate::pipeline::options::Query;
use crate::pipeline::strategy::Part;
use crate::pipeline::update::UpdateOptions;
use crate::pipeline::{Api, commit, response};
use bytes::Bytes;
use kubus_proto::path::{ResourcePath, encode};
use kubus_proto::request::Method;
use kubus_proto::{ApiError, ApiRequest, ApiResponse, Reason, Verb};
use kubus_storage::history::{Class, Filter, Reader, Record};
use kubus_storage::state::{Key, State};
use serde_json::Value;
use std::sync::Arc;

/// How often an undo starts over because a controller changed the object meanwhile.
const ATTEMPTS: usize = 5;
/// The classes whose changes an undo takes back.
const USERS: [Class; 2] = [Class::User, Class::ServiceAccount];

/// The object that an undo writes.
pub(super) struct Wanted {
    /// In the request's version, without what the server sets.
    pub object: Value,
    /// The version that it goes back to, with its managed fields.
    earlier: Arc<Value>,
    /// The version that it replaces; null if there is none.
    current: Value,
    /// The status that a restored Job or pod keeps, so that it does not repeat its work.
    status: Option<Value>,
    warnings: Vec<String>,
    rebinding: Rebinding,
}

/// The `fieldManager` parameter for the writes of an undo.
pub(super) fn manager_parameter(query: &Query) -> String {
    let manager = Some(query.text("fieldManager")).filter(|manager| !manager.is_empty()).unwrap_or(UNDO_MANAGER);
    format!("fieldManager={}", encode(manager))
}

/// The update of the object that `read` gets, or its create if it does not exist.
pub(super) fn write_call(path: &PathCall, read: &Call, query: &Query, state: &State) -> Result<Call, ApiError> {
    let exists = state.get(&read.key()).is_some();
    let (method, name) = if exists { (Method::Put, read.path.name.as_str()) } else { (Method::Post, "") };
    let mut request = ApiRequest::new(method, ResourcePath::of(read.row(), &read.path.namespace, name, ""));
    let dry_run = query.all("dryRun").map(|value| format!("&dryRun={}", encode(value)));
    request.query = std::iter::once(manager_parameter(query)).chain(dry_run).collect();
    call_of(path, request, state)
}

impl Api {
    /// Reverts the object that `read` gets, with `write`. Responds with 201 if it had been deleted.
    pub(super) async fn undo(
        &self,
        path: &PathCall,
        read: &Call,
        write: &Call,
        query: &Query,
    ) -> Result<ApiResponse, ApiError> {
        let to = Some(query.text("to")).filter(|to| !to.is_empty()).map(|to| Point::read("to", to)).transpose()?;
        let state = self.store.state();
        // A retry must not undo the undo.
        let committed = state.committed_changes(&write.request_id()).and_then(|mut changes| changes.pop());
        if let Some((_, revision)) = committed.filter(|(key, _)| *key == read.key()) {
            let entry = commit::entry(&state, Some(revision))?;
            let response = response::bytes(if entry.before.is_none() { 201 } else { 200 }, entry.published());
            return self.convert_response(write, response).await;
        }
        write.authorize(&state)?;
        match Purpose::from_row(read.row()) {
            Some(Purpose::Operation) => {
                return Err(bad("an operation cannot be undone; cancel it, or create a new one"));
            }
            Some(Purpose::Record) => return Err(bad(format!("Kubus maintains {} itself", subject(read)))),
            Some(Purpose::Settings) | None => {}
        }
        let is_record = read.row().kind == "ConfigMap" && is_record_of_cluster(&read.path.namespace, &read.path.name);
        // Its last version is still right after a deletion.
        if is_record && (to.is_some() || write.verb == Verb::Update) {
            return Err(bad(format!(
                "Kubus maintains {} itself, and an earlier version would be wrong",
                subject(read)
            )));
        }
        let mut first_seen = None;
        for _ in 0..ATTEMPTS {
            let (reader, call) = (self.history()?, read.clone());
            let state = reader.state().clone();
            let (source, seen) = run_blocking(UNREADABLE, move || source(&call, to, &reader)).await??;
            let is_update = state.get(&read.key()).is_some();
            if *first_seen.get_or_insert(seen) != seen || is_update != (write.verb == Verb::Update) {
                break;
            }
            let wanted = self.wanted(read, source, query, &state).await?;
            let mut after = wanted.object.clone();
            after["metadata"]["uid"] = wanted.current["metadata"]["uid"].clone();
            let changes = [(read.key(), Change { before: wanted.current.clone(), after })].into();
            let losses = self.data_losses(&read.caller, &read.access, changes, state).await?;
            data_loss::require_consent(&losses, query)?;
            if let Some(mut response) = self.write_wanted(read, write, &wanted).await? {
                response.warnings.extend(data_loss::warning(&losses));
                let needed = missing::new_references(&wanted.current, &wanted.object);
                response.warnings.extend(missing::warnings(path, &needed, &self.current()));
                let tool = Tool::of(&wanted.current).or_else(|| Tool::of(&wanted.object));
                response.warnings.extend(tool.map(|tool| tool.warning(&subject(read))));
                response.warnings.extend(empty_warning(&read.key()).filter(|_| !is_update));
                return self.convert_response(write, response).await;
            }
        }
        Err(conflict(read, "the object was changed during the undo; check its history and try again"))
    }

    /// Works out the object that takes `source` back in `state`.
    pub(super) async fn wanted(
        &self,
        read: &Call,
        source: Source,
        query: &Query,
        state: &State,
    ) -> Result<Wanted, ApiError> {
        let row = read.row();
        let current = match state.get(&read.key()) {
            Some(current) => self.in_request_version(read, &current.bytes).await?,
            None => Value::Null,
        };
        let lost = self.lost_fields(read, &source, &current).await?;
        let mut warnings = Vec::from_iter(lost_fields::require_force(&subject(read), &lost, query)?);
        let mut object = current.clone();
        let mut earlier = Value::Null;
        match source {
            Source::Changes(changes) => {
                for (before, after) in changes {
                    earlier = self.in_request_version(read, &before).await?;
                    object = diff::revert(&earlier, &self.in_request_version(read, &after).await?, &object);
                }
            }
            Source::Version(bytes, warning) => {
                earlier = self.in_request_version(read, &bytes).await?;
                object.clone_from(&earlier);
                warnings.extend(warning);
                if current.is_null() {
                    restore::forget_assigned(row, &mut object);
                } else {
                    restore::keep_assigned(row, &mut object, &current);
                }
            }
        }
        confinement::check(row, &current, &object, state, query)?;
        warnings.extend(references::mend(&mut object, &current, state));
        warnings.extend(restore::refresh(row, &mut object, &current, state));
        warnings.extend(managers::replaced_warning(&object).filter(|_| current.is_null()));
        let rebinding = self.rebinding(row, &mut object, &earlier, &current).await?;
        warnings.extend(rebinding.warning.clone());
        let earlier = Arc::new(earlier);
        let work = if current.is_null() { self.finished_work(read, &earlier).await? } else { Work::default() };
        warnings.extend(work.warning.map(str::to_owned));
        Ok(Wanted { object, earlier, current, status: work.status, warnings, rebinding })
    }

    /// What the deleted object had done, of which `earlier` is a version.
    async fn finished_work(&self, read: &Call, earlier: &Arc<Value>) -> Result<Work, ApiError> {
        let row = read.row();
        if !finished::runs_once(row) {
            return Ok(Work::default());
        }
        let key = read.key();
        let earlier = earlier.clone();
        let reader = self.store.history();
        run_blocking(UNREADABLE, move || Work::find(row, &key, &earlier, &reader)).await?
    }

    /// Returns `None` if the object has changed since `wanted` was worked out.
    pub(super) async fn write_wanted(
        &self,
        read: &Call,
        write: &Call,
        Wanted { object, earlier, current, status, warnings, rebinding }: &Wanted,
    ) -> Result<Option<ApiResponse>, ApiError> {
        let new = || New::restored(object.clone(), earlier);
        let mut response = if current.is_null() {
            let ownership = write.ownership(Part::Whole, false)?;
            self.create_with(write, new(), &ownership, status.as_ref(), &|claim, state| rebinding.ops(claim, state))
                .await?
        } else {
            let (options, mut is_stale) = (UpdateOptions::parse(write, Part::Whole, false)?, false);
            // This runs on the version that the commit replaces. Only a newer status is no conflict.
            let updated = self.update_object(write, &options, |latest, _| {
                is_stale = diff::differs(current, latest, has_status(read));
                if is_stale { Err(conflict(read, "the object has changed").into()) } else { Ok(new()) }
            });
            let updated = updated.await;
            if is_stale {
                return Ok(None);
            }
            let (written, warnings) = updated?;
            ApiResponse { warnings, ..response::bytes(200, written) }
        };
        response.warnings.extend_from_slice(warnings);
        Ok(Some(response))
    }

    async fn in_request_version(&self, read: &Call, stored: &Bytes) -> Result<Value, ApiError> {
        decode(&self.convert_for_request(read, vec![stored.clone()], 0).await?.pop().unwrap_or_default())
    }
}

/// What to undo, and the revision of the newest change that no controller made.
fn source(read: &Call, to: Option<Point>, reader: &Reader) -> Result<(Source, u64), ApiError> {
    let key = read.key();
    let current = reader.state().get(&key);
    if current.map(|current| decode(&current.bytes)).transpose()?.as_ref().is_some_and(is_terminating) {
        return Err(conflict(read, "the object is being deleted; undo its deletion once it is gone"));
    }
    let (visible, filter) = (Visible::of(&read.caller, &read.access, read.attributes(), reader)?, Filter::from(&key));
    let mut scan = reader.scan(&filter, u64::MAX, i64::MIN);
    let (mut seen, mut terminating) = (0, None);
    let mut next_version = current.map(|current| current.bytes.clone());
    while let Some(found) = scan.next() {
        let (class, record) = found.map_err(unreadable)?;
        if to.is_none() && visible.precedes_grant(&record) {
            return Err(grant::too_early(&read.caller.user));
        }
        if !visible.includes(&record) {
            break;
        }
        let horizon = latest_horizon(&scan, &USERS);
        if to.is_none() && record.revision < horizon.revision && !leads_to(read, &record, next_version.as_ref())? {
            let gap = format!("{} had a change before {}", subject(read), time(horizon.at_ms));
            let message = format!("{gap} that is not retained; name a version from its history with --to");
            return Err(ApiError::new(Reason::Gone, message));
        }
        next_version = record.before.as_ref().map(|(_, bytes)| bytes.clone());
        let is_by_controller = is_by_controller(class, &record);
        seen = seen.max(if is_by_controller { 0 } else { record.revision });
        let before = record.before.as_ref().map(|(_, bytes)| bytes);
        match (before, &record.after) {
            _ if to.is_some() && seen > 0 => break,
            _ if to.is_some() => {}
            // Controllers strip a terminating object of its finalizers, so go back to before that.
            _ if current.is_none() => {
                for version in record.after.iter().chain(before) {
                    if !is_terminating(&decode(version)?) {
                        return Ok((Source::Version(version.clone(), None), seen));
                    }
                    terminating = Some(version.clone());
                }
            }
            (Some(before), Some(after)) => {
                if !is_by_controller && diff::differs(&decode(before)?, &decode(after)?, has_status(read)) {
                    return Ok((Source::Changes(vec![(before.clone(), after.clone())]), seen));
                }
            }
            _ => {
                let next = "delete it to undo that, or name a version from its history with --to";
                let next = replaced_claim(read, &visible, record.revision, reader)?.unwrap_or_else(|| next.to_owned());
                return Err(bad(format!("no user has changed {} since it was created; {next}", subject(read))));
            }
        }
    }
    if let Some(to) = to {
        let (bytes, warning) = object::version(read, to, object::find(read, to, reader)?)?;
        return Ok((Source::Version(bytes, warning), seen));
    }
    match (terminating, current) {
        (Some(bytes), _) => Ok((Source::Version(bytes, None), seen)),
        (None, None) => {
            let error = read.not_found();
            let since = time(latest_horizon(&scan, &Class::ALL).at_ms);
            Err(ApiError { message: format!("{}, nor in the history since {since}", error.message), ..error })
        }
        (None, Some(_)) => {
            let since = time(latest_horizon(&scan, &USERS).at_ms);
            let message = format!("no user has changed {} since {since}; older history is not retained", subject(read));
            Err(ApiError::new(Reason::Gone, message))
        }
    }
}

/// Whether no change that an undo could take back lies between `record` and the next known version of its object.
fn leads_to(read: &Call, record: &Record, next_version: Option<&Bytes>) -> Result<bool, ApiError> {
    Ok(match (&record.after, next_version) {
        (Some(after), Some(next)) => !diff::differs(&decode(after)?, &decode(next)?, has_status(read)),
        (Some(after), None) => is_terminating(&decode(after)?),
        (None, next) => next.is_none(),
    })
}

/// How to get back the data of an earlier claim with the name of one that was created at `created`.
fn replaced_claim(read: &Call, visible: &Visible, created: u64, reader: &Reader) -> Result<Option<String>, ApiError> {
    let key = read.key();
    let Some(current) = reader.state().get(&key).filter(|_| read.row().kind == "PersistentVolumeClaim") else {
        return Ok(None);
    };
    let current = decode(&current.bytes)?;
    let filter = Filter::from(&key);
    for found in reader.scan(&filter, created, i64::MIN) {
        let (_, record) = found.map_err(unreadable)?;
        let Some((_, before)) = record.before.as_ref().filter(|_| visible.includes(&record)) else { break };
        let earlier = decode(before)?;
        if !is_terminating(&earlier) {
            let volume = &earlier["spec"]["volumeName"];
            let has_other_data = volume.is_string() && *volume != current["spec"]["volumeName"];
            let undo = format!("kubus undo pvc/{} -n {} --to {}", key.name, key.namespace, record.revision - 1);
            let next = "to get that one's data back, stop its pods, delete this claim with its data, and run";
            return Ok(has_other_data.then(|| format!("it replaced a deleted claim; {next}: {undo}")));
        }
    }
    Ok(None)
}

/// The warning for restoring only an object that others were deleted with.
fn empty_warning(key: &Key) -> Option<String> {
    match key.resource.as_str() {
        NAMESPACES => Some("the namespace is restored empty; undo its objects one by one".to_owned()),
        CRDS => Some(format!(
            "the CRD is restored without its objects; undo those that this lists: kubus history {} -A",
            key.name
        )),
        _ => None,
    }
}

fn subject(read: &Call) -> String {
    format!("{} {:?}", read.row().qualified(), read.path.name)
}

fn has_status(read: &Call) -> bool {
    read.row().subresource("status").is_some()
}

fn conflict(read: &Call, why: &str) -> ApiError {
    ApiError::conflict(read.row().group, read.row().plural, &read.path.name, why)
}
