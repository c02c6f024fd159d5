//! The rules of a change set: what takes back the changes to each of its objects, and in which order.

use super::restore::{Source, is_terminating};
use super::{decode, diff, managers, references};
use kubus_proto::ApiError;
use kubus_storage::history::{Filter, Record};
use kubus_storage::state::{Key, Object};
use serde_json::Value;
use std::sync::Arc;

/// The resource of Namespaces.
pub const NAMESPACES: &str = "/namespaces";
/// The resource of CRDs.
pub const CRDS: &str = "apiextensions.k8s.io/customresourcedefinitions";
/// The other steps need these objects, or the permissions that they grant. They are deleted in this order.
const DELETED_LAST: [&str; 6] = [
    CRDS,
    "rbac.authorization.k8s.io/rolebindings",
    "rbac.authorization.k8s.io/roles",
    "rbac.authorization.k8s.io/clusterrolebindings",
    "rbac.authorization.k8s.io/clusterroles",
    NAMESPACES,
];
/// These would refuse objects that existed before them.
const RESTORED_LAST: [&str; 2] = ["/resourcequotas", "/limitranges"];

/// What takes back the changes to one object.
pub enum Step {
    /// Delete it.
    Delete,
    /// Create it again.
    Restore(Source),
    /// Update it.
    Revert(Source),
}

impl Step {
    /// The version that it goes back to; null for a deletion.
    pub fn earlier(&self) -> Result<Value, ApiError> {
        match self {
            Self::Delete => Ok(Value::Null),
            Self::Restore(source) | Self::Revert(source) => match source {
                Source::Version(bytes, _) => decode(bytes),
                Source::Changes(changes) => changes.last().map_or(Ok(Value::Null), |(before, _)| decode(before)),
            },
        }
    }
}

/// The decision on one object.
pub enum Verdict {
    /// It needs no write.
    Nothing,
    /// It is left to its controller.
    Derived,
    /// It cannot be restored before its deletion has finished.
    Terminating,
    /// It needs this write.
    Take(Step),
}

/// Decides how to take back `changes` to one object, which are ordered newest first.
pub fn plan(changes: &[Arc<Record>], current: Option<&Object>) -> Result<Verdict, ApiError> {
    let (Some(newest), Some(oldest)) = (changes.first(), changes.last()) else { return Ok(Verdict::Nothing) };
    let is_live = |object: &Value| !object.is_null() && !is_terminating(object);
    let read = |bytes: Option<&bytes::Bytes>| bytes.map_or(Ok(Value::Null), decode);
    let earlier = oldest.before.as_ref().map(|(_, bytes)| bytes);
    let (before, after) = (read(earlier)?, read(newest.after.as_ref())?);
    let now = read(current.map(|object| &object.bytes))?;
    let step = match earlier {
        None if is_live(&after) && is_live(&now) => Step::Delete,
        None => return Ok(Verdict::Nothing),
        // It was being deleted already, or its deletion is not part of the set.
        Some(_) if !is_live(&before) || is_live(&after) && !is_live(&now) => return Ok(Verdict::Nothing),
        Some(earlier) if now.is_null() => Step::Restore(Source::Version(earlier.clone(), None)),
        Some(earlier) => {
            let update = |record: &Arc<Record>| Some((record.before.clone()?.1, record.after.clone()?));
            let updates = changes.iter().map(update).collect::<Option<Vec<_>>>();
            let updates = updates.filter(|_| before["metadata"]["uid"] == now["metadata"]["uid"]);
            Step::Revert(updates.map_or_else(|| Source::Version(earlier.clone(), None), Source::Changes))
        }
    };
    Ok(if managers::is_derived(if before.is_null() { &now } else { &before }) {
        Verdict::Derived
    } else if is_terminating(&now) {
        Verdict::Terminating
    } else {
        Verdict::Take(step)
    })
}

/// Whether `later` changes, newest first, have a lasting effect on more than the status.
pub fn has_effect(later: &[Arc<Record>], current: Option<&Object>) -> Result<bool, ApiError> {
    let Some(current) = current else { return Ok(later.last().is_some_and(|oldest| oldest.before.is_some())) };
    let now = decode(&current.bytes)?;
    let mut without = now.clone();
    for record in later {
        let (Some((_, before)), Some(after)) = (&record.before, &record.after) else { return Ok(true) };
        without = diff::revert(&decode(before)?, &decode(after)?, &without);
    }
    Ok(diff::differs(&without, &now, true))
}

/// The objects that are deleted along with a Namespace or a CRD.
pub fn contents(key: &Key) -> Option<Filter> {
    match key.resource.as_str() {
        NAMESPACES => Some(Filter { namespace: key.name.clone(), ..Filter::default() }),
        CRDS => {
            let (plural, group) = key.name.split_once('.')?;
            Some(Filter { resource: format!("{group}/{plural}"), ..Filter::default() })
        }
        _ => None,
    }
}

/// Sorts the steps. Deletions come first, since they free quota, addresses and ports. `rank` orders the writes,
/// except that an owner precedes its dependents, which need its new uid.
pub fn order(mut steps: Vec<(Key, Step)>, rank: impl Fn(&str) -> usize) -> Result<Vec<(Key, Step)>, ApiError> {
    steps.sort_by_cached_key(|(key, step)| match step {
        Step::Delete => DELETED_LAST.iter().position(|last| *last == key.resource).map_or((0, 0), |place| (3, place)),
        Step::Restore(_) if RESTORED_LAST.contains(&key.resource.as_str()) => (2, 0),
        Step::Restore(_) | Step::Revert(_) => (1, rank(&key.resource)),
    });
    let versions = steps.iter().map(|(_, step)| step.earlier()).collect::<Result<Vec<_>, _>>()?;
    let mut steps: Vec<_> = steps.into_iter().map(Some).collect();
    Ok(references::owners_first(&versions).into_iter().filter_map(|index| steps[index].take()).collect())
}
