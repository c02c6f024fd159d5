//! The scheduler's cache of the cluster: nodes, their pods, and assumed pods whose binding is in flight.

use crate::claim_users::ClaimUsers;
use crate::equivalence::EquivalenceClasses;
use crate::node::{NodeInfo, NodeSpec, Usage};
use crate::nominations::Nominations;
use crate::object_cache::{CacheChange, ObjectCache};
use crate::pod::PodInfo;
use crate::storage_cache::{StorageCache, StorageChange};
use crate::topology::{Domains, Topologies};
use kubus_proto::rng::{HashMap, HashSet};
use kubus_proto::toleration::Effect;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A pod that is counted on a node.
#[derive(Clone, Debug)]
struct Placed {
    pod: Arc<PodInfo>,
    node: Arc<str>,
    /// When the assumption expires, in milliseconds; `None` once the watch has confirmed it.
    assumed_until_ms: Option<u64>,
}

/// A pod whose used or reserved capacity may have been freed.
#[derive(Clone, Debug)]
pub struct Freed {
    /// The pod as it was.
    pub pod: Arc<PodInfo>,
    /// Name of its node.
    pub node: Arc<str>,
}

/// Nodes and pods, updated incrementally.
#[derive(Clone, Debug, Default)]
pub struct Snapshot {
    nodes: Vec<NodeInfo>,
    index: HashMap<Arc<str>, usize>,
    /// Pods on unknown nodes: seen before their node, or after its deletion.
    orphans: HashMap<Arc<str>, Vec<Arc<PodInfo>>>,
    placed: HashMap<Arc<str>, Placed>,
    assumed: BTreeSet<(u64, Arc<str>)>,
    topologies: Topologies,
    pod_classes: EquivalenceClasses,
    claim_users: ClaimUsers,
    /// How many nodes have an image.
    images: HashMap<Box<str>, usize>,
    soft_taints: usize,
    nominations: Nominations,
    /// Preemption victims whose deletion may not be visible yet.
    victims: HashSet<Arc<str>>,
    object_cache: ObjectCache,
    storage_cache: StorageCache,
    generation: u64,
}

