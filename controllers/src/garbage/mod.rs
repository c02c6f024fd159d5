//! Garbage collector: deletes objects whose owners are gone, and handles foreground and orphan deletion.
//! <https://kubernetes.io/docs/concepts/architecture/garbage-collection/>

pub mod graph;

use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, custom};
use crate::object::{self, Key};
use crate::plan::{Action, EventDraft, Found, Live, Lookup, Plan, Propagation, Severity, Target};
use graph::Item;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kubus_proto::kinds::custom_resource_definition;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The finalizer of an object whose dependents are deleted before it.
pub const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer of an object whose dependents are orphaned before it is deleted.
pub const ORPHAN: &str = "orphan";
/// How soon a foreground deletion looks at its dependents again even if none of them changes.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How soon an object is looked at again whose dependents may not all be known yet.
const LISTING: Duration = Duration::from_millis(200);
/// The event source, as in Kubernetes.
const COMPONENT: &str = "garbage-collector-controller";

/// Row of the controllers table. Its keys are uids.
pub static CONTROLLER: Controller = Controller {
    name: "garbagecollector",
    watches: &[Watch { row: None, keys: keys_of_change }],
    plan: reconcile,
    workers: 8,
    first_keys: no_first_keys,
};

fn key(uid: &str) -> Key {
    Key::new("", uid)
}

fn keys_of_change(caches: &Caches, change: &Change) -> Vec<Key> {
    let Some(newest) = change.newest() else {
        return Vec::new();
    };
    let metadata = newest.metadata();
    let uid = object::uid(metadata);
    let owners = metadata.owner_references.iter().flatten();
    let mut keys = Vec::new();
    if std::ptr::eq(change.row, &custom_resource_definition::ROW)
        && let Some((group, kind)) = custom::appeared(change)
    {
        // Owners of the newly served kind can now be looked up.
        keys.extend(caches.graph.with_unknown_owner(&group, &kind).iter().map(|d| key(d)));
    }
    if change.after.is_none() {
        // Its dependents may be orphans now, and its owners may have waited for it.
        keys.extend(caches.graph.dependent_uids(uid).iter().map(|d| key(d)));
        keys.extend(owners.filter(|o| o.block_owner_deletion == Some(true)).map(|o| key(&o.uid)));
        return keys;
    }
    let before = change.before.as_ref().map(|o| o.metadata());
    let was = |f: fn(&k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta) -> bool| before.is_some_and(f);
    let owners_changed = before.is_none_or(|b| b.owner_references != metadata.owner_references);
    if metadata.owner_references.is_some() && (owners_changed || was(object::is_deleting)) {
        keys.push(key(uid));
    }
    if object::is_deleting(metadata) {
        let finalizers = metadata.finalizers.iter().flatten();
        if finalizers.clone().any(|f| f == FOREGROUND || f == ORPHAN) {
            keys.push(key(uid));
        }
        if finalizers.clone().any(|f| f == FOREGROUND) && !was(object::is_deleting) {
            keys.extend(caches.graph.dependent_uids(uid).iter().map(|d| key(d)));
        }
    }
    if owners_changed {
        // An owner that waits may have lost its last dependent.
        let former = before.into_iter().flat_map(|b| b.owner_references.iter().flatten());
        keys.extend(
            former
                .chain(owners)
                .map(|o| key(&o.uid))
                .filter(|k| caches.graph.get(&k.name).is_some_and(|owner| owner.deleting)),
        );
    }
    keys
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let Some(item) = o.caches.graph.get(&key.name) else {
        return Plan::nothing();
    };
    if item.is_held_for_dependents() && is_placed(o.caches, &item) {
        return Plan::nothing();
    }
    if item.is_held_for_dependents() && o.caches.custom.are_listing(o.now.monotonic) {
        let mut later = Plan::nothing();
        later.again_after(LISTING);
        return later;
    }
    plan(&item, o.caches, o.live)
}

