//! What ReplicaSet and ReplicationController have in common: as many pods of one template as wanted, no more, no less.
//! <https://kubernetes.io/docs/concepts/workloads/controllers/replicaset/>

pub mod ranking;
mod recovery;
pub mod replica_set;
pub mod replication_controller;
pub mod status;

use crate::controller::Observation;
use crate::expectations::InFlight;
use crate::informer::Index;
use crate::object::{self, Key};
use crate::plan::{Action, Failure, Found, Live, Lookup, Now, Plan, Target};
use crate::pod_steps::{Burst, PodOwner};
use crate::{ownership, pods};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_proto::KindRow;
use kubus_proto::kinds::pod;
use kubus_proto::selector::Selector;
use recovery::{Recovery, Surroundings};
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Most pods created or deleted by one plan.
const BURST: usize = 500;

/// The wanted state: the part of a ReplicaSet or ReplicationController that counts.
pub struct Desired<'a> {
    /// Its kind.
    pub row: &'static KindRow,
    /// Its metadata.
    pub metadata: &'a ObjectMeta,
    /// How many pods.
    pub replicas: usize,
    /// Which pods are its own.
    pub selector: Selector,
    /// What new pods look like.
    pub template: Option<&'a PodTemplateSpec>,
    /// How long a pod must be ready to be available.
    pub min_ready_seconds: i32,
    /// The status as it stands.
    pub status: status::Status,
    /// The event source.
    pub component: &'static str,
}

impl Desired<'_> {
    /// Whether the spec has changed since the last status.
    fn is_changed(&self) -> bool {
        self.metadata.generation.unwrap_or(0) != self.status.observed_generation
    }

    fn owner(&self) -> PodOwner<'_> {
        PodOwner { row: self.row, metadata: self.metadata, component: self.component }
    }
}

/// The observed state.
pub struct Observed<'a> {
    /// Pods it manages, as cached, finished and terminating ones too.
    pub owned: Vec<Arc<Pod>>,
    /// The namespace's orphaned pods.
    pub orphans: Vec<Arc<Pod>>,
    /// Pods of all sets with the same controller, for ranking; its own where there is none.
    pub related: Vec<Arc<Pod>>,
    /// Own writes the cache does not show yet.
    pub in_flight: &'a InFlight,
    /// Lookup results.
    pub live: &'a Live,
    /// How the last attempt failed.
    pub failure: Option<&'a Failure>,
    /// Whether the namespace is terminating, so that creates would fail.
    pub namespace_terminating: bool,
    /// A random number for names.
    pub seed: u64,
    /// Its Deployment and the nodes, if a node's failure may concern it.
    pub surroundings: Option<Surroundings<'a>>,
}

impl<'a> Observed<'a> {
    /// Gathers from the caches what concerns the set with this metadata, and the orphans that `selector` matches.
    fn gather(
        o: &'a Observation<'_>,
        metadata: &ObjectMeta,
        selector: &Selector,
        related: Option<Vec<Arc<Pod>>>,
    ) -> Self {
        let namespace = object::namespace(metadata);
        let owned = o.caches.pods.select(&Index::Owner(object::uid(metadata).to_owned()));
        let related = related.unwrap_or_else(|| owned.clone());
        Self {
            owned,
            orphans: o.caches.pods.adoptable(namespace, Some(selector)),
            related,
            in_flight: o.in_flight,
            live: o.live,
            failure: o.failure,
            namespace_terminating: o.caches.is_terminating(namespace),
            seed: o.seed,
            surroundings: None,
        }
    }
}