impl Snapshot {
    /// All nodes, in arbitrary order.
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    /// One node.
    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.index.get(name).map(|at| &self.nodes[*at])
    }

    /// A node's index in [`Self::nodes`].
    pub fn position(&self, name: &str) -> Option<usize> {
        self.index.get(name).copied()
    }

    /// The topology domains of the label `key`.
    pub fn domains(&self, key: &str) -> Arc<Domains> {
        self.topologies.domains(key, &self.nodes)
    }

    /// Starts indexing the topology keys of `pod`. This only affects speed.
    pub fn learn(&mut self, pod: &PodInfo) {
        pod.topology_keys().for_each(|key| self.topologies.learn(key, &self.nodes));
    }

    /// The equivalence classes of the counted pods.
    pub fn pod_classes(&self) -> &EquivalenceClasses {
        &self.pod_classes
    }

    /// Which claims are in use.
    pub fn claim_users(&self) -> &ClaimUsers {
        &self.claim_users
    }

    /// How many nodes have an image.
    pub fn nodes_with(&self, image: &str) -> usize {
        self.images.get(image).copied().unwrap_or(0)
    }

    /// Whether a node has a PreferNoSchedule taint.
    pub fn has_soft_taints(&self) -> bool {
        self.soft_taints > 0
    }

    /// The cached objects other than pods and nodes.
    pub fn object_cache(&self) -> &ObjectCache {
        &self.object_cache
    }

    /// Applies a change to the object cache and returns whether it changed anything.
    pub fn observe(&mut self, change: CacheChange) -> bool {
        let changed = self.object_cache.observe(change);
        self.generation += u64::from(changed);
        changed
    }

    pub(crate) fn storage_cache(&self) -> &StorageCache {
        &self.storage_cache
    }

    /// Applies a change to the storage cache and returns whether it changed anything.
    pub(crate) fn observe_storage(&mut self, change: StorageChange) -> bool {
        let changed = self.storage_cache.observe(change);
        self.generation += u64::from(changed);
        changed
    }

    /// The nominated nodes of preemptors.
    pub fn nominations(&self) -> &Nominations {
        &self.nominations
    }

    /// Nominates `node` for the preemptor `pod`.
    pub fn nominate(&mut self, pod: Arc<PodInfo>, node: Arc<str>) {
        self.nominations.set(pod, node);
    }

    /// Removes a pod's nomination and returns it.
    pub fn remove_nomination(&mut self, uid: &str) -> Option<Freed> {
        let (pod, node) = self.nominations.remove(uid)?;
        self.generation += 1;
        Some(Freed { pod, node })
    }

    /// Marks a pod as a preemption victim.
    pub fn mark_victim(&mut self, uid: Arc<str>) {
        self.victims.insert(uid);
    }

    /// Unmarks a victim that was not deleted.
    pub fn unmark_victim(&mut self, uid: &str) {
        self.victims.remove(uid);
    }

    /// Whether a pod is being preempted.
    pub fn is_making_room(&self, pod: &PodInfo) -> bool {
        pod.preempted || (!self.victims.is_empty() && self.victims.contains(&pod.uid))
    }

    /// Increases with every change that could make a pod schedulable, and whenever node positions change.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Adds or replaces a node and returns the previous one.
    pub fn set_node(&mut self, spec: NodeSpec) -> Option<Arc<NodeSpec>> {
        let at = self.position(&spec.name);
        if let Some(at) = at
            && *self.nodes[at].spec == spec
        {
            return Some(self.nodes[at].spec.clone());
        }
        self.generation += 1;
        self.soft_taints += soft_taints(&spec);
        for image in spec.images.keys() {
            *self.images.entry(image.clone()).or_default() += 1;
        }
        let position = at.unwrap_or(self.nodes.len());
        self.topologies.set(position, &spec);
        if at.is_some() {
            let before = std::mem::replace(&mut self.nodes[position].spec, Arc::new(spec));
            self.forget_spec(&before);
            return Some(before);
        }
        let name = spec.name.clone();
        self.index.insert(name.clone(), position);
        self.nodes.push(NodeInfo { position, spec: Arc::new(spec), usage: Usage::default() });
        for pod in self.orphans.remove(&name).unwrap_or_default() {
            self.pod_classes.add(&pod.traits, position);
            self.nodes[position].usage.add(pod);
        }
        None
    }

    /// Removes a node. Its pods are kept in case it returns.
    pub fn remove_node(&mut self, name: &str) -> bool {
        let Some(at) = self.index.remove(name) else { return false };
        self.generation += 1;
        let node = self.nodes.swap_remove(at);
        self.topologies.swap_remove(at);
        self.forget_spec(&node.spec);
        node.usage.pods.iter().for_each(|pod| self.pod_classes.remove(&pod.traits, at));
        if let Some(moved) = self.nodes.get_mut(at) {
            let before = std::mem::replace(&mut moved.position, at);
            self.index.insert(moved.spec.name.clone(), at);
            for pod in &moved.usage.pods {
                self.pod_classes.add(&pod.traits, at);
                self.pod_classes.remove(&pod.traits, before);
            }
        }
        if !node.usage.pods.is_empty() {
            self.orphans.insert(node.spec.name.clone(), node.usage.pods);
        }
        true
    }

    fn forget_spec(&mut self, spec: &NodeSpec) {
        self.soft_taints -= soft_taints(spec);
        for image in spec.images.keys() {
            let Some(nodes) = self.images.get_mut(image) else { continue };
            *nodes -= 1;
            if *nodes == 0 {
                self.images.remove(image);
            }
        }
    }

    /// Counts a pod that the watch shows on a node, replacing any assumption. Returns the previous state if capacity
    /// may have been freed.
    pub fn set_pod(&mut self, mut pod: Arc<PodInfo>, node: Arc<str>) -> Option<Freed> {
        // The attributes are half of a pod's memory, so a class keeps one copy.
        if let Some(shared) = self.pod_classes.shared(&pod.traits) {
            Arc::make_mut(&mut pod).traits = shared.clone();
        }
        let before = self.take(&pod.uid);
        let made_room = before.as_ref().is_some_and(|before| {
            let was = &before.pod;
            before.node != node || was.demand != pod.demand || was.ports != pod.ports || was.traits != pod.traits
        });
        // A newly seen pod may be a preemption victim for unschedulable pods.
        self.generation += u64::from(made_room || before.is_none());
        self.place(Placed { pod, node, assumed_until_ms: None });
        before.filter(|_| made_room).map(|before| Freed { pod: before.pod, node: before.node })
    }

    /// Removes a confirmed or assumed pod and returns it.
    pub fn remove_pod(&mut self, uid: &str) -> Option<Freed> {
        self.unmark_victim(uid);
        let placed = self.take(uid)?;
        self.generation += 1;
        Some(Freed { pod: placed.pod, node: placed.node })
    }

    /// Assumes a pod on a node until `until_ms`.
    pub fn assume(&mut self, pod: Arc<PodInfo>, node: Arc<str>, until_ms: u64) {
        self.take(&pod.uid);
        self.assumed.insert((until_ms, pod.uid.clone()));
        self.place(Placed { pod, node, assumed_until_ms: Some(until_ms) });
    }

    /// Moves an assumption's expiry to `until_ms`. Returns `false` if the pod is already confirmed or gone.
    pub fn extend_assumption(&mut self, uid: &str, until_ms: u64) -> bool {
        let Some(placed) = self.placed.get_mut(uid) else { return false };
        let Some(old) = placed.assumed_until_ms.replace(until_ms) else {
            placed.assumed_until_ms = None;
            return false;
        };
        let uid = placed.pod.uid.clone();
        self.assumed.remove(&(old, uid.clone()));
        self.assumed.insert((until_ms, uid));
        true
    }

    /// Removes an assumed pod and returns it.
    pub fn forget(&mut self, uid: &str) -> Option<Freed> {
        if self.is_assumed(uid) { self.remove_pod(uid) } else { None }
    }

    /// Whether the pod is assumed but not confirmed.
    pub fn is_assumed(&self, uid: &str) -> bool {
        self.placed.get(uid).is_some_and(|placed| placed.assumed_until_ms.is_some())
    }

    /// The assumed pods with their nodes.
    pub(crate) fn assumed_pods(&self) -> impl Iterator<Item = (&PodInfo, &str)> {
        self.assumed.iter().filter_map(|(_, uid)| self.placed.get(uid)).map(|placed| (&*placed.pod, &*placed.node))
    }

    /// Removes and returns the assumed pods that were not confirmed in time.
    pub fn expire(&mut self, now_ms: u64) -> Vec<Freed> {
        let mut expired = Vec::new();
        while let Some((until_ms, uid)) = self.assumed.first().cloned()
            && until_ms <= now_ms
        {
            self.assumed.pop_first();
            expired.extend(self.remove_pod(&uid));
        }
        expired
    }

    /// When the next assumption ends, in milliseconds.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        self.assumed.first().map(|(until_ms, _)| *until_ms)
    }

    /// Uids of all pods that are counted.
    pub fn pod_uids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.placed.keys()
    }

    fn place(&mut self, placed: Placed) {
        let pod = placed.pod.clone();
        match self.position(&placed.node) {
            Some(at) => {
                if !pod.traits.affinity.is_empty() {
                    self.learn(&pod);
                }
                self.pod_classes.add(&pod.traits, at);
                self.nodes[at].usage.add(pod);
            }
            None => self.orphans.entry(placed.node.clone()).or_default().push(pod),
        }
        self.claim_users.add(&placed.pod);
        self.placed.insert(placed.pod.uid.clone(), placed);
    }

    fn take(&mut self, uid: &str) -> Option<Placed> {
        let placed = self.placed.remove(uid)?;
        self.claim_users.remove(&placed.pod);
        if let Some(until_ms) = placed.assumed_until_ms {
            self.assumed.remove(&(until_ms, placed.pod.uid.clone()));
        }
        match self.position(&placed.node) {
            Some(at) => {
                self.pod_classes.remove(&placed.pod.traits, at);
                self.nodes[at].usage.remove(uid);
            }
            None => {
                if let Some(pods) = self.orphans.get_mut(&placed.node) {
                    pods.retain(|pod| *pod.uid != *uid);
                    if pods.is_empty() {
                        self.orphans.remove(&placed.node);
                    }
                }
            }
        }
        Some(placed)
    }
}