/// Whether a workload's pods are in a federation's members. The federation controller deletes its copies as the
/// finalizer says, and then removes the mark.
fn is_placed(caches: &Caches, item: &Item) -> bool {
    let key = &item.key;
    match (item.row.group, item.row.kind) {
        ("apps", "Deployment") => caches.deployments.get(key).is_some_and(|found| object::is_placed(&found.metadata)),
        ("apps", "StatefulSet") => {
            caches.stateful_sets.get(key).is_some_and(|found| object::is_placed(&found.metadata))
        }
        ("apps", "DaemonSet") => caches.daemon_sets.get(key).is_some_and(|found| object::is_placed(&found.metadata)),
        ("batch", "CronJob") => caches.cron_jobs.get(key).is_some_and(|found| object::is_placed(&found.metadata)),
        ("batch", "Job") => caches.jobs.get(key).is_some_and(|found| object::is_placed(&found.metadata)),
        _ => false,
    }
}

/// Plans what happens to `item`. An owner that is not cached is looked up, because the caches may lag.
pub fn plan(item: &Item, caches: &Caches, live: &Live) -> Plan {
    let mut plan = Plan::nothing();
    let dependents = &caches.graph.dependents(&item.uid);
    if item.deleting {
        if item.has_finalizer(ORPHAN) {
            orphan_dependents(item, dependents, &mut plan);
        } else if item.has_finalizer(FOREGROUND) {
            delete_dependents_first(item, dependents, &mut plan);
        }
        return plan;
    }
    let mut owners = Owners::default();
    for owner in &item.owners {
        owners.sort_in(item, owner, caches, live, &mut plan);
    }
    if !plan.lookups.is_empty() || owners.is_uncertain || item.owners.is_empty() {
        return plan;
    }
    let propagation = if !owners.solid.is_empty() {
        if owners.solid.len() < item.owners.len() {
            let patch = json!({"metadata": {"ownerReferences": owners.solid}});
            plan.act(Action::Patch { target: target(item), subresource: "", patch });
        }
        return plan;
    } else if owners.is_awaited && !dependents.is_empty() {
        if dependents.iter().any(|dependent| dependent.deleting && dependent.has_finalizer(FOREGROUND)) {
            stop_blocking(item, &mut plan);
        }
        Propagation::Foreground
    } else if item.has_finalizer(ORPHAN) {
        Propagation::Orphan
    } else if item.has_finalizer(FOREGROUND) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };
    plan.act(delete(item, propagation));
    plan
}

fn target(item: &Item) -> Target {
    Target {
        row: item.row,
        namespace: item.key.namespace.clone(),
        name: item.key.name.clone(),
        uid: item.uid.clone(),
        resource_version: Some(item.resource_version.clone()),
    }
}

/// Owners can change as long as the object lives, so a deletion is for exactly the state that was judged.
fn delete(item: &Item, propagation: Propagation) -> Action {
    Action::Delete { target: target(item), grace_seconds: None, propagation: Some(propagation) }
}

/// Clears `blockOwnerDeletion` on `item`, which breaks deadlocks in ownership cycles.
fn stop_blocking(item: &Item, plan: &mut Plan) {
    let owners = item.owners.iter().cloned();
    let owners: Vec<_> = owners.map(|owner| OwnerReference { block_owner_deletion: Some(false), ..owner }).collect();
    let patch = json!({"metadata": {"ownerReferences": owners}});
    plan.act(Action::Patch { target: target(item), subresource: "", patch });
}

#[derive(Default)]
struct Owners {
    /// There, and not waiting for this object.
    solid: Vec<OwnerReference>,
    /// At least one deletes its dependents before itself, and this is one of them.
    is_awaited: bool,
    /// At least one is of a kind that cannot be looked up: nothing may be concluded before that kind is there.
    is_uncertain: bool,
}

