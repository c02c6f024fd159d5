//! Takes back a change set in one commit. Its writes are staged like those of an atomic apply, so each is authorized,
//! admitted and audited as the caller's.

use super::list::change;
use super::select::{Plan, Scope, Selector};
use super::stage::{Progress, contended};
use super::visible::Visible;
use super::{UNREADABLE, bad, data_loss, read_of};
use crate::history::data_loss::Change as ObjectChange;
use crate::history::past::Point;
use crate::history::restore::is_terminating;
use crate::history::set::{self, NAMESPACES};
use crate::history::{decode, diff};
use crate::pipeline::blocking::run_blocking;
use crate::pipeline::call::PathCall;
use crate::pipeline::options::Query;
use crate::pipeline::{Api, atomic, commit, response};
use kubus_proto::history::{Change, Operation};
use kubus_proto::{ApiError, ApiResponse};
use kubus_storage::history::Record;
use kubus_storage::state::{Key, Name, Object, Outcome, RequestId, State, Transaction};
use serde_json::{Value, json};
use std::sync::Arc;

/// The parameters of the undo of one object. A set would ignore them.
const OBJECT_PARAMETERS: [&str; 4] = ["group", "resource", "name", "to"];

/// What the undo does to one object.
struct Effect {
    key: Key,
    before: Option<Arc<Object>>,
    after: Option<Arc<Object>>,
}

impl Effect {
    fn change(&self) -> Result<(Key, ObjectChange), ApiError> {
        let read =
            |object: &Option<Arc<Object>>| object.as_ref().map_or(Ok(Value::Null), |object| decode(&object.bytes));
        Ok((self.key.clone(), ObjectChange { before: read(&self.before)?, after: read(&self.after)? }))
    }

    /// A replacement as a deletion and a creation, as history shows it.
    fn split(self) -> Vec<Self> {
        match (&self.before, &self.after) {
            (Some(before), Some(after)) if before.uid != after.uid => {
                vec![
                    Self { key: self.key.clone(), before: self.before.clone(), after: None },
                    Self { before: None, ..self },
                ]
            }
            _ => vec![self],
        }
    }
}

impl Api {
    /// Serves [`kubus_proto::history::UNDO_SET_PATH`].
    pub(super) async fn undo_set(&self, path: &PathCall, query: &Query) -> Result<ApiResponse, ApiError> {
        let (scope, dry_run) = (scope(query)?, query.dry_run("UpdateOptions")?);
        if let Scope::After(namespace, _) | Scope::Deleted(namespace) = &scope {
            let state = self.current();
            read_of(path, &Key::new(NAMESPACES, "", namespace.as_str()), &state)?.authorize(&state)?;
        }
        let keeps_data = query.flag("keepData");
        if keeps_data && query.text("deleteData") == "true" {
            return Err(bad("keepData and deleteData exclude each other"));
        }
        let mut unchanged_since = revision(query, "unchangedSince")?;
        let (id, mut guards) = (RequestId { request: path.id, part: 0 }, Vec::new());
        for _ in 0..atomic::ATTEMPTS {
            let reader = self.history()?;
            let base = reader.state().clone();
            // A retry must not undo the undo.
            if let Some(committed) = base.committed_changes(&id) {
                return self.replay_undo(path, &scope, &committed).await;
            }
            // A further attempt may only follow the changes of controllers.
            let unchanged_since = *unchanged_since.get_or_insert(base.revision());
            let (caller, access, planned) = (path.caller.clone(), path.access.clone(), scope.clone());
            let selector = Selector { reader, caller, access, unchanged_since, keeps_data, bytes: 0 };
            let Plan { steps, warnings, kept } = run_blocking(UNREADABLE, move || selector.plan(&planned)).await??;
            let steps = set::order(steps, atomic::rank)?;
            let keys: Vec<Key> = steps.iter().map(|(key, _)| key.clone()).collect();

            let (api, staging) = self.fork(base.clone());
            let mut progress = Progress { warnings, ..Progress::default() };
            let staged = api.stage_undo(path, query, steps, dry_run, &mut progress).await;
            let ops = staging.transaction(keys.iter().cloned());
            let (locks, staged_state) = (atomic::lock_order(&ops), api.current());
            let effect =
                |key: Key| Effect { before: base.get(&key).cloned(), after: staged_state.get(&key).cloned(), key };
            let revision = |object: &Option<Arc<Object>>| object.as_ref().map(|object| object.revision);
            let mut effects: Vec<Effect> = keys.into_iter().map(effect).collect();
            effects.retain(|effect| revision(&effect.before) != revision(&effect.after));
            let mut losses = Vec::new();
            let checked = async {
                staged?;
                let changes = effects.iter().map(Effect::change).collect::<Result<_, _>>()?;
                losses = self.data_losses(&path.caller, &path.access, changes, base.clone()).await?;
                data_loss::require_consent(&losses, query)
            };
            let checked = checked.await;
            let is_done = match checked {
                Ok(()) if dry_run || effects.is_empty() => Ok(true),
                Ok(()) => self
                    .propose(vec![Transaction { id, ops }])
                    .await
                    .map(|outcomes| !matches!(outcomes.first(), Some(Outcome::Failed { .. }) | None)),
                Err(error) => Err(error),
            };
            let failure = is_done.clone().map_or_else(Some, |is_done| (!is_done).then(contended));
            for (item, response) in progress.items {
                item.audit(&failure.as_ref().map_or(response, response::error));
            }
            if is_done? {
                let state = self.current();
                let committed = state.committed_changes(&id).unwrap_or_default();
                let tools = progress.tools.iter().map(|(tool, count)| tool.warning(&format!("{count} of the objects")));
                let warnings = data_loss::warning(&losses).into_iter().chain(progress.warnings).chain(tools);
                let warnings = warnings.chain(self.quota_warning()).collect();
                return Ok(ApiResponse {
                    warnings,
                    ..self.report(&scope, effects, &losses, &kept, &committed, &base)?
                });
            }
            // As in an atomic apply, the locks keep frequent status updates from starving a large set.
            guards.clear();
            for key in &locks {
                guards.push(self.write_locks.lock(key).await?);
            }
        }
        Err(contended())
    }

