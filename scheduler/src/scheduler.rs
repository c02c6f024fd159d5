//! The scheduler's state machine. It does no I/O, takes time and seeds as arguments, and returns decisions for the
//! executor.

mod eviction;

use crate::change::Listing;
use crate::cluster_event::ClusterEvent;
use crate::cycle::{self, Placement};
use crate::decision::{SCHEDULER_ERROR, UNSCHEDULABLE};
use crate::fit_error::{FitError, PreemptionFailure};
use crate::node::NodeSpec;
use crate::object_cache::CacheChange;
use crate::plugins::{CLUSTER_WIDE, CycleContext};
use crate::pod::{ObservedPod, PodInfo, PodState};
use crate::preemption;
use crate::profile::Profile;
use crate::queue::Queue;
use crate::snapshot::{Freed, Snapshot};
use crate::storage_cache::StorageChange;
use crate::volume_wait::VolumeWaits;
use kubus_proto::Reason;
use std::sync::Arc;

pub use crate::change::Change;
pub use crate::decision::{Decision, Outcome};

/// How long a pod stays assumed while its binding has no response, in milliseconds. It exceeds the request timeout.
pub const BIND_TIMEOUT_MS: u64 = 60_000;
/// How long a bound pod stays assumed until the watch confirms it, in milliseconds.
pub const CONFIRMATION_LIMIT_MS: u64 = 60_000;
/// How long a pod stays assumed if the outcome of its binding is unknown, in milliseconds.
pub const UNKNOWN_BIND_TIMEOUT_MS: u64 = 10_000;
/// The timeout for binding a pod's volumes, in milliseconds.
pub const VOLUME_LIMIT_MS: u64 = 600_000;

/// A change of a pod; pods are known by uid.
pub type PodChange = Change<Arc<str>, ObservedPod>;
/// A change of a node; nodes are known by name.
pub type NodeChange = Change<Arc<str>, NodeSpec>;

/// The last failed attempt. An equivalent pod reuses its result while the snapshot's generation is unchanged.
#[derive(Debug)]
struct LastRefusal {
    pod: Arc<PodInfo>,
    error: FitError,
    generation: u64,
}

/// The snapshot, the queue and the transitions between them.
#[derive(Debug)]
pub struct Scheduler {
    profiles: Vec<Profile>,
    snapshot: Snapshot,
    queue: Queue,
    pods: Listing,
    nodes: Listing,
    waits: VolumeWaits,
    last_refusal: Option<LastRefusal>,
    /// Decisions made outside [`Self::decide`], which returns them.
    pending: Vec<Decision>,
    /// Where the next search begins.
    start: usize,
}

impl Default for Scheduler {
    fn default() -> Self {
        Self::new(vec![Profile::default()])
    }
}

impl Scheduler {
    /// For pods that name one of `profiles`.
    pub fn new(profiles: Vec<Profile>) -> Self {
        Self {
            profiles,
            snapshot: Snapshot::default(),
            queue: Queue::default(),
            pods: Listing::default(),
            nodes: Listing::default(),
            waits: VolumeWaits::default(),
            last_refusal: None,
            pending: Vec::new(),
            start: 0,
        }
    }

    /// The cluster as it is known.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// The pods that wait.
    pub fn queue(&self) -> &Queue {
        &self.queue
    }

    /// Whether all initial lists have completed. No decision is made before.
    pub fn ready(&self) -> bool {
        let has_objects = self.snapshot.object_cache().is_complete() && self.snapshot.storage_cache().is_complete();
        self.pods.is_complete() && self.nodes.is_complete() && has_objects
    }

    /// Applies a pod change.
    pub fn observe_pod(&mut self, change: PodChange, now_ms: u64) {
        match change {
            Change::Relist => self.pods.restart(),
            Change::Seen(pod) => {
                self.pods.see(&pod.info.uid);
                self.see_pod(pod, now_ms);
            }
            Change::Gone(uid) => self.lose_pod(&uid, now_ms),
            Change::Listed => {
                let seen = self.pods.end();
                let known = self.queue.uids().chain(self.snapshot.pod_uids());
                let gone: Vec<Arc<str>> = known.filter(|uid| !seen.contains(*uid)).cloned().collect();
                for uid in gone {
                    self.lose_pod(&uid, now_ms);
                }
            }
        }
    }