/// What must be done so that the observed state becomes the desired one.
pub fn plan(now: Now, desired: &Desired<'_>, observed: &Observed<'_>) -> Plan {
    let mut plan = Plan::nothing();
    let (mut claimed, released): (Vec<_>, Vec<_>) =
        observed.owned.iter().cloned().partition(|p| matches(&desired.selector, p));
    let mut recovery = Recovery::default();
    if !object::is_deleting(desired.metadata) {
        if !adopt(desired, observed, &mut claimed, &mut plan) {
            return plan;
        }
        for pod in released.iter().filter(|p| !object::is_deleting(&p.metadata)) {
            plan.act(ownership::release(object::uid(desired.metadata), &pod::ROW, &pod.metadata));
        }
        recovery = recovery::plan(now.wall, desired, observed, &claimed);
        claimed.retain(|pod| !recovery.uncounted.contains(object::uid(&pod.metadata)));
        plan.steps.append(&mut recovery.first);
        scale(desired, observed, &claimed, &mut plan);
    }
    let own = Key::of(desired.metadata);
    let (status, available_in) = status::calculate(now.wall, desired, &claimed, observed, &recovery);
    if status != desired.status && !observed.in_flight.changed.contains(&own) {
        let target = Target::exact(desired.row, desired.metadata);
        let patch = json!({"status": status.patch(&desired.status)});
        plan.act(Action::Patch { target, subresource: "status", patch });
    }
    plan.steps.append(&mut recovery.last);
    plan.events.append(&mut recovery.events);
    for delay in available_in.into_iter().chain(recovery.requeue_after) {
        plan.again_after(delay);
    }
    plan
}

fn matches(selector: &Selector, pod: &Pod) -> bool {
    pod.metadata.labels.as_ref().map_or_else(|| selector.matches(&BTreeMap::new()), |l| selector.matches(l))
}

/// Adopts matching orphans after a live check that the owner still exists, since the cache may lag. Returns `false`
/// while that lookup is pending or if the owner is gone.
fn adopt(desired: &Desired<'_>, observed: &Observed<'_>, claimed: &mut Vec<Arc<Pod>>, plan: &mut Plan) -> bool {
    let adoptable = |p: &&Arc<Pod>| {
        pods::is_active(p)
            && matches(&desired.selector, p)
            && !observed.in_flight.changed.contains(&Key::of(&p.metadata))
    };
    let orphans: Vec<_> = observed.orphans.iter().filter(adoptable).collect();
    if orphans.is_empty() {
        return true;
    }
    if !is_alive(desired.row, desired.metadata, observed.live, plan) {
        return false;
    }
    for pod in orphans {
        plan.act(ownership::adopt((desired.row, desired.metadata), &pod::ROW, &pod.metadata));
        claimed.push(pod.clone());
    }
    true
}

/// Whether the API shows the object with the same uid and not terminating. Requests the lookup if needed.
pub fn is_alive(row: &'static KindRow, metadata: &ObjectMeta, live: &Live, plan: &mut Plan) -> bool {
    let lookup = Lookup::Object {
        row,
        namespace: object::namespace(metadata).to_owned(),
        name: object::name(metadata).to_owned(),
    };
    match live.get(&lookup) {
        Some(Found::Object(found)) => {
            found["metadata"]["uid"] == object::uid(metadata) && found["metadata"]["deletionTimestamp"].is_null()
        }
        Some(Found::Missing | Found::Content { .. } | Found::Kinds(_) | Found::Refused(_)) => false,
        None => {
            plan.lookups.push(lookup);
            false
        }
    }
}

/// Creates what is missing or deletes what is too much; what is in flight counts as done.
fn scale(desired: &Desired<'_>, observed: &Observed<'_>, claimed: &[Arc<Pod>], plan: &mut Plan) {
    let owner = desired.owner();
    let going = |p: &Pod| observed.in_flight.deleted.contains(object::uid(&p.metadata));
    let mut active: Vec<_> = claimed.iter().filter(|p| pods::is_active(p) && !going(p)).cloned().collect();
    let have = active.len() + observed.in_flight.created.len();
    if have < desired.replicas {
        let Some(template) = desired.template.filter(|_| !observed.namespace_terminating) else {
            return;
        };
        let mut burst = Burst::default();
        for i in 0..(desired.replicas - have).min(BURST) {
            if burst.is_full(&plan.steps) {
                break;
            }
            plan.steps.push(owner.create(template, observed.seed, i));
        }
    } else if have > desired.replicas && observed.in_flight.created.is_empty() {
        // New pods are the first candidates for deletion. Until the cache shows them, ready pods would be deleted
        // instead.
        let too_many = (have - desired.replicas).min(BURST);
        ranking::sort(&mut active, &observed.related);
        for pod in active.iter().take(too_many) {
            plan.steps.push(owner.delete(pod));
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
