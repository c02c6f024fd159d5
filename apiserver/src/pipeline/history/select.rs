//! Finds the changes that make up a change set, and checks that the caller may take them back. It blocks on the disk.

use super::visible::Visible;
use super::{bad, grant, is_by_controller, latest_horizon, object, unreadable};
use crate::authenticate::Caller;
use crate::authorize::Access;
use crate::history::past::Point;
use crate::history::restore::is_terminating;
use crate::history::set::{self, NAMESPACES, Step, Verdict};
use crate::history::{data_loss, decode, managers, references, time};
use kubus_api::release_guard;
use kubus_proto::atomic::{ATOMIC_BYTES_LIMIT, ATOMIC_OBJECTS_LIMIT};
use kubus_proto::history::needs_force;
use kubus_proto::json::text;
use kubus_proto::status::qualified;
use kubus_proto::{ApiError, Reason};
use kubus_storage::history::{Class, Filter, Reader, Record};
use kubus_storage::state::Key;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum size of the records that are held to plan one set, in bytes.
const RECORDS_LIMIT_BYTES: u64 = 64 << 20;
/// No commit has more revisions: its objects, their replacements, and the quotas that they charge.
const COMMIT_REVISIONS: u64 = 4 * ATOMIC_OBJECTS_LIMIT as u64;
/// How many deleted objects are searched for dependents, for each object that a set may have.
const CANDIDATES_PER_OBJECT: usize = 20;

/// The changes to each object, newest first.
type Changes = BTreeMap<Key, Vec<Arc<Record>>>;

/// Which changes to take back.
#[derive(Clone)]
pub(super) enum Scope {
    /// The commit that includes this revision. With `force`, later changes to its objects are no conflict.
    Commit { revision: u64, force: bool },
    /// Those in a namespace after a point.
    After(String, Point),
    /// The last deletion of a namespace.
    Deleted(String),
}

/// The writes that take back a set.
pub(super) struct Plan {
    pub steps: Vec<(Key, Step)>,
    pub warnings: Vec<String>,
    /// The objects that stay for the sake of their data.
    pub kept: Vec<String>,
}

/// Plans one set on one state.
pub(super) struct Selector {
    pub reader: Reader,
    pub caller: Arc<Caller>,
    pub access: Arc<Access>,
    /// A user's change after this revision is a conflict.
    pub unchanged_since: u64,
    /// Whether objects stay whose deletion would delete data.
    pub keeps_data: bool,
    /// The size of the records that are held.
    pub bytes: u64,
}

impl Selector {
    /// The steps for `scope`, in no particular order.
    pub fn plan(mut self, scope: &Scope) -> Result<Plan, ApiError> {
        let (mut changes, point) = match scope {
            Scope::Commit { revision, force } => {
                let changes = self.commit(*revision, *force)?;
                let first = changes.values().flatten().map(|record| record.revision).min().unwrap_or(*revision);
                (changes, Point::Revision(first - 1))
            }
            Scope::After(namespace, point) => (self.namespace(namespace, *point)?, *point),
            Scope::Deleted(namespace) => {
                let point = self.before_deletion(namespace)?;
                (self.namespace(namespace, point)?, point)
            }
        };
        self.add_dependents(&mut changes, point)?;
        let (mut steps, mut derived, mut bytes) = (Vec::new(), 0, 0);
        for (key, records) in changes {
            match set::plan(&records, self.reader.state().get(&key).map(|object| &**object))? {
                Verdict::Nothing => {}
                Verdict::Derived => derived += 1,
                Verdict::Terminating => {
                    self.require_visible(&key, &records)?;
                    return Err(being_deleted(&key));
                }
                Verdict::Take(step) => {
                    self.require_visible(&key, &records)?;
                    let earlier = records.last().and_then(|oldest| oldest.before.as_ref());
                    bytes += earlier.map_or(0, |(_, bytes)| bytes.len());
                    steps.push((key, step));
                    check_size(steps.len(), bytes)?;
                }
            }
        }
        let note =
            (derived > 0).then(|| format!("the changes to {derived} of the objects are left to their controllers"));
        let mut warnings = Vec::from_iter(note);
        let mut kept: Vec<String> = Vec::new();
        if self.keeps_data {
            kept.extend(data_loss::spare(&mut steps, self.reader.state())?.iter().map(subject));
            warnings.extend(kept.iter().map(|object| format!("{object} stays, because data would go with it")));
        }
        Ok(Plan { steps, warnings, kept })
    }

