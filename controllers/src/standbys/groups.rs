//! Finds the volumes of a namespace that pods use together, and what they ask for.

use super::nodes::Nodes;
use super::{constraints, decode};
use crate::informer::custom::CustomResource;
use crate::informer::{Caches, Index};
use crate::object::{self, Key};
use crate::pods;
use crate::volumes::protection::claims_of;
use crate::volumes::{annotation, is_kept_for, volume_name};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_api::ObjectMeta;
use kubus_api::standby::{ClaimName, FAILOVER, Failover, Obstacle, VolumeStandby};
use kubus_failover::relocation::hostname_of;
use kubus_failover::{Group, Member, Volume};
use kubus_proto::kinds::pod;
use kubus_proto::local_data::MOVING_TO;
use kubus_proto::sized_volumes::{Format, capacity_bytes};
use kubus_proto::storage::{LOCAL_FINALIZER, class_of_volume, directory_of};
use kubus_why::forecast::recorded;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A claim that can have a standby.
pub(super) struct Claimed {
    pub claim: Arc<PersistentVolumeClaim>,
    pub volume: Arc<PersistentVolume>,
    class: Option<Arc<StorageClass>>,
    pub object: Option<VolumeStandby>,
    pub failover: Failover,
    /// Those that use it, and have not ended.
    pub pods: Vec<Arc<Pod>>,
    /// Where the pods of each of its workloads may run, also those that have none now. Empty if that is unknown.
    pub constraints: Vec<Pod>,
}

/// Claims that must stay on one node.
pub(super) struct Linked {
    /// In the order of their volumes' names.
    pub claims: Vec<Claimed>,
    /// Whether one of their pods also has a local volume that gets no standby.
    has_anchor: bool,
}

pub(super) fn bound_volume(caches: &Caches, claim: &PersistentVolumeClaim) -> Option<Arc<PersistentVolume>> {
    caches.persistent_volumes.get(&Key::new("", volume_name(claim)?)).filter(|volume| is_kept_for(volume, claim))
}

/// A pod's own claim is deleted with it.
fn is_ephemeral(claim: &PersistentVolumeClaim) -> bool {
    object::controller_of_kind(&claim.metadata, &pod::ROW).is_some()
}

/// Whether Kubus has provisioned the volume as a Btrfs image, and it is in use.
pub(super) fn is_eligible(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    Format::from_volume(volume) == Some(Format::Btrfs)
        && volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER)
        && is_kept_for(volume, claim)
        && !is_ephemeral(claim)
}

fn requested(claim: &PersistentVolumeClaim, class: Option<&StorageClass>) -> Failover {
    let setting = |metadata: &ObjectMeta| annotation(metadata, FAILOVER)?.parse().ok();
    setting(&claim.metadata).or_else(|| setting(&class?.metadata)).unwrap_or_default()
}

pub(super) fn find(caches: &Caches, kind: &CustomResource, namespace: &str) -> Vec<Linked> {
    let mut users: BTreeMap<String, Vec<Arc<Pod>>> = BTreeMap::new();
    for pod in caches.pods.with_claims(namespace) {
        claims_of(&pod).for_each(|claim| users.entry(claim).or_default().push(pod.clone()));
    }
    let mut all = Vec::new();
    let mut anchored_pods = BTreeSet::new();
    for claim in caches.persistent_volume_claims.select(&Index::Namespace(namespace.to_owned())) {
        let Some(volume) = bound_volume(caches, &claim) else { continue };
        let users = users.remove(object::name(&claim.metadata)).unwrap_or_default();
        let pods: Vec<Arc<Pod>> = users.iter().filter(|pod| !pods::is_finished(pod)).cloned().collect();
        let class = caches.storage_classes.get(&Key::new("", class_of_volume(&volume)));
        let failover = if is_eligible(&volume, &claim) { requested(&claim, class.as_deref()) } else { Failover::None };
        if failover == Failover::None
            && directory_of(&volume).is_some()
            && hostname_of(&volume).is_some()
            && !is_ephemeral(&claim)
        {
            anchored_pods.extend(pods.iter().map(|pod| object::uid(&pod.metadata).to_owned()));
        }
        if is_eligible(&volume, &claim) {
            let object = kind.store.get(&Key::of(&volume.metadata)).and_then(|object| decode(&object));
            let earlier = object.as_ref().map(|object| recorded(&object.metadata)).unwrap_or_default();
            let constraints = constraints::update(caches, earlier, &users);
            all.push(Claimed { claim, volume, class, object, failover, pods, constraints });
        }
    }
    let is_anchored = |pod: &Arc<Pod>| anchored_pods.contains(object::uid(&pod.metadata));
    let finish = |mut claims: Vec<Claimed>| {
        claims.sort_by(|first, second| first.volume.metadata.name.cmp(&second.volume.metadata.name));
        Linked { has_anchor: claims.iter().flat_map(|claimed| &claimed.pods).any(is_anchored), claims }
    };
    connect(all).into_iter().map(finish).collect()
}

