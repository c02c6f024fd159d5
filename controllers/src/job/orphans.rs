//! Removes the tracking finalizer from pods whose Job no longer exists.

use super::tracking;
use crate::controller::{Controller, Observation, Watch, no_first_keys};
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use crate::plan::{Found, Lookup, Plan};
use kubus_proto::kinds::{job, pod};

/// Row of the controllers table. Its keys are those of pods.
pub static CONTROLLER: Controller = Controller {
    name: "job-orphans",
    watches: &[Watch { row: Some(&job::ROW), keys: keys_of_job }, Watch { row: Some(&pod::ROW), keys: keys_of_pod }],
    plan: reconcile,
    workers: 2,
    first_keys: no_first_keys,
};

fn keys_of_job(caches: &Caches, change: &Change) -> Vec<Key> {
    match (&change.before, &change.after) {
        (Some(job), None) => {
            let pods = caches.pods.select(&Index::Owner(object::uid(job.metadata()).to_owned()));
            pods.iter().map(|pod| Key::of(&pod.metadata)).collect()
        }
        _ => Vec::new(),
    }
}

fn keys_of_pod(caches: &Caches, change: &Change) -> Vec<Key> {
    let is_left =
        |object: &&Object| matches!(object, Object::Pod(pod) if tracking::is_tracked(pod) && !has_job(caches, pod));
    change.after.iter().filter(is_left).map(|pod| Key::of(pod.metadata())).collect()
}

/// Whether the cache knows the job that manages the pod, or another controller does.
fn has_job(caches: &Caches, pod: &k8s_openapi::api::core::v1::Pod) -> bool {
    let Some(owner) = object::controller(&pod.metadata) else { return false };
    let Some(name) = object::controller_of_kind(&pod.metadata, &job::ROW) else { return true };
    let job = caches.jobs.get(&Key::new(object::namespace(&pod.metadata), name));
    job.is_some_and(|job| object::uid(&job.metadata) == owner.uid)
}

fn reconcile(o: &Observation<'_>, key: &Key) -> Plan {
    let mut plan = Plan::nothing();
    let Some(pod) = o.caches.pods.get(key).filter(|p| tracking::is_tracked(p) && !has_job(o.caches, p)) else {
        return plan;
    };
    if o.in_flight.changed.contains(key) {
        return plan;
    }
    if let Some(owner) = object::controller(&pod.metadata) {
        // The cache of jobs may lag behind that of pods.
        let lookup = Lookup::Object { row: &job::ROW, namespace: key.namespace.clone(), name: owner.name.clone() };
        match o.live.get(&lookup) {
            None => {
                plan.lookups.push(lookup);
                return plan;
            }
            Some(Found::Object(job)) if job["metadata"]["uid"] == owner.uid.as_str() => return plan,
            Some(_) => {}
        }
    }
    plan.act(tracking::untrack(&pod));
    plan
}
