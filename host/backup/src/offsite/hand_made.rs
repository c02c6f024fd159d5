//! Hand-made `local` and `hostPath` PersistentVolumes. They are backed up like directory claims, and restored only into a
//! new claim. Their paths belong to the administrator, so surveys leave them out unless the caller asks for them.

use super::local_volume::{LocalVolume, hostname_of, path_of};
use super::restic::Policy;
use super::survey::{NodeFacts, Survey};
use super::volume_ledger;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kubus_api::backups::VolumeEntry;
use kubus_client::{HasMetadata, stored};
use kubus_host::Admin;
use kubus_proto::local_data::reaches;
use kubus_proto::storage::{HOSTNAME, LOCAL_FINALIZER};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The path of a hand-made volume with files. Block devices have none.
pub fn path(volume: &PersistentVolume) -> Option<&str> {
    let is_provisioned = volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER);
    if is_provisioned || volume.spec.as_ref()?.volume_mode.as_deref() == Some("Block") {
        return None;
    }
    path_of(volume)
}

/// `None` unless it is a bound hand-made volume, and its data can be on only one node.
fn decode(mut object: Value, nodes: &[Node]) -> Option<LocalVolume> {
    let decoded: PersistentVolume = stored::from_value(&object).ok()?;
    let hand_made = Some(path(&decoded)?.into());
    let reached: Vec<&Node> = nodes.iter().filter(|node| reaches(&decoded, node)).collect();
    let (node, hostname) = match reached[..] {
        [node] => (node.name().to_owned(), NodeFacts::from_node(node).hostname),
        // Its node has left the cluster, and its backups are still needed.
        [] => hostname_of(&decoded).map(|hostname| (hostname.to_owned(), hostname.to_owned()))?,
        _ => return None,
    };
    // A restored copy is made from this object, and needs the provisioner's form of the affinity.
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [hostname]}]});
    object["spec"]["nodeAffinity"] = json!({"required": {"nodeSelectorTerms": [term]}});
    // The dot keeps it from passing for the directory of a namespace's claim.
    let path = format!("hand-made.{}", decoded.uid()).into();
    let volume = LocalVolume {
        object,
        decoded,
        node,
        path,
        hand_made,
        policy: Policy::default(),
        backups: VolumeEntry::default(),
    };
    volume.is_bound().then_some(volume)
}

impl Survey {
    /// Adds the hand-made volumes. A survey that has asked the hosts also asks theirs.
    pub fn with_hand_made(mut self, admin: &Admin) -> anyhow::Result<Self> {
        self.has_hand_made = true;
        let mut objects = admin.all::<PersistentVolume>().cast::<Value>().list()?;
        objects.retain(|object| self.volumes.iter().all(|volume| object["metadata"]["name"] != volume.name()));
        if objects.is_empty() {
            return Ok(self);
        }
        let nodes = admin.all::<Node>().list()?;
        let entries = volume_ledger::read(admin)?;
        let mut unasked = BTreeSet::new();
        for mut volume in objects.into_iter().filter_map(|object| decode(object, &nodes)) {
            volume.backups = entries.get(volume.name()).cloned().unwrap_or_default();
            if self.volumes_of(&volume.node).next().is_none() && !self.listings.contains_key(&volume.node) {
                unasked.insert(volume.node.clone());
            }
            self.volumes.push(volume);
        }
        self.read_policies(admin)?;
        for node in unasked {
            if let Some(listing) = self.list(admin, &node) {
                self.listings.insert(node, listing);
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offsite::survey::HOSTNAME_OF_VOLUME;

    #[test]
    fn hand_made_volume_is_backed_up_on_the_only_node_that_can_have_it() {
        let nodes = ["a", "b"].map(|name| {
            let node = json!({"metadata": {"name": name, "labels": {HOSTNAME: name, "disk": name}}});
            serde_json::from_value::<Node>(node).expect("a node")
        });
        let on = |key: &str, values: &[&str]| {
            let term = json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
            json!({"local": {"path": "/mnt/ssd"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}})
        };
        let unpinned = json!({"hostPath": {"path": "/mnt/ssd"}});
        for (spec, node_count, expected) in [
            (on("disk", &["b"]), 2, Some("b")),
            (on(HOSTNAME, &["gone"]), 2, Some("gone")),
            (on(HOSTNAME, &["a", "b"]), 2, None),
            (unpinned.clone(), 1, Some("a")),
            (unpinned, 2, None),
            (json!({"local": {"path": "/dev/sdb"}, "volumeMode": "Block"}), 1, None),
            (json!({"nfs": {"server": "nas", "path": "/"}}), 1, None),
        ] {
            let object = json!({"metadata": {"uid": "u"}, "spec": spec, "status": {"phase": "Bound"}});
            let volume = decode(object, &nodes[..node_count]);
            assert_eq!(volume.as_ref().map(|volume| volume.node.as_str()), expected, "{spec}");
            if let Some(volume) = volume {
                assert_eq!(volume.directory(), "hand-made.u");
                assert_eq!(volume.hand_made, Some("/mnt/ssd".into()));
                assert_eq!(volume.object.pointer(HOSTNAME_OF_VOLUME).and_then(Value::as_str), expected);
            }
        }
    }
}