    /// Applies a node change.
    pub fn observe_node(&mut self, change: NodeChange, now_ms: u64) {
        match change {
            Change::Relist => self.nodes.restart(),
            Change::Seen(spec) => {
                self.nodes.see(&spec.name);
                self.see_node(spec, now_ms);
            }
            Change::Gone(name) => self.lose_node(&name, now_ms),
            Change::Listed => {
                let seen = self.nodes.end();
                let known = self.snapshot.nodes().iter().map(|node| &node.spec.name);
                let gone: Vec<Arc<str>> = known.filter(|name| !seen.contains(*name)).cloned().collect();
                for name in gone {
                    self.lose_node(&name, now_ms);
                }
            }
        }
    }

    /// Applies a change of a claim, volume, storage class, namespace or disruption budget.
    pub fn observe_object(&mut self, change: CacheChange, now_ms: u64) {
        if self.snapshot.object_cache().ends_move(&change) {
            // The volume's application is down until its pods are placed, so they must not wait for their backoff.
            self.queue.activate_all(now_ms);
        }
        if self.snapshot.observe(change) {
            self.queue.notice(&ClusterEvent::SurroundingsChanged, now_ms);
            for (pod, node) in self.waits.take_bound(self.snapshot.object_cache()) {
                self.snapshot.extend_assumption(&pod.uid, now_ms + BIND_TIMEOUT_MS);
                self.pending.push(Decision::Bind { pod, node });
            }
            for (pod, _) in self.waits.take_failed(self.snapshot.object_cache()) {
                self.release(&pod, now_ms);
                self.queue.retry(&pod.uid, now_ms);
            }
        }
    }

    pub(crate) fn observe_storage(&mut self, change: StorageChange, now_ms: u64) {
        if self.snapshot.observe_storage(change) {
            self.queue.notice(&ClusterEvent::SurroundingsChanged, now_ms);
        }
    }

    fn see_pod(&mut self, pod: ObservedPod, now_ms: u64) {
        let info = pod.info;
        match pod.standing {
            PodState::Assigned(node) => {
                self.queue.remove(&info.uid);
                self.waits.remove(&info.uid);
                let kept = self.snapshot.remove_nomination(&info.uid).filter(|kept| kept.node != node);
                let freed = self.snapshot.set_pod(info.clone(), node);
                self.queue.notice(&ClusterEvent::PodPlaced(&info), now_ms);
                self.notice_room(kept, now_ms);
                self.notice_room(freed, now_ms);
            }
            PodState::Pending if !self.profiles.iter().any(|profile| profile.name == info.scheduler) => {
                self.lose_pod(&info.uid, now_ms);
            }
            // The watch still shows an assumed pod as pending until its binding is applied.
            PodState::Pending if self.snapshot.is_assumed(&info.uid) => self.queue.set(info, now_ms),
            PodState::Pending => {
                self.snapshot.remove_pod(&info.uid);
                // Another replica may have preempted pods for it.
                if let Some(node) = &info.nominated
                    && self.snapshot.nominations().node_of(&info.uid).is_none()
                    && self.queue.get(&info.uid).is_none()
                {
                    self.snapshot.nominate(info.clone(), node.clone());
                }
                self.queue.set(info, now_ms);
            }
            // The in-flight binding may still succeed, so the pod stays assumed but is not retried.
            PodState::Elsewhere
                if info.traits.terminating
                    && self.snapshot.is_assumed(&info.uid)
                    && self.waits.remove(&info.uid).is_none() =>
            {
                self.queue.remove(&info.uid);
            }
            PodState::Elsewhere => self.lose_pod(&info.uid, now_ms),
        }
    }

    fn lose_pod(&mut self, uid: &str, now_ms: u64) {
        self.queue.remove(uid);
        self.waits.remove(uid);
        let kept = self.snapshot.remove_nomination(uid);
        let freed = self.snapshot.remove_pod(uid);
        self.notice_room(kept, now_ms);
        self.notice_room(freed, now_ms);
    }

    /// Requeues the pods that freed capacity may help. Dropped nominations count too, or the pods they blocked would
    /// wait for minutes.
    fn notice_room(&mut self, freed: Option<Freed>, now_ms: u64) {
        if let Some(Freed { pod, node }) = freed {
            let event = ClusterEvent::PodRemoved { pod: &pod, node: self.snapshot.node(&node) };
            self.queue.notice(&event, now_ms);
        }
    }

