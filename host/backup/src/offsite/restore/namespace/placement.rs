//! Chooses the node and the format of each new volume. Pure.

use super::target::{CLASSES, NODES, Target};
use crate::mapping::Object;
use crate::offsite::survey::LocalVolume;
use crate::volume_move::capacity_bytes;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_client::HasMetadata;
use kubus_proto::sized_volumes::{Capacity, Format, Size, format_for, gives_thin, is_reserved, is_thin};
use kubus_proto::storage::{LOCAL_PROVISIONER, class_of_claim};
use std::collections::BTreeMap;

/// A volume to create.
#[derive(Debug)]
pub struct Place {
    pub node: String,
    pub class: String,
    pub format: Option<Format>,
    pub is_thin: bool,
    pub bytes: u64,
}

pub struct Placement<'a> {
    target: &'a Target,
    to_node: Option<&'a str>,
    /// The new node for each earlier one. Claims that shared a node may share a pod, so they stay together.
    successors: BTreeMap<String, String>,
    /// The bytes of the reserved volumes that were placed on each node.
    placed: BTreeMap<String, u64>,
}

pub fn class_of<'a>(claim: &Object, target: &'a Target) -> anyhow::Result<&'a Object> {
    let class = class_of_claim(claim.typed::<PersistentVolumeClaim>().context("it is not a claim")?);
    target
        .get(CLASSES, class)
        .with_context(|| format!("there is no StorageClass {class:?}; create it, or pass --storage-class {class}=NAME"))
}

impl<'a> Placement<'a> {
    pub fn new(target: &'a Target, to_node: Option<&'a str>) -> Self {
        Self { target, to_node, successors: BTreeMap::new(), placed: BTreeMap::new() }
    }

    /// Records that a claim of the node `earlier` is on `node`.
    pub fn follow(&mut self, earlier: &str, node: &str) {
        self.successors.insert(earlier.to_owned(), node.to_owned());
    }

    pub fn place(&mut self, claim: &Object, original: &LocalVolume, earlier: &str) -> anyhow::Result<Place> {
        let class = class_of(claim, self.target)?;
        let node =
            self.node_for(earlier).context("no node is ready for it; choose one with --to-node NODE")?.to_owned();
        self.follow(earlier, &node);
        let place = self.place_on(&node, claim, class, capacity_bytes(original))?;
        // A converted claim has kept a class that gives directories.
        let has_own_class = original.spec().and_then(|spec| spec.storage_class_name.as_ref()) == Some(&place.class);
        let was_converted = place.format.is_none() && has_own_class && is_thin(&original.decoded);
        let size = Size::converted(place.bytes);
        if was_converted && self.capacity(&node).supports(size.format) {
            return Ok(Place { format: Some(size.format), is_thin: true, bytes: size.bytes, ..place });
        }
        Ok(place)
    }

    pub fn place_on(&mut self, node: &str, claim: &Object, class: &Object, bytes: u64) -> anyhow::Result<Place> {
        let class = class.typed::<StorageClass>().context("its class is not a StorageClass")?;
        let format = format_for(class, claim.typed::<PersistentVolumeClaim>().context("it is not a claim")?)?;
        ensure!(
            class.provisioner == LOCAL_PROVISIONER && (format.is_some() || !claim.is_block()),
            "the StorageClass {} cannot take its data; choose a suitable one of {LOCAL_PROVISIONER} with --storage-class",
            class.name()
        );
        // As with the provisioner, a node that cannot have a thin volume gives a directory.
        let format = format.filter(|format| !gives_thin(class, *format) || self.capacity(node).supports(*format));
        let is_thin = format.is_some_and(|format| gives_thin(class, format));
        let bytes = format.map_or(bytes, |format| format.image_bytes(bytes));
        ensure!(self.responds(node), "no host with the node {node} responds; choose a node with --to-node NODE");
        if let Some(format) = format.filter(|_| !is_thin) {
            ensure!(
                self.capacity(node).supports(format) && bytes <= self.room(node),
                "{node} cannot hold a {} volume of {} MiB; see --to-node, --storage-class and `kubus volume purge`",
                format.name(),
                bytes >> 20
            );
            *self.placed.entry(node.to_owned()).or_default() += bytes;
        }
        Ok(Place { node: node.to_owned(), class: class.name().to_owned(), format, is_thin, bytes })
    }

    pub fn is_usable(&self, node: &Object, earlier: &str) -> bool {
        let spec = node.typed::<Node>().and_then(|node| node.spec.as_ref());
        let taints = spec.and_then(|spec| spec.taints.as_deref()).unwrap_or_default();
        // The claim's pods have tolerated the taints of their own node.
        let is_tolerated = node.name() == earlier || taints.iter().all(|taint| taint.effect == "PreferNoSchedule");
        let is_cordoned = spec.is_some_and(|spec| spec.unschedulable == Some(true));
        let is_ready = kubus_proto::kinds::node::is_ready(node.json()) == Some(true);
        is_tolerated && is_ready && !is_cordoned && self.responds(node.name())
    }

    fn node_for(&self, earlier: &str) -> Option<&str> {
        let best = self
            .target
            .list(NODES)
            .filter(|node| self.is_usable(node, earlier))
            .map(Object::name)
            .max_by_key(|node| (*node == earlier, self.room(node)));
        self.to_node.or(self.successors.get(earlier).map(String::as_str)).or(best)
    }

    fn responds(&self, node: &str) -> bool {
        self.target.survey.listings.contains_key(node)
    }

    fn capacity(&self, node: &str) -> Capacity {
        self.target.get(NODES, node).and_then(Object::typed::<Node>).and_then(Capacity::from_node).unwrap_or_default()
    }

    fn room(&self, node: &str) -> u64 {
        let sized = self.target.survey.volumes_of(node).filter(|volume| is_reserved(&volume.decoded));
        sized
            .map(capacity_bytes)
            .chain(self.placed.get(node).copied())
            .fold(self.capacity(node).bytes, u64::saturating_sub)
    }
}