impl Owners {
    fn sort_in(&mut self, item: &Item, owner: &OwnerReference, caches: &Caches, live: &Live, plan: &mut Plan) {
        let awaits =
            |deleting: bool, foreground: bool| deleting && foreground && owner.block_owner_deletion == Some(true);
        match caches.graph.get(&owner.uid) {
            Some(found) if found.is_seen_from(&item.key.namespace) && found.is_named_by(owner) => {
                if awaits(found.deleting, found.has_finalizer(FOREGROUND)) {
                    self.is_awaited = true;
                } else {
                    self.solid.push(owner.clone());
                }
                return;
            }
            // Something is wrong with the reference; the API decides whether there is what it names.
            Some(found) if !found.is_seen_from(&item.key.namespace) => plan.events.push(wrong_namespace(item, owner)),
            Some(_) => {}
            None if caches.graph.is_gone(&owner.uid) => return,
            None => {}
        }
        let Some(row) = caches.kind(&owner.api_version, &owner.kind) else {
            self.is_uncertain = true;
            return;
        };
        if row.namespaced && item.key.namespace.is_empty() {
            // A cluster-wide object cannot have an owner in a namespace; it would be looked for in vain.
            self.is_uncertain = true;
            if caches.graph.get(&owner.uid).is_none() {
                plan.events.push(wrong_namespace(item, owner));
            }
            return;
        }
        let namespace = if row.namespaced { item.key.namespace.clone() } else { String::new() };
        let lookup = Lookup::Object { row, namespace, name: owner.name.clone() };
        match live.get(&lookup) {
            None => plan.lookups.push(lookup),
            Some(Found::Object(found)) if found["metadata"]["uid"] == owner.uid.as_str() => {
                let metadata = &found["metadata"];
                let foreground = metadata["finalizers"].as_array().is_some_and(|f| f.iter().any(|f| f == FOREGROUND));
                if awaits(!metadata["deletionTimestamp"].is_null(), foreground) {
                    self.is_awaited = true;
                } else {
                    self.solid.push(owner.clone());
                }
            }
            // A recreated object of the same name is not the owner.
            Some(_) => {}
        }
    }
}

/// Owners and dependents live in one namespace, unless the owner is in none.
fn wrong_namespace(item: &Item, owner: &OwnerReference) -> EventDraft {
    let namespace = &item.key.namespace;
    let OwnerReference { api_version, kind, name, uid, .. } = owner;
    let message = format!(
        "ownerRef [{api_version}/{kind}, namespace: {namespace}, name: {name}, uid: {uid}] does not exist in namespace \
        {namespace:?}"
    );
    EventDraft {
        component: COMPONENT,
        api_version: item.row.api_version(),
        kind: item.row.kind,
        namespace: namespace.clone(),
        name: item.key.name.clone(),
        uid: item.uid.clone(),
        resource_version: item.resource_version.clone(),
        severity: Severity::Warning,
        reason: "OwnerRefInvalidNamespace",
        message,
    }
}

/// Orphans every dependent, then removes the finalizer. A failed step leaves the finalizer in place.
fn orphan_dependents(item: &Item, dependents: &[Arc<Item>], plan: &mut Plan) {
    for dependent in dependents {
        let left: Vec<_> = dependent.owners.iter().filter(|o| o.uid != item.uid).cloned().collect();
        let patch = json!({"metadata": {"ownerReferences": left}});
        plan.act(Action::Patch { target: target(dependent), subresource: "", patch });
    }
    remove_finalizer(item, ORPHAN, plan);
}

fn delete_dependents_first(item: &Item, dependents: &[Arc<Item>], plan: &mut Plan) {
    let blocking: Vec<_> = dependents.iter().filter(|d| d.blocks(item)).collect();
    if blocking.is_empty() {
        remove_finalizer(item, FOREGROUND, plan);
        return;
    }
    // Each dependent is judged by its own key, because it may have another owner that lives on.
    plan.again_after(RECHECK_INTERVAL);
}

fn remove_finalizer(item: &Item, name: &str, plan: &mut Plan) {
    let left: Vec<_> = item.finalizers.iter().filter(|f| *f != name).collect();
    let patch = json!({"metadata": {"finalizers": left}});
    plan.act(Action::Patch { target: target(item), subresource: "", patch });
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
