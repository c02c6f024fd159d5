//! Asks the scheduler's filters whether a group's pods would run on a node.
//!
//! It decodes only the pods that can change the result: those on that node, and those that the pods' rules count. So the
//! check of a standby costs one node's pods, however large the cluster is.

use super::decode;
use super::groups::bound_volume;
use super::shortfall::Shortfalls;
use crate::informer::custom::CustomResource;
use crate::informer::{Caches, Index};
use crate::object::{self, Key};
use crate::pods;
use crate::volumes::protection::claims_of;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kubus_api::standby::VolumeStandby;
use kubus_failover::Group;
use kubus_proto::storage::directory_of;
use kubus_why::forecast::{Drawbacks, Forecast, Refusal, Successors, unpinned};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The pods that would follow a group's volumes.
///
/// A pod that is pinned to its node by name cannot follow until its owner lifts the pin. That says nothing against the
/// other nodes, so they are judged without it.
pub(super) struct Followers {
    pods: Vec<Pod>,
    pub successors: Successors,
    pub is_pinned: bool,
}

impl Followers {
    pub(super) fn new<'p>(originals: impl Iterator<Item = &'p Pod>) -> Self {
        let by_uid: BTreeMap<&str, &Pod> = originals.map(|pod| (object::uid(&pod.metadata), pod)).collect();
        let pods: Vec<Pod> = by_uid.values().map(|pod| unpinned(pod)).collect();
        let is_pinned = by_uid.values().zip(&pods).any(|(original, pod)| original.spec != pod.spec);
        Self { successors: Successors::new(&Vec::from_iter(&pods)), pods, is_pinned }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }
}

/// A pod that would leave its node for the standby of its claims.
struct Rival {
    pod: Arc<Pod>,
    object: VolumeStandby,
}

/// It lives for one reconciliation, and loads objects as the groups of the namespace need them.
pub(super) struct Fit<'a> {
    caches: &'a Caches,
    kind: &'a CustomResource,
    forecast: Forecast,
    loaded_groups: BTreeSet<String>,
    loaded_nodes: BTreeSet<String>,
    loaded_pods: BTreeSet<Key>,
    /// By the node that they are on.
    rivals: BTreeMap<String, Vec<Rival>>,
}

impl<'a> Fit<'a> {
    pub(super) fn new(caches: &'a Caches, kind: &'a CustomResource) -> Self {
        Self {
            caches,
            kind,
            forecast: Forecast::default(),
            loaded_groups: BTreeSet::new(),
            loaded_nodes: BTreeSet::new(),
            loaded_pods: BTreeSet::new(),
            rivals: BTreeMap::new(),
        }
    }

    /// The verdict on `node` after a failure of the group's primary, when other groups would go there too.
    pub(super) fn judge(&mut self, group: &Group, followers: &Followers, node: &str) -> Result<Drawbacks, Refusal> {
        if self.loaded_groups.insert(group.name.clone()) {
            self.load_surroundings(followers);
        }
        self.load_node(node);
        self.load_pods(Some(&Index::Node(node.to_owned())), |_, _| true);
        let earlier = self.earlier_arrivals(group, followers, node);
        self.forecast.judge_after(&earlier, &followers.successors, node)
    }

    /// The pods of other groups that have the first claim to the room on `node`.
    ///
    /// Automatic failover comes before manual. Among equals, a group that has its standby there comes before one that
    /// looks for a node, and then the names decide. So two groups that do not fit together never both leave.
    fn earlier_arrivals(&mut self, group: &Group, followers: &Followers, node: &str) -> Successors {
        let Some(primary) = group.members.first().map(|member| &member.volume.node) else {
            return Successors::default();
        };
        let mut objects = group.members.iter().filter_map(|member| member.object.as_ref());
        let is_standby = objects.any(|object| object.spec.standby == node);
        let is_earlier = |rival: &&Rival| {
            let spec = &rival.object.spec;
            let wins_tie = !is_standby || spec.group < group.name;
            spec.standby == node
                && (spec.failover > group.failover || (spec.failover == group.failover && wins_tie))
                && followers.pods.iter().all(|pod| pod.metadata.uid != rival.pod.metadata.uid)
        };
        let rivals = self.rivals.entry(primary.clone()).or_insert_with(|| rivals_on(self.caches, self.kind, primary));
        let pods: Vec<&Pod> = rivals.iter().filter(is_earlier).map(|rival| &*rival.pod).collect();
        Successors::new(&pods)
    }