/// Divides claims into the sets that [`Claimed::links`] connects.
fn connect(claims: Vec<Claimed>) -> Vec<Vec<Claimed>> {
    let links: Vec<Vec<String>> = claims.iter().map(Claimed::links).collect();
    let mut linked: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (index, link) in links.iter().enumerate().flat_map(|(index, links)| links.iter().map(move |link| (index, link)))
    {
        linked.entry(link).or_default().push(index);
    }
    let mut left: BTreeMap<usize, Claimed> = claims.into_iter().enumerate().collect();
    let mut sets = Vec::new();
    while let Some(first) = left.keys().next().copied() {
        let mut set = Vec::new();
        let mut reached = vec![first];
        while let Some(index) = reached.pop() {
            set.extend(left.remove(&index));
            reached.extend(links[index].iter().filter_map(|link| linked.remove(link.as_str())).flatten());
        }
        sets.push(set);
    }
    sets
}

impl Claimed {
    /// Its pods. Between two pods, and while a failover replaces them, it stays in its group.
    fn links(&self) -> Vec<String> {
        if self.failover == Failover::None {
            return Vec::new();
        }
        let mut links: Vec<String> = self.pods.iter().map(|pod| object::uid(&pod.metadata).to_owned()).collect();
        if let Some(object) = self.object.as_ref().filter(|_| links.is_empty()) {
            links.push(object.spec.group.clone());
        }
        links
    }

    /// Its pods that are bound to another node than `node`, and have not been released.
    pub(super) fn stranded_pods(&self, node: &str) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods.iter().filter(move |pod| {
            pods::node_name(pod).is_some_and(|name| name != node)
                && pod.metadata.deletion_grace_period_seconds != Some(0)
        })
    }

    fn to_member(&self, nodes: &Nodes<'_>) -> Member {
        let node = nodes.name_of(hostname_of(&self.volume).unwrap_or_default());
        let on_node = self.pods.iter().filter(|pod| pods::node_name(pod) == Some(&node) && !uses_host_network(pod));
        let addresses = on_node.filter_map(|pod| pod.status.as_ref()?.pod_ips.as_ref()).flatten();
        let metadata = &self.claim.metadata;
        let volume = Volume {
            claim: ClaimName {
                namespace: object::namespace(metadata).to_owned(),
                name: object::name(metadata).to_owned(),
            },
            directory: directory_of(&self.volume)
                .and_then(|path| path.rsplit('/').next())
                .unwrap_or_default()
                .to_owned(),
            bytes: capacity_bytes(&self.volume),
            is_held: annotation(&self.volume.metadata, MOVING_TO).is_some(),
            has_stranded_pods: self.stranded_pods(&node).next().is_some(),
            pod_addresses: addresses.map(|address| address.ip.clone()).collect(),
            node: node.clone(),
            other_copy_time: None,
        };
        Member { volume, object: self.object.clone() }
    }
}

fn uses_host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| spec.host_network == Some(true))
}

impl Linked {
    pub(super) fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.claims.iter().flat_map(|claimed| &claimed.pods).map(|pod| &**pod)
    }

    pub(super) fn constraints(&self) -> impl Iterator<Item = &Pod> {
        self.claims.iter().flat_map(|claimed| &claimed.constraints)
    }

    pub(super) fn classes(&self) -> impl Iterator<Item = &StorageClass> {
        self.claims.iter().filter_map(|claimed| claimed.class.as_deref())
    }

    /// What keeps claims that ask for automatic failover from it.
    fn obstacle_to_automatic(&self, has_three_control_planes: bool) -> Option<Obstacle> {
        if self.claims.iter().any(|claimed| claimed.failover != Failover::Automatic) {
            Some(Obstacle::ManualClaimInPod)
        } else if self.pods().any(uses_host_network) {
            Some(Obstacle::HostNetwork)
        } else if !has_three_control_planes {
            Some(Obstacle::FewControlPlanes)
        } else {
            None
        }
    }

    /// Without its `nodes` and `candidates`.
    pub(super) fn to_group(&self, nodes: &Nodes<'_>, has_three_control_planes: bool) -> Group {
        let wanted = self.claims.iter().map(|claimed| claimed.failover).max().unwrap_or_default();
        let obstacle = match wanted {
            Failover::None => None,
            _ if self.has_anchor => Some(Obstacle::VolumeWithoutStandby),
            Failover::Manual => None,
            Failover::Automatic => self.obstacle_to_automatic(has_three_control_planes),
        };
        Group {
            name: self.claims.first().map_or("", |claimed| object::name(&claimed.volume.metadata)).to_owned(),
            members: self.claims.iter().map(|claimed| claimed.to_member(nodes)).collect(),
            failover: if obstacle.is_some() { Failover::Manual } else { wanted },
            obstacle,
            ..Group::default()
        }
    }
}
