//! Decides every write, to the hub and to the members, from their mirrors. It does no I/O.

mod adoption;
mod autoscaling;
mod batch;
mod budgets;
mod cleanup;
mod copies;
mod dependencies;
mod divide;
mod fields;
mod history;
mod members;
mod namespaces;
mod on_hub;
mod placement;
mod policies;
mod prerequisites;
mod put;
mod replicas;
mod restore;
mod services;
mod shortfall;
mod stateful;
mod status;
mod summary;
#[cfg(test)]
mod tests;
mod workloads;

pub use adoption::{ADOPTER, adopted};
pub use copies::named;
pub use policies::selects_hub;
pub use put::{FOREIGN, has_generated_spec};
pub use shortfall::Shortfalls;
pub use stateful::deletes_claims;
pub use status::locations;

use crate::api::{CopyReason, HASH, HUB, MemberSpec, POLICY};
use crate::client::Propagation;
use crate::health::State;
use crate::kinds::Kind;
use crate::mirror::{Mirror, Needs};
use crate::objects::{Key, Object};
use crate::queue::{Queue, Reason};
use crate::reviews::{self, Reviews};
use jiff::{SignedDuration, Timestamp};
use kubus_proto::json::text;
use policies::{Policies, Report};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// How long a replacement serves before the old pods go, so that load balancers and other clusters have found it.
const HANDOVER: SignedDuration = SignedDuration::from_secs(5);

/// Since when each moving workload's replacement has served. A new leader starts these again.
pub type Handovers = BTreeMap<Key, Timestamp>;

pub struct Cluster<'a> {
    pub name: &'a str,
    pub state: State,
    /// Why it is not Ready.
    pub fault: &'a str,
    /// Valid only while it is Ready.
    pub mirror: &'a Mirror,
    pub spec: &'a MemberSpec,
}

pub struct View<'a> {
    /// The value of the hub's label.
    pub id: &'a str,
    pub hub: &'a Mirror,
    /// The members by name, and then the hub.
    pub clusters: Vec<Cluster<'a>>,
    pub queue: &'a Queue,
    pub reviews: &'a Reviews,
    pub handovers: &'a Handovers,
    pub shortfalls: &'a Shortfalls,
    /// The epoch of the hub's store.
    pub epoch: u64,
    /// A revision of that store which is no older than any that an earlier plan has seen.
    pub revision: u64,
    pub now: Timestamp,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Create(Value),
    Replace(Value),
    Patch(Value),
    PatchStatus(Value),
    /// Labels a member's own object, unless it belongs to a controller or another hub.
    Adopt {
        hub_id: String,
        policy: String,
    },
    Delete {
        uid: String,
        propagation: Propagation,
    },
    /// Deletes the object if the cluster would accept its successor, which a later plan creates.
    Recreate {
        uid: String,
        propagation: Propagation,
        successor: Value,
    },
    /// First deletes the pods of the workload with this UID.
    DeleteWithPods {
        uid: String,
        workload: String,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    pub cluster: String,
    pub key: Key,
    pub operation: Operation,
}

pub struct Outcome {
    /// At most one for each object. They are safe in any order, and if only some succeed.
    pub writes: Vec<Write>,
    pub reviews: reviews::Wanted,
    /// By cluster.
    pub needs: BTreeMap<String, Needs>,
    pub handovers: Handovers,
    pub shortfalls: Shortfalls,
    /// Whether a later plan may differ although nothing has changed.
    pub is_timed: bool,
}

/// Why a copy is not as it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Blocked {
    /// A write, a review or a list is under way.
    Pending,
    /// The member has an object of its own with that name.
    Foreign,
    /// It differs from what a restored hub has.
    Held,
    /// It is applied, and this delays its removal.
    Leaving(String),
    Problem(String),
}

type Progress<T = ()> = Result<T, Blocked>;