    /// Loads what matters to the pods on any node.
    fn load_surroundings(&mut self, followers: &Followers) {
        let Some(first) = followers.pods.first() else { return };
        let caches = self.caches;
        let successors = &followers.successors;
        let own_namespace = Index::Namespace(object::namespace(&first.metadata).to_owned());
        let scope = if successors.span_namespaces() { None } else { Some(&own_namespace) };
        self.load_pods(scope, |labels, repels| repels || successors.may_count(labels));
        if successors.compare_nodes() {
            caches.nodes.all().iter().for_each(|node| self.load_node(object::name(&node.metadata)));
        }
        self.load_namespace(first);
        let volumes = followers.pods.iter().flat_map(|pod| volumes_of(caches, pod));
        for volume in volumes.filter(|volume| directory_of(volume).is_none()) {
            self.forecast.add_fixed_volume(&volume);
        }
    }

    /// `is_wanted` gets a pod's labels, and whether it may keep pods from other nodes.
    fn load_pods(&mut self, scope: Option<&Index>, is_wanted: impl Fn(&BTreeMap<String, String>, bool) -> bool) {
        let found = self.caches.pods.filter(scope, |key, pod| {
            !pod.is_finished && is_wanted(pod.labels(), pod.has_wide_anti_affinity) && !self.loaded_pods.contains(key)
        });
        for pod in found {
            let Some(node) = pods::node_name(&pod) else { continue };
            self.load_node(node);
            self.load_namespace(&pod);
            self.forecast.add_pod(&pod);
            self.loaded_pods.insert(Key::of(&pod.metadata));
        }
    }

    /// Whether it is down or cordoned is for `kubus-failover` to weigh.
    fn load_node(&mut self, name: &str) {
        if self.loaded_nodes.insert(name.to_owned())
            && let Some(node) = self.caches.nodes.get(&Key::new("", name))
        {
            self.forecast.add_node_in_service(&node);
        }
    }

    fn load_namespace(&mut self, pod: &Pod) {
        if let Some(namespace) = self.caches.namespaces.get(&Key::new("", object::namespace(&pod.metadata))) {
            self.forecast.add_namespace(&namespace);
        }
    }
}

fn volumes_of(caches: &Caches, pod: &Pod) -> Vec<Arc<PersistentVolume>> {
    let namespace = object::namespace(&pod.metadata);
    let claims = claims_of(pod).filter_map(|claim| caches.persistent_volume_claims.get(&Key::new(namespace, claim)));
    claims.filter_map(|claim| bound_volume(caches, &claim)).collect()
}

/// Without those that are known not to fit on their standby.
fn rivals_on(caches: &Caches, kind: &CustomResource, node: &str) -> Vec<Rival> {
    let pods = caches.pods.filter(Some(&Index::Node(node.to_owned())), |_, pod| pod.has_claims && !pod.is_finished);
    let rival = |pod: Arc<Pod>| {
        let volumes = volumes_of(caches, &pod);
        let object = volumes.iter().find_map(|volume| decode(&*kind.store.get(&Key::of(&volume.metadata))?))?;
        let would_fit = Shortfalls::read(&object.metadata).get(&object.spec.standby).is_none();
        would_fit.then_some(Rival { pod, object })
    };
    pods.into_iter().filter_map(rival).collect()
}
