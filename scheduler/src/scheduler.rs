//! What the scheduler does about what it sees: pure, with time and seeds as arguments. The executor acts on it.

use crate::change::Listing;
use crate::cluster_event::ClusterEvent;
use crate::cycle::{self, Placement};
use crate::decision::{SCHEDULER_ERROR, UNSCHEDULABLE};
use crate::fit_error::{FitError, PreemptionFailure};
use crate::node::NodeSpec;
use crate::object_cache::CacheChange;
use crate::plugins::{CLUSTER_WIDE, CycleContext};
use crate::pod::{ObservedPod, PodInfo, PodState};
use crate::preemption::{self, Eviction};
use crate::profile::Profile;
use crate::queue::Queue;
use crate::snapshot::{Freed, Snapshot};
use crate::volume_wait::VolumeWaits;
use kubus_proto::Reason;
use std::sync::Arc;

pub use crate::change::Change;
pub use crate::decision::{Decision, Outcome};

#[doc(hidden)]
pub use crate::compat::scheduler::*;

/// How long a binding that was sent may stay unanswered, in milliseconds; longer than any request lives.
pub const BIND_TIMEOUT_MS: u64 = 60_000;
/// How long after the answer a bound pod may take to be seen on its node, in milliseconds.
pub const CONFIRMATION_LIMIT_MS: u64 = 60_000;
/// How long a pod whose binding has an unknown fate may take to be seen on its node, in milliseconds.
pub const UNKNOWN_BIND_TIMEOUT_MS: u64 = 10_000;
/// How long a pod's volumes may take to be made, in milliseconds.
pub const VOLUME_LIMIT_MS: u64 = 600_000;

/// A change of a pod; pods are known by uid.
pub type PodChange = Change<Arc<str>, ObservedPod>;
/// A change of a node; nodes are known by name.
pub type NodeChange = Change<Arc<str>, NodeSpec>;

/// What fitted nowhere last, and when: to the next pod that asks the same of them, nodes say the same.
#[derive(Debug)]
struct LastRefusal {
    pod: Arc<PodInfo>,
    error: FitError,
    generation: u64,
}

/// Snapshot and queue, and what moves pods between them.
#[derive(Debug)]
pub struct Scheduler {
    profiles: Vec<Profile>,
    snapshot: Snapshot,
    queue: Queue,
    pods: Listing,
    nodes: Listing,
    waits: VolumeWaits,
    last_refusal: Option<LastRefusal>,
    /// Decided while something else was seen to.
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

    /// Whether everything was seen once, without which no decision may be taken.
    pub fn ready(&self) -> bool {
        self.pods.is_complete() && self.nodes.is_complete() && self.snapshot.object_cache().is_complete()
    }

    /// Takes in a change of a pod.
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

    /// Takes in a change of a node.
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

    /// Takes in a change of what is beside pods and nodes.
    pub fn observe_object(&mut self, change: CacheChange, now_ms: u64) {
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
            // While its binding is on the way a pod is still seen without a node; what is assumed of it stays.
            PodState::Pending if self.snapshot.is_assumed(&info.uid) => self.queue.set(info, now_ms),
            PodState::Pending => {
                self.snapshot.remove_pod(&info.uid);
                // Another replica may have made room for it.
                if let Some(node) = &info.nominated
                    && self.snapshot.nominations().node_of(&info.uid).is_none()
                    && self.queue.get(&info.uid).is_none()
                {
                    self.snapshot.nominate(info.clone(), node.clone());
                }
                self.queue.set(info, now_ms);
            }
            // Deleted while its binding is on the way: it may take its room yet, but is not tried again.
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

    /// Room that others left for a pod counts too: whoever was refused because of it would else wait for minutes.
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

    /// Tries the pods again that a node is kept for: on one that went bad others may never end, and another may do.
    fn requeue_nominees(&mut self, node: &str, now_ms: u64) {
        for nominee in self.snapshot.nominations().on(node) {
            self.queue.requeue(&nominee.uid, now_ms);
        }
    }

    /// Decides about at most `limit` pods. Those to bind count on their nodes from now on.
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
        // What nodes say by themselves holds for every pod that asks the same of them.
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
        // Where nobody can make room there is no use in keeping a node.
        if matches!(error.preemption, Some(PreemptionFailure::NoCandidate(_))) {
            let kept = self.snapshot.remove_nomination(&pod.uid);
            self.notice_room(kept, now_ms);
        }
        let nominated = self.snapshot.nominations().node_of(&pod.uid).cloned();
        self.queue.refuse(&pod.uid, error.plugins, now_ms);
        Decision::Refuse { pod: pod.clone(), reason: UNSCHEDULABLE, message: error.to_string(), nominated }
    }

    fn evict(
        &mut self,
        pod: &Arc<PodInfo>,
        eviction: Eviction,
        error: &FitError,
        now_ms: u64,
        decisions: &mut Vec<Decision>,
    ) {
        let Eviction { node, victims, .. } = eviction;
        // Less important pods that the node was kept for find another.
        let passed_over: Vec<_> = self.snapshot.nominations().below(&node, pod).cloned().collect();
        for other in passed_over {
            let kept = self.snapshot.remove_nomination(&other.uid);
            self.queue.requeue(&other.uid, now_ms);
            // The pod may need less than was kept for them.
            self.notice_room(kept, now_ms);
        }
        victims.iter().for_each(|victim| self.snapshot.mark_victim(victim.uid.clone()));
        let kept = self.snapshot.remove_nomination(&pod.uid).filter(|kept| kept.node != node);
        self.notice_room(kept, now_ms);
        self.snapshot.nominate(pod.clone(), node.clone());
        self.queue.refuse(&pod.uid, error.plugins, now_ms);
        let nominated = Some(node.clone());
        decisions.push(Decision::Refuse {
            pod: pod.clone(),
            reason: UNSCHEDULABLE,
            message: error.to_string(),
            nominated,
        });
        if !victims.is_empty() {
            decisions.push(Decision::Evict { pod: pod.clone(), node, victims });
        }
    }

    /// Takes in what became of a binding. Gives what is to be said about it, where it failed.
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

    /// Takes in whether the victims of [`Decision::Evict`] were told to go. Those that were not may be chosen again.
    pub fn settle_eviction(&mut self, pod: &PodInfo, victims: &[Arc<PodInfo>], carried_out: bool, now_ms: u64) {
        if !carried_out {
            victims.iter().for_each(|victim| self.snapshot.unmark_victim(&victim.uid));
            let kept = self.snapshot.remove_nomination(&pod.uid);
            self.notice_room(kept, now_ms);
            self.queue.requeue(&pod.uid, now_ms);
        }
    }

    /// Lets a pod in flight wait for its next attempt.
    fn fail(&mut self, uid: &str, message: String, now_ms: u64) -> Option<Decision> {
        let pod = self.queue.get(uid)?.clone();
        self.queue.retry(uid, now_ms);
        Some(Decision::Refuse { pod, reason: SCHEDULER_ERROR, message, nominated: None })
    }

    /// Moves on what is due: waits that are over, and assumptions that nothing confirmed.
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

    /// This replica has become the active one: what it gave up on earlier is tried again at once.
    pub fn take_over(&mut self, now_ms: u64) {
        // Bindings that were decided and never sent are as old: their nodes may be full by now.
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