fn soft_taints(spec: &NodeSpec) -> usize {
    spec.taints.iter().filter(|taint| taint.effect == Effect::PreferNoSchedule).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{node, pod};
    use serde_json::json;

    fn cpu(snapshot: &Snapshot, node: &str) -> i64 {
        snapshot.node(node).expect("node").usage.requested.cpu_milli
    }

    #[test]
    fn an_assumption_counts_until_it_is_confirmed_forgotten_or_expires() {
        let mut snapshot = Snapshot::default();
        snapshot.set_node(node("n1").cpu("4").build());
        snapshot.set_node(node("n2").cpu("4").build());
        let web = pod("web").cpu("1").arc();

        snapshot.assume(web.clone(), "n1".into(), 100);
        assert_eq!((cpu(&snapshot, "n1"), snapshot.is_assumed(&web.uid)), (1_000, true));
        assert!(snapshot.set_pod(web.clone(), "n2".into()).is_some(), "seen elsewhere: the truth wins");
        assert_eq!((cpu(&snapshot, "n1"), cpu(&snapshot, "n2")), (0, 1_000));
        assert!(snapshot.forget(&web.uid).is_none(), "what was seen is not forgotten");
        assert!(!snapshot.extend_assumption(&web.uid, 500));
        assert_eq!(snapshot.next_expiry_ms(), None);
        snapshot.remove_pod(&web.uid);
        assert_eq!(cpu(&snapshot, "n2"), 0);

        snapshot.assume(web.clone(), "n1".into(), 100);
        assert!(snapshot.extend_assumption(&web.uid, 200));
        assert!(snapshot.expire(199).is_empty());
        assert_eq!(snapshot.expire(200).len(), 1);
        assert_eq!(cpu(&snapshot, "n1"), 0);

        snapshot.assume(web.clone(), "n1".into(), 100);
        assert!(snapshot.forget(&web.uid).is_some());
        assert_eq!((cpu(&snapshot, "n1"), snapshot.pod_uids().count()), (0, 0));
    }

    #[test]
    fn pods_of_unknown_nodes_count_when_their_node_is_there() {
        let mut snapshot = Snapshot::default();
        snapshot.set_pod(pod("a").cpu("1").arc(), "n1".into());
        assert!(snapshot.set_node(node("n1").cpu("4").build()).is_none());
        snapshot.set_node(node("n2").cpu("4").build());
        assert_eq!(cpu(&snapshot, "n1"), 1_000);
        let generation = snapshot.generation();
        assert!(snapshot.remove_node("n1"));
        assert_ne!(snapshot.generation(), generation, "what was said of nodes by their positions is no longer true");
        assert!(!snapshot.remove_node("n1"));
        assert!(snapshot.node("n1").is_none());
        assert_eq!(snapshot.position("n2"), Some(0));
        snapshot.set_pod(pod("b").cpu("1").arc(), "n1".into());
        snapshot.remove_pod(&pod("a").arc().uid);
        snapshot.set_node(node("n1").cpu("4").build());
        assert_eq!((cpu(&snapshot, "n1"), snapshot.node("n1").expect("n1").usage.pods.len()), (1_000, 1));
    }

    #[test]
    fn pods_of_one_class_share_their_attributes() {
        let mut snapshot = Snapshot::default();
        snapshot.set_node(node("n1").build());
        for (name, app) in [("a", "web"), ("b", "web"), ("c", "db")] {
            snapshot.set_pod(pod(name).labels(json!({"app": app})).arc(), "n1".into());
        }
        let pods = &snapshot.node("n1").expect("n1").usage.pods;
        assert!(Arc::ptr_eq(&pods[0].traits, &pods[1].traits) && pods[2].traits.labels["app"] == "db");
    }

    #[test]
    fn crowds_follow_pods_and_nodes() {
        let mut snapshot = Snapshot::default();
        let web = |name: &str| pod(name).labels(json!({"app": "web"}));
        for name in ["n1", "n2", "n3"] {
            snapshot.set_node(node(name).build());
        }
        for (name, at) in [("p1", "n1"), ("p2", "n1"), ("p3", "n3")] {
            snapshot.set_pod(web(name).arc(), at.into());
        }
        let on = |snapshot: &Snapshot| -> Vec<(String, u32)> {
            let pod_classes = snapshot.pod_classes().in_namespace("default").filter(|class| !class.traits.terminating);
            let on = pod_classes.flat_map(|class| class.on.clone());
            on.map(|(at, count)| (snapshot.nodes()[at as usize].spec.name.to_string(), count)).collect()
        };
        assert_eq!(on(&snapshot), [("n1".to_owned(), 2), ("n3".to_owned(), 1)]);
        snapshot.remove_node("n1");
        assert_eq!(on(&snapshot), [("n3".to_owned(), 1)], "the last node has taken its position");
        snapshot.set_pod(web("p2").terminating().arc(), "n1".into());
        snapshot.set_node(node("n1").build());
        assert_eq!(on(&snapshot), [("n3".to_owned(), 1), ("n1".to_owned(), 1)]);
        for uid in ["uid-p1", "uid-p2", "uid-p3"] {
            snapshot.remove_pod(uid);
        }
        assert_eq!(snapshot.pod_classes().in_namespace("default").count(), 0);
    }

    #[test]
    fn images_are_counted_by_node() {
        let mut snapshot = Snapshot::default();
        snapshot.set_node(node("n1").image("nginx:latest", 1).build());
        snapshot.set_node(node("n2").image("nginx:latest", 1).build());
        assert_eq!(snapshot.nodes_with("nginx:latest"), 2);
        snapshot.set_node(node("n2").build());
        snapshot.remove_node("n1");
        assert_eq!(snapshot.nodes_with("nginx:latest"), 0);
    }

    #[test]
    fn soft_taints_are_counted() {
        let mut snapshot = Snapshot::default();
        snapshot.set_node(node("n1").taint("a", "", "PreferNoSchedule").build());
        assert!(snapshot.has_soft_taints());
        snapshot.set_node(node("n1").taint("a", "", "NoSchedule").build());
        assert!(!snapshot.has_soft_taints());
        snapshot.set_node(node("n1").taint("a", "", "PreferNoSchedule").build());
        snapshot.remove_node("n1");
        assert!(!snapshot.has_soft_taints());
    }
}