    /// Adds the objects that controllers deleted after `point` because an object of the set was deleted, such as the
    /// claims of a StatefulSet and the token Secrets of a ServiceAccount.
    fn add_dependents(&mut self, changes: &mut Changes, point: Point) -> Result<(), ApiError> {
        let state = self.reader.state().clone();
        let mut deleted = BTreeSet::new();
        let mut namespaces = BTreeSet::new();
        for (key, records) in changes.iter().filter(|(key, _)| !key.namespace.is_empty()) {
            let Some((_, earlier)) = records.last().and_then(|oldest| oldest.before.as_ref()) else { continue };
            let uid = text(&decode(earlier)?["metadata"]["uid"]).to_owned();
            // The set has all objects of a namespace that is gone.
            let has_namespace = state.get(&Key::new(NAMESPACES, "", key.namespace.as_str())).is_some();
            if has_namespace && state.get(key).is_none_or(|current| current.uid != uid) {
                deleted.insert(uid);
                namespaces.insert(key.namespace.clone());
            }
        }
        // The uid of each object that a controller deleted, and those that it refers to.
        let mut candidates = BTreeMap::new();
        for namespace in namespaces {
            let filter = Filter { namespace, ..Filter::default() };
            for found in self.reader.scan(&filter, u64::MAX, i64::MIN) {
                let (class, record) = found.map_err(unreadable)?;
                if point.includes(record.revision, record.at_ms) {
                    break;
                }
                let Some((_, before)) = record.before.as_ref().filter(|_| class == Class::Component) else { continue };
                let before = decode(before)?;
                let needed: Vec<String> = references::uids(&before).map(str::to_owned).collect();
                if needed.is_empty() || managers::is_derived(&before) {
                    continue;
                }
                if record.after.as_ref().map(decode).transpose()?.as_ref().is_none_or(is_terminating) {
                    candidates.insert(key_of(&record), (text(&before["metadata"]["uid"]).to_owned(), needed));
                    check_size(candidates.len() / CANDIDATES_PER_OBJECT, 0)?;
                }
            }
        }
        loop {
            let found = candidates.iter().find(|(_, (_, needed))| needed.iter().any(|uid| deleted.contains(uid)));
            let key = found.map(|(key, _)| key.clone());
            let Some((key, (uid, _))) = key.and_then(|key| candidates.remove_entry(&key)) else { return Ok(()) };
            deleted.insert(uid);
            // An object that a controller has created in its place is not part of the set.
            let current = state.get(&key).map(|current| decode(&current.bytes)).transpose()?;
            if current.as_ref().is_none_or(is_terminating) || changes.contains_key(&key) {
                changes.extend(self.after(&Filter::from(&key), point, &Class::ALL, false)?);
            }
        }
    }

    /// The changes in a namespace after `point`; with its own deletion, if it is gone.
    fn namespace(&mut self, name: &str, point: Point) -> Result<Changes, ApiError> {
        let (key, state) = (Key::new(NAMESPACES, "", name), self.reader.state().clone());
        object::revision_of(point, &state)?;
        self.refuse_reused(name, point)?;
        let contents = Filter { namespace: name.to_owned(), ..Filter::default() };
        let changes = match state.get(&key) {
            Some(namespace) if is_terminating(&decode(&namespace.bytes)?) => return Err(being_deleted(&key)),
            Some(_) => self.after(&contents, point, &[Class::User, Class::ServiceAccount], true)?,
            None => {
                let mut changes = self.after(&Filter::from(&key), point, &Class::ALL, true)?;
                if changes.is_empty() {
                    return Err(ApiError::not_found("", "namespaces", name));
                }
                changes.extend(self.after(&contents, point, &Class::ALL, true)?);
                changes
            }
        };
        Ok(changes)
    }