    fn see_node(&mut self, spec: NodeSpec, now_ms: u64) {
        let name = spec.name.clone();
        let before = self.snapshot.set_node(spec);
        let Some(after) = self.snapshot.node(&name) else { return };
        match before {
            None => _ = self.queue.notice(&ClusterEvent::NodeAdded(after), now_ms),
            Some(before) if !Arc::ptr_eq(&before, &after.spec) => {
                let turned = before.taints != after.spec.taints || before.unschedulable != after.spec.unschedulable;
                self.queue.notice(&ClusterEvent::NodeUpdated { before: &before, after }, now_ms);
                if turned {
                    self.requeue_nominees(&name, now_ms);
                }
            }
            Some(_) => {}
        }
    }

    fn lose_node(&mut self, name: &str, now_ms: u64) {
        if self.snapshot.remove_node(name) {
            self.queue.notice(&ClusterEvent::NodeRemoved, now_ms);
            self.requeue_nominees(name, now_ms);
        }
    }

    /// Requeues a node's nominated pods. On a failed node their victims may never terminate, and another node may fit.
    fn requeue_nominees(&mut self, node: &str, now_ms: u64) {
        for nominee in self.snapshot.nominations().on(node) {
            self.queue.requeue(&nominee.uid, now_ms);
        }
    }

    /// Schedules at most `limit` pods. Pods to bind are assumed on their nodes.
    pub fn decide(&mut self, now_ms: u64, seed: u64, limit: usize) -> Vec<Decision> {
        self.advance(now_ms);
        let kept = self.pending.len().saturating_sub(limit);
        let mut decisions = self.pending.split_off(kept);
        while self.ready()
            && decisions.len() < limit
            && let Some(pod) = self.queue.pop(now_ms)
        {
            let seed = seed.wrapping_add(decisions.len() as u64);
            self.place(&pod, now_ms, seed, &mut decisions);
        }
        decisions
    }

    fn place(&mut self, pod: &Arc<PodInfo>, now_ms: u64, seed: u64, decisions: &mut Vec<Decision>) {
        self.snapshot.learn(pod);
        let Some(profile) = self.profiles.iter().find(|profile| profile.name == pod.scheduler) else { return };
        let context = CycleContext { pod, snapshot: &self.snapshot, profile };
        let repeated = self.refused_before(pod);
        let mut error = match repeated.map_or_else(|| cycle::schedule(&context, self.start, seed), Err) {
            Ok(placement) => return decisions.push(self.assign(pod, placement, now_ms)),
            Err(error) => error,
        };
        let found = match error.preemption.take() {
            Some(failure) => Err(failure),
            None => preemption::find(&context, &error, seed),
        };
        let mut last = None;
        if let Err(failure) = &found {
            error.preemption = Some(failure.clone());
        }
        // The results of single-node plugins hold for every equivalent pod.
        if !error.plugins.meets(CLUSTER_WIDE) && self.snapshot.nominations().node_of(&pod.uid).is_none() {
            last = Some(LastRefusal { pod: pod.clone(), error: error.clone(), generation: self.snapshot.generation() });
        }
        self.last_refusal = last;
        match found {
            Ok(eviction) => self.evict(pod, eviction, &error, now_ms, decisions),
            Err(_) => decisions.push(self.refuse(pod, error, now_ms)),
        }
    }

    fn refused_before(&self, pod: &PodInfo) -> Option<FitError> {
        let last = self.last_refusal.as_ref()?;
        let same = last.generation == self.snapshot.generation()
            && last.pod.asks_the_same_of_nodes(pod)
            && self.snapshot.nominations().node_of(&pod.uid).is_none();
        same.then(|| last.error.clone())
    }

    fn assign(&mut self, pod: &Arc<PodInfo>, placement: Placement, now_ms: u64) -> Decision {
        let Placement { node, examined, volumes: steps, .. } = placement;
        self.start = self.start.wrapping_add(examined);
        let kept = self.snapshot.remove_nomination(&pod.uid).filter(|kept| kept.node != node);
        let limit_ms = if steps.is_empty() { BIND_TIMEOUT_MS } else { VOLUME_LIMIT_MS };
        self.snapshot.assume(pod.clone(), node.clone(), now_ms + limit_ms);
        self.notice_room(kept, now_ms);
        if steps.is_empty() {
            return Decision::Bind { pod: pod.clone(), node };
        }
        self.waits.add(pod.clone(), node.clone());
        Decision::PrepareVolumes { pod: pod.clone(), node, steps }
    }

