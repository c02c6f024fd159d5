//! The part of VolumeBinding that places sized local volumes: how much space each node has left for them.

use crate::snapshot::Snapshot;
use crate::volume::Claim;
use kubus_proto::marker::CAN_PURGE;
use kubus_proto::quantity::Quantity;
use kubus_proto::rng::{HashMap, HashSet};
use kubus_proto::sized_volumes::{Capacity, Format};
use kubus_proto::storage::HOSTNAME;
use std::sync::Arc;

const MEBIBYTE: u64 = 1 << 20;

/// The disk image that a claim needs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Image {
    format: Format,
    bytes: u64,
}

impl Image {
    /// `None` if the claim becomes a directory. A thin image reserves no bytes.
    pub(super) fn for_claim(snapshot: &Snapshot, claim: &Claim) -> Option<Self> {
        let class = snapshot.object_cache().classes.get(&claim.class)?;
        if let Some(format) = class.format_for(claim) {
            return Some(Self { format, bytes: format.image_bytes(u64::try_from(claim.bytes).unwrap_or(0)) });
        }
        // A directory has no standby, so a thin claim becomes one only if no node can do better.
        let mut capacities = snapshot.storage_cache().local_capacities.iter();
        let is_thin = class.gives_thin() && capacities.any(|(_, capacity)| capacity.supports(Format::Btrfs));
        is_thin.then_some(Self { format: Format::Btrfs, bytes: 0 })
    }
}

#[derive(Debug)]
struct NodeSpace {
    capacity: Arc<Capacity>,
    /// By its volumes, and by the claims of other pods that it is yet to create volumes for.
    reserved_bytes: u64,
}

/// The space of every node that can have sized volumes.
#[derive(Debug, Default)]
pub(super) struct LocalSpace {
    nodes: HashMap<Arc<str>, NodeSpace>,
    /// The uids of the claims whose volume exists, and so is counted.
    provisioned: HashSet<Arc<str>>,
}

impl LocalSpace {
    /// Adds up what is reserved on each node, except for the claims with the keys `own`.
    pub(super) fn new(snapshot: &Snapshot, own: &[String]) -> Self {
        let objects = snapshot.object_cache();
        let mut space = Self::default();
        let mut by_hostname: HashMap<&str, &str> = HashMap::default();
        for (name, capacity) in snapshot.storage_cache().local_capacities.iter() {
            space.nodes.insert(name.clone(), NodeSpace { capacity: capacity.clone(), reserved_bytes: 0 });
            let label = snapshot.node(name).and_then(|node| node.spec.labels.get(HOSTNAME));
            by_hostname.insert(label.map_or(&**name, String::as_str), name);
        }
        for (_, volume) in objects.volumes.iter() {
            space.provisioned.extend(volume.claim_uid.clone());
            let Some(sized) = &volume.sized else { continue };
            let node = by_hostname.get(&*sized.hostname).copied();
            // During a move, both nodes have the image.
            let target = sized.moving_to.as_deref().filter(|target| Some(*target) != node);
            node.into_iter().chain(target).for_each(|node| space.reserve(node, sized.bytes));
        }
        // The watch shows a claim's selected node only some time after its pod was assumed there.
        let mut assumed: HashMap<String, &str> = HashMap::default();
        for (pod, node) in snapshot.assumed_pods() {
            assumed.extend(pod.claim_keys().map(|key| (key, node)));
        }
        for (key, claim) in objects.claims.iter() {
            // The watch of claims can show a binding before that of volumes shows the volume.
            let has_volume = claim.volume.as_ref().is_some_and(|name| objects.volumes.get(name).is_some());
            if has_volume || claim.is_lost || space.has_volume(claim) || own.iter().any(|own| **own == **key) {
                continue;
            }
            let node = assumed.get(&**key).copied().or(claim.selected_node.as_deref());
            if let Some((node, image)) = node.zip(Image::for_claim(snapshot, claim)) {
                space.reserve(node, image.bytes);
            }
        }
        space
    }

    fn reserve(&mut self, node: &str, bytes: u64) {
        if let Some(space) = self.nodes.get_mut(node) {
            space.reserved_bytes = space.reserved_bytes.saturating_add(bytes);
        }
    }

    /// Whether a volume was created for the claim, which may not be bound to it yet.
    pub(super) fn has_volume(&self, claim: &Claim) -> bool {
        self.provisioned.contains(&*claim.uid)
    }

    /// Why `node` cannot create all of `images`, if so.
    pub(super) fn shortage(&self, node: &str, images: &[Image]) -> Option<String> {
        if images.is_empty() {
            return None;
        }
        let Some(NodeSpace { capacity, reserved_bytes }) = self.nodes.get(node) else {
            return Some("node(s) cannot create volumes with an enforced size".to_owned());
        };
        if let Some(image) = images.iter().find(|image| !capacity.supports(image.format)) {
            return Some(format!("node(s) lack the tools or the kernel support for {} volumes", image.format.name()));
        }
        let requested = images.iter().map(|image| image.bytes).fold(0, u64::saturating_add);
        let needed = reserved_bytes.saturating_add(requested);
        if requested == 0 || needed <= capacity.bytes {
            return None;
        }
        let free = capacity.bytes.saturating_sub(*reserved_bytes);
        let mut amounts = format!("{} requested, {} free", shown(requested), shown(free));
        if needed <= capacity.bytes.saturating_add(capacity.deleted_bytes) {
            amounts += &format!("; {CAN_PURGE} {}", shown(capacity.deleted_bytes));
        }
        Some(format!("{} ({amounts})", super::volume_binding::NO_SPACE))
    }
}

/// Rounds down to whole mebibytes, for readability.
fn shown(bytes: u64) -> Quantity {
    Quantity::from_bytes(i64::try_from(bytes / MEBIBYTE * MEBIBYTE).unwrap_or(i64::MAX))
}
