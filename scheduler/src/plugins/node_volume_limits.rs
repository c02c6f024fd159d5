//! NodeVolumeLimits: keeps a node's volumes of each CSI driver within the limit in its CSINode.
//! <https://kubernetes.io/docs/concepts/storage/storage-limits/>

use super::{CycleContext, CycleState, PLAIN, Plugin, Rejection};
use crate::cluster_event::ClusterEvent;
use crate::node::NodeInfo;
use crate::object_cache::ObjectCache;
use crate::pod::PodInfo;
use crate::storage_cache::VolumeLimits;
use crate::volume::CsiVolume;
use kubus_proto::rng::{HashMap, HashSet};
use std::sync::Arc;

const EXCEEDED: &str = "node(s) exceed max volume count";

pub(super) const PLUGIN: Plugin =
    Plugin { name: "NodeVolumeLimits", prepare: Some(prepare), filter: Some(filter), helps, ..PLAIN };

/// What is needed to count a node's volumes of the drivers that the pod uses.
#[derive(Debug)]
pub(super) struct Counts {
    /// The pod's volumes whose driver has a limit on some node.
    wanted: Vec<CsiVolume>,
    /// By node.
    limits: HashMap<Arc<str>, Arc<VolumeLimits>>,
    /// The volumes by the keys of their claims. The filter looks up a node's pods here, so it also holds for a dry run.
    claimed: HashMap<Arc<str>, CsiVolume>,
    /// By node. A volume keeps its place until it is detached, which is after its pod has gone.
    attached: HashMap<Arc<str>, Vec<CsiVolume>>,
}

/// The volume of the claim with this key. Until that exists, the key stands in for its handle.
fn volume_of(objects: &ObjectCache, key: &Arc<str>) -> Option<CsiVolume> {
    let claim = objects.claims.get(key)?;
    match claim.volume.as_ref().and_then(|name| objects.volumes.get(name)) {
        Some(volume) => volume.csi.clone(),
        None => {
            let driver = objects.classes.get(&claim.class)?.provisioner.clone();
            Some(CsiVolume { driver, handle: key.clone(), is_provisioned: false })
        }
    }
}

fn prepare(context: &CycleContext<'_>, state: &mut CycleState) -> Result<(), Rejection> {
    let objects = context.snapshot.object_cache();
    let storage = context.snapshot.storage_cache();
    let is_limited =
        |volume: &CsiVolume| storage.limits.iter().any(|(_, limits)| limits.for_driver(&volume.driver).is_some());
    let own = context.pod.claim_keys().filter_map(|key| volume_of(objects, &key.into()));
    let wanted: Vec<CsiVolume> = own.filter(is_limited).collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let competes = |volume: &CsiVolume| wanted.iter().any(|own| own.driver == volume.driver);
    let mut claimed = HashMap::default();
    for (key, _) in objects.claims.iter() {
        if let Some(volume) = volume_of(objects, key).filter(competes) {
            claimed.insert(key.clone(), volume);
        }
    }
    let mut attached: HashMap<Arc<str>, Vec<CsiVolume>> = HashMap::default();
    for (_, attachment) in storage.attachments.iter() {
        let volume = objects.volumes.get(&attachment.volume).and_then(|volume| volume.csi.clone());
        attached.entry(attachment.node.clone()).or_default().extend(volume.filter(competes));
    }
    let limits = storage.limits.iter().map(|(node, limits)| (node.clone(), limits.clone())).collect();
    state.volume_counts = Some(Counts { wanted, limits, claimed, attached });
    Ok(())
}

fn filter(state: &CycleState, _: &PodInfo, node: &NodeInfo) -> Result<(), Rejection> {
    let Some(counts) = &state.volume_counts else { return Ok(()) };
    let Some(limits) = counts.limits.get(&node.spec.name) else { return Ok(()) };
    let mut present: HashSet<&CsiVolume> = counts.attached.get(&node.spec.name).into_iter().flatten().collect();
    for key in node.usage.pods.iter().flat_map(|pod| pod.claim_keys()) {
        present.extend(counts.claimed.get(key.as_str()));
    }
    for volume in &counts.wanted {
        // A volume that the node has already takes no further place, even on a node that is over its limit.
        if present.insert(volume)
            && let Some(limit) = limits.for_driver(&volume.driver)
            && present.iter().filter(|other| other.driver == volume.driver).count() > limit
        {
            return Err(Rejection::resolvable(EXCEEDED));
        }
    }
    Ok(())
}

fn helps(_: &PodInfo, event: &ClusterEvent<'_>) -> bool {
    match event {
        ClusterEvent::PodRemoved { pod, .. } => !pod.rules.claims.is_empty(),
        _ => matches!(event, ClusterEvent::SurroundingsChanged | ClusterEvent::NodeAdded(_)),
    }
}