    fn refuse(&mut self, pod: &Arc<PodInfo>, error: FitError, now_ms: u64) -> Decision {
        // A nomination is useless if preemption cannot help.
        if matches!(error.preemption, Some(PreemptionFailure::NoCandidate(_))) {
            let kept = self.snapshot.remove_nomination(&pod.uid);
            self.notice_room(kept, now_ms);
        }
        let nominated = self.snapshot.nominations().node_of(&pod.uid).cloned();
        self.queue.refuse(&pod.uid, error.plugins, now_ms);
        Decision::Refuse { pod: pod.clone(), reason: UNSCHEDULABLE, message: error.to_string(), nominated }
    }

    /// Applies the outcome of a binding. Returns the failure to report, if any.
    pub fn settle(&mut self, pod: &Arc<PodInfo>, outcome: Outcome, now_ms: u64) -> Option<Decision> {
        match outcome {
            Outcome::Bound => {
                self.snapshot.extend_assumption(&pod.uid, now_ms + CONFIRMATION_LIMIT_MS);
                None
            }
            Outcome::Unknown => {
                self.snapshot.extend_assumption(&pod.uid, now_ms + UNKNOWN_BIND_TIMEOUT_MS);
                None
            }
            Outcome::NotSent => {
                self.release(pod, now_ms);
                self.queue.put_back(&pod.uid, now_ms);
                None
            }
            Outcome::Refused(error) => {
                let step = match self.waits.remove(&pod.uid) {
                    Some(_) => "running PreBind plugin \"VolumeBinding\"",
                    None => "binding rejected: running Bind plugin \"DefaultBinder\"",
                };
                self.release(pod, now_ms);
                if error.reason == Reason::NotFound {
                    self.queue.remove(&pod.uid);
                    return None;
                }
                self.fail(&pod.uid, format!("{step}: {}", error.message), now_ms)
            }
        }
    }

    /// Puts an in-flight pod into backoff and returns the failure to report.
    fn fail(&mut self, uid: &str, message: String, now_ms: u64) -> Option<Decision> {
        let pod = self.queue.get(uid)?.clone();
        self.queue.retry(uid, now_ms);
        Some(Decision::Refuse { pod, reason: SCHEDULER_ERROR, message, nominated: None })
    }

    /// Expires backoffs and unconfirmed assumed pods.
    pub fn advance(&mut self, now_ms: u64) {
        for freed in self.snapshot.expire(now_ms) {
            let uid = freed.pod.uid.clone();
            if self.waits.remove(&uid).is_some() {
                let message = "running PreBind plugin \"VolumeBinding\": binding volumes: context deadline exceeded";
                let failure = self.fail(&uid, message.to_owned(), now_ms);
                self.pending.extend(failure);
            } else {
                self.queue.retry(&uid, now_ms);
            }
            self.notice_room(Some(freed), now_ms);
        }
        self.queue.advance(now_ms);
    }

    /// When [`Self::advance`] next has something to do, in milliseconds.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.queue.next_due_ms().into_iter().chain(self.snapshot.next_expiry_ms()).min()
    }

    /// Retries all pending pods at once, after this replica became the leader.
    pub fn take_over(&mut self, now_ms: u64) {
        // Unsent bindings are stale: their nodes may have filled up.
        let unsent = std::mem::take(&mut self.pending).into_iter().filter_map(|decision| match decision {
            Decision::Bind { pod, .. } => Some(pod),
            Decision::PrepareVolumes { .. } | Decision::Refuse { .. } | Decision::Evict { .. } => None,
        });
        let waiting = self.waits.take_all().into_iter().map(|(pod, _)| pod);
        for pod in unsent.chain(waiting) {
            self.release(&pod, now_ms);
            self.queue.put_back(&pod.uid, now_ms);
        }
        self.queue.activate_all(now_ms);
    }

    fn release(&mut self, pod: &PodInfo, now_ms: u64) {
        let freed = self.snapshot.forget(&pod.uid);
        self.notice_room(freed, now_ms);
    }
}

#[cfg(test)]
mod tests;
