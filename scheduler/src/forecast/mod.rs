//! Whether pods could run on another node, if their local claims went there. No I/O.
//!
//! Standbys, drains, moves and the plan for a lost host all ask here, so that they agree with the scheduler. It runs the
//! filters of the default profile.

mod constraints;
mod successors;
#[cfg(test)]
mod tests;

pub use constraints::{POD_CONSTRAINTS, constraints, recorded, unpinned};
pub use successors::Successors;

use crate::change::Change;
use crate::equivalence::EquivalenceClass;
use crate::explain::namespace_labels;
use crate::node::{NodeInfo, NodeSpec};
use crate::object_cache::CacheChange;
use crate::plugins::{CycleContext, CycleState, Rejection};
use crate::pod::{ObservedPod, PodInfo, PodState};
use crate::profile::Profile;
use crate::snapshot::{Freed, Snapshot};
use crate::topology::NO_DOMAIN;
use crate::volume::{Claim, Volume};
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use std::sync::Arc;

/// The taints of a node that is down or cordoned.
const ABSENCE_TAINTS: [&str; 4] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/out-of-service",
    "node.kubernetes.io/unschedulable",
];

/// What speaks against a node on which the pods fit. The smaller of two is the better node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Drawbacks {
    /// See [`Forecast::unwanted_replicas`].
    pub unwanted_replicas: u32,
    /// Whether pods of a lower priority would have to go.
    pub preempts: bool,
    /// How many other pods of their controllers the node has.
    pub siblings: usize,
}

/// Why pods could not run on a node, as worded by kube-scheduler. It names no other pod.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Refusal(String);

/// The scheduler's view of the objects that were added, in any order.
#[derive(Clone, Debug, Default)]
pub struct Forecast {
    snapshot: Snapshot,
}

impl Forecast {
    /// Adds a node as it is.
    pub fn add_node(&mut self, node: &Node) {
        if let Some(spec) = NodeSpec::read(node) {
            self.snapshot.set_node(spec);
        }
    }

    /// Adds a node as it would be if it were up and not cordoned.
    pub fn add_node_in_service(&mut self, node: &Node) {
        let Some(mut spec) = NodeSpec::read(node) else { return };
        spec.unschedulable = false;
        spec.taints.retain(|taint| !ABSENCE_TAINTS.contains(&taint.key.as_str()));
        self.snapshot.set_node(spec);
    }

    /// Counts a pod on its node, unless it has none or has ended.
    pub fn add_pod(&mut self, pod: &Pod) {
        if let Some(ObservedPod { info, standing: PodState::Assigned(node) }) = ObservedPod::read(pod) {
            self.snapshot.set_pod(info, node);
        }
    }

    /// Adds a namespace's labels, for the terms that have a namespace selector.
    pub fn add_namespace(&mut self, namespace: &Namespace) {
        if let Some(labels) = namespace_labels(namespace) {
            self.snapshot.observe(CacheChange::Namespace(Change::Seen(labels)));
        }
    }

    /// Adds a bound volume that stays where it is. Every other claim is taken to follow its pods.
    pub fn add_fixed_volume(&mut self, volume: &PersistentVolume) {
        if let Some((claim, volume)) = Claim::bound_to(volume).zip(Volume::read(volume)) {
            self.snapshot.observe(CacheChange::Claim(Change::Seen(claim)));
            self.snapshot.observe(CacheChange::Volume(Change::Seen(volume)));
        }
    }

    /// Whether all `successors` fit on the node together, once the pods that they replace are gone.
    pub fn judge(&mut self, successors: &Successors, node: &str) -> Result<Drawbacks, Refusal> {
        self.without(&successors.replaced, |forecast| {
            let Some(info) = forecast.snapshot.node(node) else { return Err(Refusal("no such node".to_owned())) };
            let drawbacks = Drawbacks {
                unwanted_replicas: forecast.count_unwanted(successors, info),
                preempts: false,
                siblings: info.usage.pods.iter().filter(|other| is_sibling(successors, other)).count(),
            };
            let is_victim = |other: &PodInfo| {
                successors.pods.iter().all(|pod| !pod.never_preempts && other.priority < pod.priority)
            };
            let victims = info.usage.pods.iter().filter(|other| is_victim(other));
            let victims: Vec<Arc<str>> = victims.map(|victim| victim.uid.clone()).collect();
            let Err(rejection) = forecast.filter(successors, node) else { return Ok(drawbacks) };
            if rejection.curable_by_preemption
                && forecast.without(&victims, |forecast| forecast.filter(successors, node)).is_ok()
            {
                return Ok(Drawbacks { preempts: true, ..drawbacks });
            }
            Err(Refusal(rejection.into_reasons().collect::<Vec<_>>().join(", ")))
        })
    }

