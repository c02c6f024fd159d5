//! Chooses nodes for the claims that leave a host. The scheduler's filters say where their pods could run. Pure.

use super::{Objects, claim_of};
use crate::offsite::local_volume::{location, node_of};
use crate::offsite::survey::{NodeFacts, directory_of};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kubus_client::HasMetadata;
use kubus_proto::local_data::reaches;
use kubus_proto::sized_volumes::{Capacity, Format, capacity_bytes};
use kubus_why::forecast::{Drawbacks, Forecast, Refusal, Successors, recorded, unpinned};
use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Remembers its choices, so that no room is promised twice.
pub struct Placement<'a> {
    objects: &'a Objects,
    /// The nodes that take nothing.
    pub(super) leaving: &'a [String],
    planned_bytes: BTreeMap<&'a str, u64>,
    /// With the choices so far. A query changes it only while it runs.
    forecast: RefCell<Forecast>,
}

impl<'a> Placement<'a> {
    pub fn new(objects: &'a Objects, leaving: &'a [String]) -> Self {
        let mut forecast = Forecast::default();
        objects.nodes.iter().for_each(|node| forecast.add_node(node));
        objects.namespaces.iter().for_each(|namespace| forecast.add_namespace(namespace));
        // The pods of a lost node are deleted before their successors come.
        let is_down = |name: &&str| objects.node(name).is_none_or(|node| !NodeFacts::from_node(node).is_ready);
        let lost: Vec<&str> = leaving.iter().map(String::as_str).filter(is_down).collect();
        for pod in objects.pods.iter().filter(|pod| node_of(pod).is_some_and(|node| !lost.contains(&node))) {
            forecast.add_pod(pod);
        }
        // The callers decide what becomes of the others.
        let stranded: BTreeSet<&str> = objects.volumes_tied_to(leaving).map(|volume| volume.name()).collect();
        for volume in objects.volumes.iter().filter(|volume| claim_of(volume).is_some()) {
            if location(volume).is_none() && !stranded.contains(volume.name()) {
                forecast.add_fixed_volume(volume);
            }
        }
        Self { objects, leaving, planned_bytes: BTreeMap::new(), forecast: RefCell::new(forecast) }
    }

    /// The other nodes that are ready and not cordoned.
    pub fn open_nodes(&self) -> impl Iterator<Item = &'a Node> + use<'a> {
        let leaving = self.leaving;
        self.objects.nodes.iter().filter(move |node| {
            !leaving.iter().any(|name| name == node.name()) && NodeFacts::from_node(node).is_ready && !is_cordoned(node)
        })
    }

    /// Those of `pods`. Without any, those of the last pods that the volumes' standbys remember.
    fn successors(&self, volumes: &[&PersistentVolume], pods: &[&Pod]) -> Successors {
        if !pods.is_empty() {
            return Successors::new(pods);
        }
        let standbys = self.objects.standbys.iter();
        let own = standbys.filter(|standby| volumes.iter().any(|volume| volume.name() == standby.name()));
        let remembered: BTreeMap<String, Pod> = own
            .flat_map(|standby| recorded(&standby.metadata))
            .map(|pod| (pod.uid().to_owned(), unpinned(&pod)))
            .collect();
        Successors::new(&Vec::from_iter(remembered.values()))
    }

    /// The filters' verdict on the pods of the volumes, if all went to the node of this name.
    pub fn judge(&self, name: &str, volumes: &[&PersistentVolume], pods: &[&Pod]) -> Result<Drawbacks, Refusal> {
        self.forecast.borrow_mut().judge(&self.successors(volumes, pods), name)
    }

    /// Whether the node of this name is open, and can take the volumes and their pods.
    pub fn suits(&self, name: &str, volumes: &[&PersistentVolume], pods: &[&Pod]) -> bool {
        self.holders(volumes).any(|node| node.name() == name) && self.judge(name, volumes, pods).is_ok()
    }

    /// The open nodes that can hold the volumes.
    pub fn holders(&self, volumes: &[&PersistentVolume]) -> impl Iterator<Item = &'a Node> {
        self.open_nodes().filter(|node| {
            let capacity = Capacity::from_node(node).unwrap_or_default();
            let mut formats = volumes.iter().filter_map(|volume| Format::from_volume(volume));
            directory_of(node).is_ok() && formats.all(|format| capacity.supports(format))
        })
    }

    /// Among the suitable nodes that keep replicas apart best, the one with the most room.
    pub fn choose(&self, volumes: &[&PersistentVolume], pods: &[&Pod]) -> Option<&'a str> {
        let room = |node: &Node| {
            let present = self.objects.volumes.iter().filter(|volume| reaches(volume, node)).map(capacity_bytes);
            let taken: i128 = present.chain(self.planned_bytes.get(node.name()).copied()).map(i128::from).sum();
            i128::from(Capacity::from_node(node).map_or(0, |capacity| capacity.bytes)) - taken
        };
        let judged =
            self.holders(volumes).filter_map(|node| Some((node, self.judge(node.name(), volumes, pods).ok()?)));
        judged.max_by_key(|(node, drawbacks)| (Reverse(*drawbacks), room(node))).map(|(node, _)| node.name())
    }

    /// How many of their own replicas the pods have near them on their present nodes, although they ask not to.
    pub fn unwanted_replicas(&self, pods: &[&Pod]) -> u32 {
        let successors = Successors::new(pods);
        let mut forecast = self.forecast.borrow_mut();
        let nodes = pods.iter().filter_map(|pod| node_of(pod));
        nodes.map(|node| forecast.unwanted_replicas(&successors, node)).max().unwrap_or(0)
    }

    /// Counts the volumes and the pods as being on this node.
    pub fn assign(&mut self, name: &str, volumes: &[&PersistentVolume], pods: &[&Pod]) {
        let Some(node) = self.objects.node(name) else { return };
        let planned = self.planned_bytes.entry(node.name()).or_default();
        *planned = volumes.iter().map(|volume| capacity_bytes(volume)).fold(*planned, u64::saturating_add);
        self.forecast.get_mut().assign(&Successors::new(pods), name);
    }

    /// Finds room for the successor of a pod without local claims. Returns whether there is any.
    pub fn place(&mut self, pod: &Pod) -> bool {
        // Its successor may have taken its room already.
        if pod.metadata.deletion_timestamp.is_some() {
            return true;
        }
        let Some(node) = self.open_nodes().find(|node| self.judge(node.name(), &[], &[pod]).is_ok()) else {
            return false;
        };
        self.assign(node.name(), &[], &[pod]);
        true
    }
}

pub fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}