    /// The point just before the last deletion of a namespace began.
    fn before_deletion(&self, name: &str) -> Result<Point, ApiError> {
        let key = Key::new(NAMESPACES, "", name);
        match self.reader.state().get(&key) {
            Some(namespace) if is_terminating(&decode(&namespace.bytes)?) => return Err(being_deleted(&key)),
            Some(_) => return Err(reused(name)),
            None => {}
        }
        let filter = Filter::from(&key);
        let mut scan = self.reader.scan(&filter, u64::MAX, i64::MIN);
        for found in scan.by_ref() {
            let (_, record) = found.map_err(unreadable)?;
            if let Some((_, before)) = &record.before
                && !is_terminating(&decode(before)?)
            {
                return Ok(Point::Revision(record.revision - 1));
            }
        }
        let (error, since) =
            (ApiError::not_found("", "namespaces", name), time(latest_horizon(&scan, &Class::ALL).at_ms));
        Err(ApiError { message: format!("{}, nor in the history since {since}", error.message), ..error })
    }

    /// The changes of the commit that includes `revision`, and the deletions that followed from them.
    fn commit(&mut self, revision: u64, force: bool) -> Result<Changes, ApiError> {
        let records = self.records_of_commit(revision)?;
        let end = Point::Revision(records.first().map_or(revision, |newest| newest.revision));
        let start = Point::Revision(records.last().map_or(revision, |oldest| oldest.revision) - 1);
        let mut changes = Changes::new();
        records.into_iter().for_each(|record| changes.entry(key_of(&record)).or_default().push(record));
        crate::history::volumes::drop_rebound(&mut changes);
        // A release's guard shares its commit. Cancelling it is no later change, and the caller need not see it.
        changes.retain(|key, _| key.resource != release_guard::RESOURCE_KEY);
        changes.iter().try_for_each(|(key, records)| self.require_visible(key, records))?;
        let namespaces = changes.keys().map(|key| if key.resource == NAMESPACES { &key.name } else { &key.namespace });
        for namespace in namespaces.filter(|name| !name.is_empty()).collect::<BTreeSet<_>>() {
            self.refuse_reused(namespace, end)?;
        }
        let (state, users) = (self.reader.state().clone(), [Class::User, Class::ServiceAccount]);
        let mut deleted_contents = Changes::new();
        for (key, records) in &changes {
            let current = state.get(key).map(|object| &**object);
            let is_created = records.last().is_some_and(|oldest| oldest.before.is_none());
            let later = self.after(&Filter::from(key), end, &users, !force)?.remove(key).unwrap_or_default();
            if !force && (current.is_some() || !is_created) && set::has_effect(&later, current)? {
                return Err(changed_later(key, "was changed"));
            }
            let Some(contents) = set::contents(key) else { continue };
            match set::plan(records, current)? {
                Verdict::Take(Step::Restore(_)) => {
                    deleted_contents.extend(self.after(&contents, start, &Class::ALL, true)?);
                }
                Verdict::Take(Step::Delete) => {
                    let later = self.after(&contents, end, &users, !force)?;
                    if !force && later.keys().any(|other| !changes.contains_key(other) && state.get(other).is_some()) {
                        return Err(changed_later(key, "would be deleted with objects that were added"));
                    }
                }
                _ => {}
            }
        }
        changes.extend(deleted_contents);
        Ok(changes)
    }