struct Plan<'a> {
    view: &'a View<'a>,
    policies: &'a Policies<'a>,
    writes: BTreeMap<(&'a str, Key), Operation>,
    reviews: reviews::Wanted,
    needs: BTreeMap<&'a str, Needs>,
    handovers: Handovers,
    shortfalls: Shortfalls,
    is_timed: bool,
    epoch: u64,
    comparisons: BTreeMap<&'a str, restore::Comparison>,
    reports: BTreeMap<&'a Key, Report>,
    /// Problems that no policy can report, by member.
    member_problems: BTreeMap<&'a str, BTreeSet<String>>,
    /// The copies that are not cleaned up, by cluster. For a workload, the progress is always `Ok`.
    wanted: BTreeMap<(&'a str, Key), Progress>,
    /// The copies, other than workloads, that are not as they should be.
    unapplied: BTreeSet<(&'a str, Key)>,
    /// The hub's objects whose copies stay as they are.
    frozen: BTreeSet<Key>,
    /// The clusters that each selected object belongs in, except for workloads.
    destinations: BTreeMap<&'a Key, Vec<&'a Cluster<'a>>>,
    /// The clusters and namespaces whose pods are about to be deleted for a move.
    handing_over: BTreeSet<(&'a str, String)>,
    bindings: dependencies::Bindings<'a>,
}

pub fn plan(view: &View<'_>) -> Outcome {
    let policies = Policies::read(view);
    let mut plan = Plan {
        view,
        policies: &policies,
        writes: BTreeMap::new(),
        reviews: BTreeMap::new(),
        needs: BTreeMap::new(),
        handovers: BTreeMap::new(),
        shortfalls: BTreeMap::new(),
        is_timed: false,
        epoch: restore::epoch(view),
        comparisons: BTreeMap::new(),
        reports: BTreeMap::new(),
        member_problems: BTreeMap::new(),
        wanted: BTreeMap::new(),
        unapplied: BTreeSet::new(),
        frozen: BTreeSet::new(),
        destinations: BTreeMap::new(),
        handing_over: BTreeSet::new(),
        bindings: dependencies::bindings(&view.hub.objects),
    };
    if !restore::detect_rewind(&mut plan) {
        placement::plan(&mut plan);
        autoscaling::plan(&mut plan);
        on_hub::claims(&mut plan);
        for member in view.clusters.iter().filter(|cluster| cluster.name != HUB && cluster.is_ready()) {
            namespaces::update_labels(&mut plan, member);
            restore::compare_unwanted(&mut plan, member);
        }
        cleanup::plan(&mut plan);
        services::plan(&mut plan);
        policies::write_statuses(&mut plan);
        members::write_statuses(&mut plan);
    }
    let writes = plan.writes.into_iter();
    let mut needs = BTreeMap::new();
    needs.extend(plan.needs.into_iter().map(|(cluster, needs)| (cluster.to_owned(), needs)));
    Outcome {
        writes: writes
            .map(|((cluster, key), operation)| Write { cluster: cluster.to_owned(), key, operation })
            .collect(),
        reviews: plan.reviews,
        needs,
        handovers: plan.handovers,
        shortfalls: plan.shortfalls,
        is_timed: plan.is_timed,
    }
}

impl Operation {
    /// The hash of the copy that it sends, if any.
    pub fn hash(&self) -> &str {
        match self {
            Self::Create(object) | Self::Replace(object) | Self::Recreate { successor: object, .. } => {
                text(&object["metadata"]["annotations"][HASH])
            }
            _ => "",
        }
    }
}

impl Blocked {
    fn problem(self) -> Option<String> {
        match self {
            Self::Pending => None,
            Self::Foreign => Some(FOREIGN.to_owned()),
            Self::Held => Some(restore::HELD.to_owned()),
            Self::Leaving(problem) | Self::Problem(problem) => Some(problem),
        }
    }

    fn reason(&self) -> CopyReason {
        match self {
            Self::Held => CopyReason::Held,
            Self::Leaving(_) => CopyReason::Leaving,
            Self::Pending | Self::Foreign | Self::Problem(_) => CopyReason::Failed,
        }
    }
}

impl<'a> Cluster<'a> {
    fn is_ready(&self) -> bool {
        self.state == State::Ready
    }

    fn has_failed(&self) -> bool {
        self.state == State::Failed
    }

    fn get(&self, key: &Key) -> Option<&'a Object> {
        self.mirror.get(key).filter(|_| self.is_ready())
    }
}

impl<'a> Plan<'a> {
    /// The first write to an object wins.
    fn write(&mut self, cluster: &'a str, key: &Key, operation: Operation) {
        self.writes.entry((cluster, key.clone())).or_insert(operation);
    }

    /// Writes unless the object is held, and returns why the last attempt failed. Every change to a copy passes here.
    fn request(&mut self, cluster: &'a str, key: &Key, operation: Operation) -> Blocked {
        let old = self.view.clusters.iter().find(|other| other.name == cluster).and_then(|cluster| cluster.get(key));
        if old.is_some_and(|old| self.is_held(cluster, old)) {
            return Blocked::Held;
        }
        self.request_despite_hold(cluster, key, operation)
    }

    fn request_despite_hold(&mut self, cluster: &'a str, key: &Key, operation: Operation) -> Blocked {
        self.write(cluster, key, operation);
        match self.view.queue.failure(cluster, key).filter(|failure| failure.reason != Reason::Stale) {
            None => Blocked::Pending,
            Some(failure) if failure.reason == Reason::Foreign => Blocked::Foreign,
            Some(failure) => Blocked::Problem(failure.message.clone()),
        }
    }

    fn delete(&mut self, cluster: &'a str, object: &Object, propagation: Propagation) -> Blocked {
        if object.is_deleting() {
            return Blocked::Pending;
        }
        // The hub has begun to adopt it but never written it, so it is still the member's own.
        if object.annotation(POLICY).is_some() && object.annotation(HASH).is_none() {
            return self.release(cluster, object);
        }
        self.request(cluster, &object.key(), Operation::Delete { uid: object.meta.uid.clone(), propagation })
    }

    /// Leaves a copy to the member. A policy that places the object again takes it back.
    fn release(&mut self, cluster: &'a str, copy: &Object) -> Blocked {
        let patch = json!({"metadata": {"uid": copy.meta.uid, "annotations": {POLICY: null, HASH: null}}});
        self.request(cluster, &copy.key(), Operation::Patch(patch))
    }

    fn keep(&mut self, cluster: &Cluster<'a>, key: Key) {
        self.wanted.entry((cluster.name, key)).or_insert(Ok(()));
    }

    fn needs(&mut self, cluster: &'a str) -> &mut Needs {
        self.needs.entry(cluster).or_default()
    }

    /// Whether the member lets the hub use a namespace. Objects without one are limited by its grants.
    fn is_shared(&self, cluster: &Cluster<'a>, namespace: &str) -> bool {
        let is_labelled = |namespace: &Object| namespace.is_of_hub(self.view.id);
        cluster.name == HUB
            || namespace.is_empty()
            || cluster.get(&Key::new(Kind::Namespace, "", namespace)).is_some_and(is_labelled)
    }

    /// A workload's copy in a cluster, even one that the hub no longer manages.
    fn copy_in(&self, cluster: &Cluster<'a>, source: &Key) -> Option<&'a Object> {
        cluster.get(&copies::key_in(cluster.name, source)).filter(|copy| copy.is_of_hub(self.view.id))
    }

    fn is_managed(&self, cluster: &Cluster<'a>, copy: &Object) -> bool {
        copy.is_of_hub(self.view.id)
            && copy.annotation(POLICY).is_some()
            && self.is_shared(cluster, &copy.meta.namespace)
    }

    /// Whether a cluster has a managed copy of a workload, is getting one, or had one when the hub last saw it.
    fn may_hold(&self, cluster: &Cluster<'a>, key: &Key, source: &Object) -> bool {
        if !cluster.is_ready() {
            return status::was_in(source, cluster.name);
        }
        if key.kind != Kind::Job && self.view.queue.is_in_flight(cluster.name, &copies::key_in(cluster.name, key)) {
            return true;
        }
        let is_of_source = |copy: &Object| key.kind != Kind::Job || !copies::has_other_source(copy, source);
        self.copy_in(cluster, key).is_some_and(|copy| self.is_managed(cluster, copy) && is_of_source(copy))
    }

    /// Call it in every plan in which a workload's replacement serves. Returns whether the old pods may go.
    fn hand_over(&mut self, key: &Key) -> bool {
        let since = self.view.handovers.get(key).copied().unwrap_or(self.view.now);
        self.handovers.insert(key.clone(), since);
        self.is_timed = true;
        self.view.now.duration_since(since) >= HANDOVER
    }
}
