//! ResourceQuota: charges a write to the quotas of its namespace. Their new status commits in the same transaction as the
//! object, conditional on the revision that was read, so concurrent writes cannot overdraw a quota.

use crate::admission::Request;
use crate::admission::dynamic::Operation;
use crate::admission::plugin::{ANY_RESOURCE, CREATE, Hook, Output, Plugin, Resource, Step, UPDATE};
use crate::authorize::components::Role;
use crate::crd::registry;
use crate::objects::{encode_for_store, key_of, name_of, namespace_of};
use crate::webhook::cache::Stop;
use kubus_api::recreate::is_automatic;
use kubus_proto::kinds::{persistent_volume_claim, pod, resource_quota, service};
use kubus_proto::path::ResourcePath;
use kubus_proto::{ApiError, KIND_TABLE};
use kubus_storage::state::{Action, Key, Op, Require, State};
use kubus_validation::admission::{Amounts, quota};
use kubus_validation::quota::{Item, Quota};
use serde_json::Value;
use std::cell::LazyCell;

/// Updates that can raise usage: a Service that becomes a load balancer, a claim that grows, a pod that is resized.
const GROWING: &[Resource] = &[(&service::ROW, ""), (&persistent_volume_claim::ROW, ""), (&pod::ROW, "resize")];
const GROWTH: Hook = Hook::on(UPDATE, GROWING, Step::Commit(charge));

pub static RESOURCE_QUOTA: Plugin = Plugin::new(
    "ResourceQuota",
    &[
        Hook::on(CREATE, ANY_RESOURCE, Step::Commit(charge_create)),
        GROWTH,
        Hook::on(UPDATE, &[(&pod::ROW, "")], Step::Commit(charge_new_scope)),
    ],
);

/// The write lock that serializes the writes that are charged in a namespace: the key of its first quota.
pub fn lock(operation: Operation, path: &ResourcePath, state: &State) -> Option<Key> {
    // A pod rarely changes its scope, and the quota's revision protects that write without a lock.
    let can_grow = operation == Operation::Update && GROWTH.covers(path.row.group, path.row.plural, &path.subresource);
    if !path.row.namespaced || operation != Operation::Create && !can_grow {
        return None;
    }
    let resource = resource_quota::ROW.resource_key();
    let first = state.list(&resource, Some(&path.namespace), None).next()?.0.name.to_string();
    Some(Key::new(resource, path.namespace.as_str(), first))
}

/// The quota with its status recounted, if that differs from the stored status.
pub fn recount(stored: &Value, state: &State) -> Option<Value> {
    let fresh = quota::with_status(stored, &usage(&Quota::of(stored), namespace_of(stored), state));
    (fresh["status"] != stored["status"]).then_some(fresh)
}

fn charge_create(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    if !request.state.has_any(&resource_quota::ROW)
        || request.is_bookkeeping(object)
        || is_needed_by_pods(request, object)
    {
        return Ok(());
    }
    // A duplicate must fail with AlreadyExists even if the quota is used up.
    if !request.row().namespaced || request.state.get(&key_of(request.row(), object)).is_some() {
        return Ok(());
    }
    charge(request, object, output)
}

/// The root CA and the default ServiceAccount. An atomic apply, undo, import or restore can create a quota that is already
/// used up before the controller manager has created them.
fn is_needed_by_pods(request: &Request<'_>, object: &Value) -> bool {
    request.caller.part == Some(Role::Controllers) && is_automatic(request.row().kind, name_of(object))
}

/// A pod that gets a deadline enters the `Terminating` scope. As in Kubernetes, its other updates are not charged.
fn charge_new_scope(request: &Request<'_>, new: &Value, output: &mut Output) -> Result<(), Stop> {
    let has_deadline = |pod: &Value| !pod["spec"]["activeDeadlineSeconds"].is_null();
    if has_deadline(new) == has_deadline(request.old) { Ok(()) } else { charge(request, new, output) }
}

fn charge(request: &Request<'_>, object: &Value, output: &mut Output) -> Result<(), Stop> {
    let (row, namespace, name) = (request.row(), namespace_of(object), name_of(object));
    let items = LazyCell::new(|| {
        ((!request.old.is_null()).then(|| Item::of(row, request.old)), Item::of(row, object).requested())
    });
    for (stored, revision) in quotas(namespace, request.state) {
        let quota = Quota::of(&stored);
        if !quota.is_about(row) || !quota.covers(&items.1) {
            continue;
        }
        let (old, new) = &*items;
        quota.require_resources(new, name)?;
        let added = quota.added(old.as_ref(), new);
        if old.is_none() || !added.is_empty() {
            let used = quota.take(&usage(&quota, namespace, request.state), &added, row, name)?;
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
fn usage(quota: &Quota, namespace: &str, state: &State) -> Amounts {
    let custom = registry::all(state);
    let custom = custom.iter().filter_map(|kind| kind.versions.first()).map(|version| version.row);
    let rows = KIND_TABLE.iter().copied().chain(custom).filter(|row| row.namespaced && quota.is_about(row));
    let rows: Vec<_> = rows.map(|row| (row, row.resource_key())).collect();
    let now = kubus_proto::clock::now();
    quota.usage(rows.iter().flat_map(|(row, resource)| {
        state
            .scan(resource, Some(namespace), None)
            .map(|(_, stored)| Item::stored(row, || stored.load().bytes.clone()).at(now))
    }))
}
