//! ResourceQuota: charges a write to the quotas of its namespace. Their new status commits in the same transaction as the
//! object, conditional on the revision that was read, so concurrent writes cannot overdraw a quota.

use crate::admission::Request;
use crate::admission::dynamic::Operation;
use crate::admission::plugin::{ANY_RESOURCE, CREATE, Hook, Output, Plugin, Resource, Step, UPDATE};
use crate::crd::registry;
use crate::objects::{encode_for_store, key_of, list, namespace_of};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{persistent_volume_claim, pod, resource_quota, service};
use kubus_proto::path::ResourcePath;
use kubus_proto::{ApiError, KIND_TABLE, KindRow};
use kubus_storage::state::{Action, Key, Op, Require, State};
use kubus_validation::admission::{Amounts, quota};
use serde_json::Value;

/// Core resources whose usage depends on their content and not only on their count.
const MEASURED: [&str; 3] = ["pods", "services", "persistentvolumeclaims"];
/// Updates that can raise usage: a Service that becomes a load balancer, a claim that grows, a pod that is resized. As
/// in Kubernetes, other updates are not charged.
const GROWING: &[Resource] = &[(&service::ROW, ""), (&persistent_volume_claim::ROW, ""), (&pod::ROW, "resize")];

pub static RESOURCE_QUOTA: Plugin = Plugin::new(
    "ResourceQuota",
    &[
        Hook::on(CREATE, ANY_RESOURCE, Step::Commit(charge_create)),
        Hook::on(UPDATE, GROWING, Step::Commit(charge_update)),
    ],
);

/// The write lock that serializes the writes that are charged in a namespace: the key of its first quota.
pub fn lock(operation: Operation, path: &ResourcePath, state: &State) -> Option<Key> {
    let mut hooks = RESOURCE_QUOTA.hooks.iter().filter(|hook| hook.operations.contains(&operation));
    if !path.row.namespaced || !hooks.any(|hook| hook.covers(path.row.group, path.row.plural, &path.subresource)) {
        return None;
    }
    let resource = resource_quota::ROW.resource_key();
    let first = state.list(&resource, Some(&path.namespace), None).next()?.0.name.to_string();
    Some(Key::new(resource, path.namespace.as_str(), first))
}

/// The quota with its status recounted, if that differs from the stored status.
pub fn recount(stored: &Value, state: &State) -> Option<Value> {
    let fresh = quota::with_status(stored, &usage(stored, state));
    (fresh["status"] != stored["status"]).then_some(fresh)
}

fn charge_create(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    let (row, state) = (request.row(), request.state);
    // A duplicate must fail with AlreadyExists even if the quota is used up.
    if !row.namespaced || state.get(&key_of(row, object)).is_some() {
        return Ok(());
    }
    for (stored, revision) in quotas(namespace_of(object), state) {
        if quota::is_about(&stored, row) && quota::covers(&stored, row, object) {
            let used = quota::admit(&stored, &usage(&stored, state), row, object)?;
            output.ops.push(update_status(&stored, &used, revision)?);
        }
    }
    Ok(())
}

fn charge_update(request: &Request<'_>, new: &Value, output: &mut Output) -> Result<(), Stop> {
    let (row, state) = (request.row(), request.state);
    for (stored, revision) in
        quotas(&request.path.namespace, state).filter(|(stored, _)| quota::covers(stored, row, new))
    {
        let added = quota::added(&stored, row, request.old, new);
        if !added.is_empty() {
            let used = quota::take(&stored, &usage(&stored, state), row, new, &added)?;
            output.ops.push(update_status(&stored, &used, revision)?);
        }
    }
    Ok(())
}

/// The quotas of a namespace, with their revisions.
fn quotas(namespace: &str, state: &State) -> impl Iterator<Item = (Value, u64)> + use<> {
    let resource = resource_quota::ROW.resource_key();
    let stored = state.list(&resource, Some(namespace), None);
    stored.filter_map(|(_, object)| Some((object.decode().ok()?, object.revision))).collect::<Vec<_>>().into_iter()
}

fn update_status(stored: &Value, used: &Amounts, revision: u64) -> Result<Op, ApiError> {
    let draft = encode_for_store(&resource_quota::ROW, &quota::with_status(stored, used))?;
    Ok(Op {
        key: key_of(&resource_quota::ROW, stored),
        require: Require::revision(revision),
        action: Action::Put(draft),
    })
}

/// Adds up every object that a quota counts, including custom resources.
fn usage(stored: &Value, state: &State) -> Amounts {
    let (namespace, custom) = (namespace_of(stored), registry::all(state));
    let custom = custom.iter().filter_map(|kind| kind.versions.first()).map(|version| version.row);
    let rows = KIND_TABLE.iter().copied().chain(custom).filter(|row| row.namespaced && quota::is_about(stored, row));
    let mut objects: Vec<(&'static KindRow, Value)> = Vec::new();
    for row in rows {
        if row.group.is_empty() && MEASURED.contains(&row.plural) {
            objects.extend(list(row, namespace, state).into_iter().map(|object| (row, object)));
        } else {
            let count = state.scan(&row.resource_key(), Some(namespace), None).count();
            objects.extend(std::iter::repeat_n((row, Value::Null), count));
        }
    }
    quota::usage(stored, objects.into_iter())
}