    /// The same if the `earlier` pods went to the node first.
    pub fn judge_after(
        &mut self,
        earlier: &Successors,
        successors: &Successors,
        node: &str,
    ) -> Result<Drawbacks, Refusal> {
        self.without(&earlier.replaced, |forecast| {
            forecast.assign(earlier, node);
            forecast.judge(successors, node)
        })
    }

    /// From now on, counts the successors on the node instead of the pods that they replace.
    pub fn assign(&mut self, successors: &Successors, node: &str) {
        for uid in &successors.replaced {
            self.snapshot.remove_pod(uid);
        }
        for pod in &successors.pods {
            self.snapshot.set_pod(pod.clone(), node.into());
        }
    }

    /// How many of their own replicas the pods would have near them on this node, against a preferred anti-affinity or
    /// a spread constraint with `ScheduleAnyway`.
    pub fn unwanted_replicas(&mut self, successors: &Successors, node: &str) -> u32 {
        self.without(&successors.replaced, |forecast| {
            forecast.snapshot.node(node).map_or(0, |info| forecast.count_unwanted(successors, info))
        })
    }

    fn count_unwanted(&self, successors: &Successors, node: &NodeInfo) -> u32 {
        let classes = self.snapshot.pod_classes();
        let namespaces = &self.snapshot.object_cache().namespaces;
        let mut count = 0;
        for pod in &successors.pods {
            for (weight, term) in &pod.traits.affinity.preferred {
                if *weight < 0 && term.matches(&pod.traits, namespaces) {
                    count += self.count_in_domain(classes.matching(term, namespaces), &term.topology_key, node);
                }
            }
            for rule in pod.rules.spread.iter().filter(|rule| !rule.strict && rule.includes_itself(&pod.traits.labels))
            {
                let namespace = &pod.traits.namespace;
                let replicas = classes.in_namespace(namespace).filter(|class| rule.counts(namespace, &class.traits));
                let tolerated = u32::try_from(rule.max_skew - 1).unwrap_or(0);
                count += self.count_in_domain(replicas, &rule.topology_key, node).saturating_sub(tolerated);
            }
        }
        count
    }

    /// The pods of these classes on the nodes that share the label `key` with `node`.
    fn count_in_domain<'a>(
        &self,
        classes: impl Iterator<Item = &'a EquivalenceClass>,
        key: &str,
        node: &NodeInfo,
    ) -> u32 {
        let domains = self.snapshot.domains(key);
        let domain = domains.of[node.position];
        if domain == NO_DOMAIN {
            return 0;
        }
        let counts = classes.flat_map(|class| &class.on);
        counts.filter(|(position, _)| domains.of[*position as usize] == domain).map(|(_, count)| count).sum()
    }

    /// Runs the filters for one pod after the other.
    fn filter(&mut self, successors: &Successors, node: &str) -> Result<(), Rejection> {
        let profile = Profile::default();
        self.without(&successors.replaced, |forecast| {
            let snapshot = &mut forecast.snapshot;
            for pod in &successors.pods {
                let mut pod = PodInfo::clone(pod);
                let fixed = &snapshot.object_cache().claims;
                pod.rules
                    .claims
                    .retain(|claim| fixed.get(&format!("{}/{}", pod.traits.namespace, claim.name)).is_some());
                snapshot.learn(&pod);
                let context = CycleContext { pod: &pod, snapshot, profile: &profile };
                let info = snapshot.node(node).expect("judge has found the node");
                let filtered = CycleState::new(&context).and_then(|state| state.filter(&context, info));
                filtered.map_err(|(_, rejection)| rejection)?;
                snapshot.set_pod(Arc::new(pod), node.into());
            }
            Ok(())
        })
    }

    /// Runs `trial` without the pods with these uids. Whatever it does with them is undone.
    fn without<T>(&mut self, uids: &[Arc<str>], trial: impl FnOnce(&mut Self) -> T) -> T {
        let removed: Vec<Freed> = uids.iter().filter_map(|uid| self.snapshot.remove_pod(uid)).collect();
        let result = trial(self);
        for uid in uids {
            self.snapshot.remove_pod(uid);
        }
        for Freed { pod, node } in removed {
            self.snapshot.set_pod(pod, node);
        }
        result
    }
}

fn is_sibling(successors: &Successors, other: &PodInfo) -> bool {
    let controller = other.traits.controller;
    controller.is_some() && successors.pods.iter().any(|pod| pod.traits.controller == controller)
}