    /// The records of one commit, newest first. A record has no request id, so once the change log has dropped the
    /// commit, it is the unbroken run of changes with one user and one time.
    fn records_of_commit(&self, revision: u64) -> Result<Vec<Arc<Record>>, ApiError> {
        let (all, state) = (Filter::default(), self.reader.state());
        let found = self.reader.scan(&all, revision.saturating_add(1), i64::MIN).next().transpose();
        let found = found.map_err(unreadable)?.filter(|(_, record)| record.revision == revision);
        let (class, named) = match found {
            Some((class, record)) if self.visible(&key_of(&record))?.includes(&record) => (class, record),
            _ => {
                let message = format!(
                    "no change has resourceVersion {revision}, or it is no longer retained; see `kubus history`"
                );
                return Err(ApiError::new(Reason::NotFound, message));
            }
        };
        if is_by_controller(class, &named) {
            return Err(bad(format!("a controller made change {revision}; undo the user's change that caused it")));
        }
        let request = |revision| state.entry(revision).map(|entry| entry.request);
        let is_same = |record: &Record| {
            (&record.user, record.at_ms) == (&named.user, named.at_ms)
                && request(record.revision).zip(request(revision)).is_none_or(|(one, other)| one == other)
        };
        let mut scan = self.reader.scan(&all, revision.saturating_add(COMMIT_REVISIONS), named.at_ms);
        let mut run = Vec::new();
        for found in scan.by_ref().take(2 * COMMIT_REVISIONS as usize) {
            let (_, record) = found.map_err(unreadable)?;
            match is_same(&record) {
                true => run.push(record),
                false if record.revision > revision => run.clear(),
                false => break,
            }
        }
        let horizon = scan.horizon_for_user(class, &named.user);
        if horizon.revision > 0 && horizon.at_ms >= named.at_ms {
            return Err(not_retained(class, horizon.at_ms));
        }
        Ok(run)
    }

    /// The changes by `classes` after `point`. With `needs_all`, it fails if some are no longer retained.
    fn after(
        &mut self,
        filter: &Filter,
        point: Point,
        classes: &[Class],
        needs_all: bool,
    ) -> Result<Changes, ApiError> {
        let (mut scan, mut changes) = (self.reader.scan(filter, u64::MAX, i64::MIN), Changes::new());
        for found in scan.by_ref() {
            let (class, record) = found.map_err(unreadable)?;
            if point.includes(record.revision, record.at_ms) {
                break;
            }
            if !classes.contains(&class) || class == Class::Component && is_derived(&record)? {
                continue;
            }
            if class != Class::Component && record.revision > self.unchanged_since {
                let since = self.unchanged_since;
                let message = format!(
                    "nothing was undone because the objects were changed after resourceVersion {since}; preview the undo again"
                );
                return Err(ApiError::new(Reason::Conflict, message));
            }
            self.bytes += record.bytes();
            if self.bytes > RECORDS_LIMIT_BYTES {
                return Err(too_large(&format!("{RECORDS_LIMIT_BYTES} bytes of history")));
            }
            changes.entry(key_of(&record)).or_default().push(record);
        }
        for class in classes.iter().filter(|_| needs_all) {
            let horizon = scan.horizon(*class);
            // Nothing happened before revision 0.
            if horizon.revision > 0 && !point.includes(horizon.revision, horizon.at_ms) {
                return Err(not_retained(*class, horizon.at_ms));
            }
        }
        Ok(changes)
    }

    /// Fails if the namespace that has this name now is not the one that had it at `point`.
    fn refuse_reused(&self, name: &str, point: Point) -> Result<(), ApiError> {
        let key = Key::new(NAMESPACES, "", name);
        let Some(current) = self.reader.state().get(&key) else { return Ok(()) };
        let (filter, mut oldest) = (Filter::from(&key), None);
        for found in self.reader.scan(&filter, u64::MAX, i64::MIN) {
            let (_, record) = found.map_err(unreadable)?;
            if point.includes(record.revision, record.at_ms) {
                break;
            }
            oldest = Some(record);
        }
        match oldest.as_ref().and_then(|oldest| oldest.before.as_ref()) {
            Some((_, then)) if decode(then)?["metadata"]["uid"] != current.uid.as_str() => Err(reused(name)),
            _ => Ok(()),
        }
    }

