//! The sizes of local volumes, and whether a node has room for a sized one.

use super::annotation;
use super::matching::{reaches, requested};
use crate::object;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kubus_proto::local_data::{MOVING_TO, move_target};
use kubus_proto::quantity::Quantity;
use kubus_proto::sized_volumes::{Capacity, Format, capacity_bytes, is_reserved};
use std::sync::Arc;

/// The bytes of the volume that the claim's request needs: an image of this format, or else a plain directory.
pub(super) fn capacity_for(claim: &PersistentVolumeClaim, format: Option<Format>) -> u64 {
    let request = u64::try_from(requested(claim)).unwrap_or(0);
    format.map_or(request, |format| format.image_bytes(request))
}

/// Bytes as the API writes them.
pub(crate) fn quantity(bytes: u64) -> String {
    Quantity::from_bytes(i64::try_from(bytes).unwrap_or(i64::MAX)).to_string()
}

/// Why `node` cannot give `bytes` more to a volume of this format, if so. `volumes` are those of all nodes.
pub(super) fn shortage(node: &Node, volumes: &[Arc<PersistentVolume>], format: Format, bytes: u64) -> Option<String> {
    let name = object::name(&node.metadata);
    let Some(capacity) = Capacity::from_node(node) else {
        return Some(format!("node {name} has no sized volumes; they need a current node agent that runs as root"));
    };
    if !capacity.supports(format) {
        return Some(format!("node {name} lacks the tools or the kernel support for {} volumes", format.name()));
    }
    // During a move, both nodes have the image.
    let is_arriving =
        |volume: &PersistentVolume| annotation(&volume.metadata, MOVING_TO).map(move_target) == Some(name);
    let on_node = volumes.iter().filter(|volume| is_reserved(volume) && (reaches(volume, node) || is_arriving(volume)));
    let reserved = on_node.map(|volume| capacity_bytes(volume)).fold(0, u64::saturating_add);
    let free = capacity.bytes.saturating_sub(reserved);
    if bytes <= free {
        return None;
    }
    let fits_after_purge = reserved.saturating_add(bytes) <= capacity.bytes.saturating_add(capacity.deleted_bytes);
    let advice = if fits_after_purge { "; kubus volume purge would free enough" } else { "" };
    // In whole mebibytes, since an odd number of bytes is hard to read.
    let free = quantity(free >> 20 << 20);
    Some(format!("node {name} has {free} left for sized volumes, and this one needs {} of it{advice}", quantity(bytes)))
}