    /// Responds to the retry of an undo that has committed. The request id proves nothing, so the response has only
    /// what the caller may read.
    async fn replay_undo(
        &self,
        path: &PathCall,
        scope: &Scope,
        committed: &[(Key, u64)],
    ) -> Result<ApiResponse, ApiError> {
        let (reader, caller, access) = (self.history()?, path.caller.clone(), path.access.clone());
        let (state, changes) = (reader.state().clone(), committed.to_vec());
        let effects = run_blocking(UNREADABLE, move || {
            let mut effects = Vec::new();
            for (key, revision) in changes {
                let entry = commit::entry(reader.state(), Some(revision))?;
                let effect = Effect { key, before: entry.before.clone(), after: entry.after.clone() };
                let is_charge = match (&effect.before, &effect.after) {
                    (Some(old), Some(new)) => !diff::differs(&decode(&old.bytes)?, &decode(&new.bytes)?, true),
                    _ => false,
                };
                let record = record(&effect, revision, entry.at_ms, "".into());
                if !is_charge && Visible::of_object(&caller, &access, &effect.key, &reader)?.includes(&record) {
                    effects.push(effect);
                }
            }
            Ok::<_, ApiError>(effects)
        });
        self.report(scope, effects.await??, &[], &[], committed, &state)
    }

    /// The response. `committed` is empty for a preview, whose changes have no resourceVersion or time.
    fn report(
        &self,
        scope: &Scope,
        effects: Vec<Effect>,
        losses: &[String],
        kept: &[String],
        committed: &[(Key, u64)],
        base: &State,
    ) -> Result<ApiResponse, ApiError> {
        let revision = committed.last().map_or(base.revision(), |(_, revision)| *revision);
        let (mut body, mut items) = (json!({"resourceVersion": revision.to_string()}), Vec::new());
        for effect in effects.into_iter().flat_map(Effect::split) {
            let mut revisions = committed.iter().filter(|(key, _)| *key == effect.key).map(|(_, revision)| *revision);
            let revision = if effect.after.is_none() { revisions.next() } else { revisions.next_back() };
            let resource_version = revision.map(|revision| revision.to_string());
            let mut after = effect.after.as_ref().map_or(Ok(Value::Null), |object| decode(&object.bytes))?;
            let mut item = Change {
                resource_version: resource_version.clone().unwrap_or_default(),
                time: String::new(),
                ..change(&record(&effect, 0, 0, self.author.user.clone()))?
            };
            if is_terminating(&after) {
                (item.operation, item.diff) = (Operation::Delete, Vec::new());
            }
            items.push(item);
            if matches!(scope, Scope::Deleted(_)) && effect.key.resource == NAMESPACES {
                // Staged revisions do not exist in the cluster.
                diff::remove(&mut after, &["metadata", "resourceVersion"]);
                if let Some(version) = resource_version {
                    after["metadata"]["resourceVersion"] = version.into();
                }
                body["namespace"] = after;
            }
        }
        body["items"] = json!(items);
        body["kept"] = json!(kept);
        if !losses.is_empty() {
            body["dataLoss"] = json!(losses);
        }
        response::value(200, &body)
    }
}

/// Reads which changes to take back.
fn scope(query: &Query) -> Result<Scope, ApiError> {
    if let Some(name) = OBJECT_PARAMETERS.iter().find(|name| !query.text(name).is_empty()) {
        return Err(bad(format!("{name} does not apply to a change set; use it to undo one object")));
    }
    let (namespace, force) = (query.text("namespace").to_owned(), query.flag("force"));
    match (revision(query, "commit")?, namespace.is_empty(), query.text("since"), query.flag("deleted")) {
        (Some(revision), true, "", false) => Ok(Scope::Commit { revision, force }),
        (None, false, "", true) => Ok(Scope::Deleted(namespace)),
        (None, false, since, false) if !since.is_empty() => {
            // Like a list of changes, it includes the change at that point.
            let point = match Point::read("since", since)? {
                Point::Revision(revision) => Point::Revision(revision.saturating_sub(1)),
                Point::Time(at_ms) => Point::Time(at_ms - 1),
            };
            Ok(Scope::After(namespace, point))
        }
        _ => Err(bad("a change set needs either commit, or namespace with one of since and deleted")),
    }
}

fn revision(query: &Query, parameter: &str) -> Result<Option<u64>, ApiError> {
    let text = Some(query.text(parameter)).filter(|text| !text.is_empty());
    let invalid = |text| bad(format!("{parameter}: Invalid value: {text:?}: must be a resourceVersion"));
    text.map(|text| text.parse().map_err(|_| invalid(text))).transpose()
}

fn record(Effect { key, before, after }: &Effect, revision: u64, at_ms: i64, user: Arc<str>) -> Record {
    Record {
        revision,
        at_ms,
        user,
        resource: key.resource.as_str().into(),
        name: Arc::new(Name { namespace: key.namespace.as_str().into(), name: key.name.as_str().into() }),
        before: before.as_ref().map(|object| (object.revision, object.bytes.clone())),
        after: after.as_ref().map(|object| object.bytes.clone()),
    }
}