    fn visible(&self, key: &Key) -> Result<Visible, ApiError> {
        Visible::of_object(&self.caller, &self.access, key, &self.reader)
    }

    /// The message names no object, since the caller may not know of it.
    fn require_visible(&self, key: &Key, records: &[Arc<Record>]) -> Result<(), ApiError> {
        let visible = self.visible(key)?;
        if records.iter().all(|record| visible.includes(record)) {
            return Ok(());
        }
        if records.iter().any(|record| visible.precedes_grant(record)) {
            let error = grant::too_early(&self.caller.user);
            return Err(ApiError { message: format!("nothing was undone because {}", error.message), ..error });
        }
        let (user, resource) = (&self.caller.user.name, resource_of(key));
        let message = format!("nothing was undone because User {user:?} cannot get all of the {resource} that changed");
        Err(ApiError::new(Reason::Forbidden, message))
    }
}

/// Fails with 413 if a set does not fit into one commit.
pub(super) fn check_size(objects: usize, bytes: usize) -> Result<(), ApiError> {
    match (objects > ATOMIC_OBJECTS_LIMIT, bytes > ATOMIC_BYTES_LIMIT) {
        (true, _) => Err(too_large(&format!("{ATOMIC_OBJECTS_LIMIT} objects"))),
        (_, true) => Err(too_large(&format!("{ATOMIC_BYTES_LIMIT} bytes of objects"))),
        _ => Ok(()),
    }
}

/// An object as messages name it.
pub(super) fn subject(key: &Key) -> String {
    format!("{} {:?}", resource_of(key), key.name)
}

fn resource_of(key: &Key) -> String {
    let (group, plural) = key.resource.split_once('/').unwrap_or_default();
    qualified(plural, group)
}

fn is_derived(record: &Record) -> Result<bool, ApiError> {
    let version = record.before.as_ref().map(|(_, bytes)| bytes).or(record.after.as_ref());
    Ok(version.map(decode).transpose()?.as_ref().is_some_and(managers::is_derived))
}

fn key_of(record: &Record) -> Key {
    Key::new(&*record.resource, &*record.name.namespace, &*record.name.name)
}

fn too_large(limit: &str) -> ApiError {
    let next = "choose a later time, or undo the objects one by one, a deleted namespace first with --contents=false";
    let message = format!("nothing was undone because a change set is limited to {limit}; {next}");
    ApiError::new(Reason::RequestEntityTooLarge, message)
}

fn not_retained(class: Class, since_ms: i64) -> ApiError {
    let by = match class {
        Class::User => "users",
        Class::ServiceAccount => "service accounts",
        Class::Component => "controllers",
    };
    let gap = format!("changes by {by} before {} are not retained", time(since_ms));
    ApiError::new(Reason::Gone, format!("nothing was undone because {gap}; undo the objects one by one"))
}

fn being_deleted(key: &Key) -> ApiError {
    let message = format!("nothing was undone because {} is being deleted; try again once it is gone", subject(key));
    ApiError::new(Reason::Conflict, message)
}

fn changed_later(key: &Key, how: &str) -> ApiError {
    let next = "check `kubus history`, and add --force to undo the commit anyway";
    let message = format!("nothing was undone because {} {how} after the commit; {next}", subject(key));
    needs_force(message)
}

fn reused(namespace: &str) -> ApiError {
    let next = "undo single objects, or delete it and use --since with a time before the first deletion";
    let message = format!("nothing was undone because another namespace has the name {namespace:?} now; {next}");
    ApiError::new(Reason::Conflict, message)
}
