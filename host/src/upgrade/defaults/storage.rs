//! The nodes, classes and claims that the changed defaults affect.

use super::{full_name, is_imported};
use crate::config::spec::ClusterSpec;
use crate::remote::Admin;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_api::standby::{FAILOVER, Failover};
use kubus_client::HasMetadata;
use kubus_proto::local_data::reaches;
use kubus_proto::sized_volumes::{Capacity, Format, capacity_bytes, format_for, is_reserved, supports_thin};
use kubus_proto::storage::{HOSTNAME, LOCAL_FINALIZER, LOCAL_PROVISIONER, class_of_claim, directory_of};
use std::collections::{BTreeMap, BTreeSet};

const STANDARD_CLASS: &str = "standard";
const DIRECTORY_CLASS: &str = "directory";
const BACKUP_ANNOTATION: &str = "kubus.io/backup";
/// The most by which the new floor of a disk exceeds the reserve above which a node of 0.6.0 reports its capacity.
const FLOOR_INCREASE_BYTES: u64 = 2 << 30;

#[derive(Default)]
pub struct Storage {
    nodes: Vec<Node>,
    classes: Vec<StorageClass>,
    volumes: Vec<PersistentVolume>,
    claims: Vec<PersistentVolumeClaim>,
    /// The full names of the claims that a pod names.
    used_claims: BTreeSet<String>,
    backs_up_volumes: bool,
}

impl Storage {
    pub fn read(admin: &Admin, spec: &ClusterSpec) -> anyhow::Result<Self> {
        Ok(Self {
            nodes: admin.all::<Node>().list()?,
            classes: admin.all::<StorageClass>().list()?,
            volumes: admin.all::<PersistentVolume>().list()?,
            claims: admin.all::<PersistentVolumeClaim>().list()?,
            used_claims: admin.all::<Pod>().list()?.iter().flat_map(claims_of).collect(),
            backs_up_volumes: spec.offsite.as_ref().is_some_and(|offsite| offsite.has_volumes()),
        })
    }

    /// A line for each affected object.
    pub fn affected(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.nodes.iter().filter_map(|node| self.node_line(node)));
        lines.extend(self.classes.iter().filter_map(|class| self.class_line(class)));
        let volumes: BTreeMap<&str, _> = self.volumes.iter().map(|volume| (volume.name(), volume)).collect();
        let has_different_nodes = self.has_different_nodes();
        for claim in &self.claims {
            let bound = claim.spec.as_ref().and_then(|spec| volumes.get(spec.volume_name.as_deref()?));
            if let Some(volume) = bound {
                lines.extend(self.claim_line(claim, volume, has_different_nodes));
            }
        }
        lines
    }

    fn node_line(&self, node: &Node) -> Option<String> {
        let name = node.name();
        // A node without root reports none, and has no use for the tools.
        let capacity = Capacity::from_node(node)?;
        if !capacity.supports(Format::Btrfs) {
            return Some(format!(
                "node {name} lacks btrfs-progs or loop devices, so it gets no new claim of the default class if another \
                 node has them."
            ));
        }
        let has_images = self.volumes.iter().any(|volume| Format::from_volume(volume) == Some(Format::Btrfs));
        let reserved = self.volumes.iter().filter(|volume| is_reserved(volume) && reaches(volume, node));
        let room = capacity.bytes.saturating_sub(reserved.map(capacity_bytes).sum());
        (has_images && room < FLOOR_INCREASE_BYTES).then(|| {
            format!("node {name} is short of disk, so its claims and standbys may stop growing. Free some space first.")
        })
    }

    fn class_line(&self, class: &StorageClass) -> Option<String> {
        let name = class.name();
        if !is_plain(class) || name == DIRECTORY_CLASS {
            return None;
        }
        if name == STANDARD_CLASS {
            return Some(format!(
                "storageclass {name} gives new claims a Btrfs image with an enforced size, once all nodes are upgraded."
            ));
        }
        let has_imported_claim = self.claims.iter().any(|claim| is_imported(claim) && class_of_claim(claim) == name);
        has_imported_claim.then(|| {
            format!(
                "storageclass {name} has imported claims, which are directories without a standby. Create it again with \
                 enforceSize: auto, and convert them."
            )
        })
    }

    fn claim_line(
        &self,
        claim: &PersistentVolumeClaim,
        volume: &PersistentVolume,
        has_different_nodes: bool,
    ) -> Option<String> {
        let name = full_name(claim);
        directory_of(volume)?;
        if !volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER) {
            let is_backed_up = self.backs_up_volumes && claim.annotation(BACKUP_ANNOTATION) != Some("false");
            return is_backed_up.then(|| {
                format!(
                    "claim {name} has a hand-made volume, which the bucket gets unless {BACKUP_ANNOTATION} is false."
                )
            });
        }
        if !self.wants_standby(claim) {
            return None;
        }
        if Format::from_volume(volume).is_none() {
            return Some(format!(
                "claim {name} is a directory without a standby, which becomes a problem. Convert it, or annotate it with \
                 {FAILOVER}=none."
            ));
        }
        (has_different_nodes && !self.used_claims.contains(&name)).then(|| {
            format!("claim {name} has no pod, so its standby may be on a node that its pods exclude. Run them once.")
        })
    }

    /// Whether the claim's class promises a standby, now or after the upgrade, and the owner has not declined it.
    fn wants_standby(&self, claim: &PersistentVolumeClaim) -> bool {
        let Some(class) = self.classes.iter().find(|class| class.name() == class_of_claim(claim)) else { return false };
        let is_old_standard = is_plain(class) && class.name() == STANDARD_CLASS;
        let is_promised = is_old_standard || format_for(class, claim) == Ok(Some(Format::Btrfs));
        let failover = claim.annotation(FAILOVER).or(class.annotation(FAILOVER));
        let is_ephemeral = claim.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "Pod");
        is_promised && !is_ephemeral && failover.map(str::parse::<Failover>) != Some(Ok(Failover::None))
    }

    /// Whether a selector can tell the nodes with Btrfs apart by more than their hostnames.
    fn has_different_nodes(&self) -> bool {
        let with_btrfs = self.nodes.iter().filter(|node| supports_thin(node) == Some(true));
        let labels = with_btrfs
            .map(|node| Vec::from_iter(node.metadata.labels.iter().flatten().filter(|(key, _)| *key != HOSTNAME)));
        labels.collect::<BTreeSet<_>>().len() > 1
    }
}

/// Whether the class is a local one without parameters, which gives directories.
fn is_plain(class: &StorageClass) -> bool {
    class.provisioner == LOCAL_PROVISIONER && class.parameters.as_ref().is_none_or(BTreeMap::is_empty)
}

fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let sources = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
    sources.map(move |source| format!("{}/{}", pod.namespace(), source.claim_name))
}

#[cfg(test)]
mod tests {
    use super::super::RESTORED_FROM;
    use super::super::tests::{objects, subjects};
    use super::*;
    use kubus_proto::sized_volumes::{CAPACITY, FORMAT, THIN};
    use serde_json::{Value, json};

    fn node(name: &str, site: &str, formats: &[&str], gibibytes: u64) -> Value {
        let capacity = json!({"bytes": gibibytes << 30, "formats": formats}).to_string();
        json!({"metadata": {"name": name, "labels": {HOSTNAME: name, "site": site}, "annotations": {CAPACITY: capacity}}})
    }

    fn class(name: &str, parameters: Value) -> Value {
        json!({"metadata": {"name": name}, "provisioner": LOCAL_PROVISIONER, "parameters": parameters})
    }

    /// Adds a claim and its volume, which is an `image`, a `directory` or `hand-made`.
    fn add_claim(storage: &mut Storage, name: &str, class: &str, kind: &str, annotations: Value) {
        let mut volume = json!({"metadata": {"name": name}, "spec": {"local": {"path": "/data"}}});
        if kind != "hand-made" {
            volume["metadata"]["finalizers"] = json!([LOCAL_FINALIZER]);
        }
        if kind == "image" {
            volume["metadata"]["annotations"] = json!({FORMAT: "btrfs", THIN: "true"});
        }
        storage.volumes.extend(objects::<PersistentVolume>(json!([volume])));
        let claim = json!({"metadata": {"namespace": "shop", "name": name, "annotations": annotations},
            "spec": {"storageClassName": class, "volumeName": name}});
        storage.claims.extend(objects::<PersistentVolumeClaim>(json!([claim])));
    }

    #[test]
    fn nodes_without_btrfs_or_room_are_named() {
        let unprivileged = json!({"metadata": {"name": "laptop"}});
        let nodes =
            [node("fine", "a", &["btrfs"], 9), node("full", "a", &["btrfs"], 1), node("old", "a", &["ext4"], 9)];
        let mut storage = Storage { nodes: objects(json!(nodes)), ..Storage::default() };
        storage.nodes.extend(objects::<Node>(json!([unprivileged])));
        assert_eq!(subjects(&storage.affected()), ["node old"]);
        add_claim(&mut storage, "data", "standard", "image", json!({}));
        assert_eq!(subjects(&storage.affected()), ["node full", "node old"]);
    }

    #[test]
    fn directories_that_nobody_chose_are_named_with_their_classes() {
        let classes = ["directory", "local-path", "own", "standard"].map(|name| class(name, Value::Null));
        let mut storage = Storage { classes: objects(json!(classes)), ..Storage::default() };
        add_claim(&mut storage, "old", "standard", "directory", json!({}));
        add_claim(&mut storage, "declined", "standard", "directory", json!({FAILOVER: "none"}));
        add_claim(&mut storage, "converted", "standard", "image", json!({}));
        add_claim(&mut storage, "chosen", "directory", "directory", json!({RESTORED_FROM: "import/1"}));
        add_claim(&mut storage, "imported", "local-path", "directory", json!({RESTORED_FROM: "import/2"}));
        add_claim(&mut storage, "own", "own", "directory", json!({}));
        let expected = ["storageclass local-path", "storageclass standard", "claim shop/old"];
        assert_eq!(subjects(&storage.affected()), expected);
    }

    #[test]
    fn hand_made_volume_is_named_only_if_the_bucket_would_get_it() {
        let mut storage = Storage::default();
        add_claim(&mut storage, "photos", "", "hand-made", json!({}));
        add_claim(&mut storage, "films", "", "hand-made", json!({BACKUP_ANNOTATION: "false"}));
        assert_eq!(storage.affected().len(), 0);
        storage.backs_up_volumes = true;
        assert_eq!(subjects(&storage.affected()), ["claim shop/photos"]);
    }

    #[test]
    fn idle_claim_is_named_only_if_the_nodes_differ() {
        let volumes = json!([{"name": "d", "persistentVolumeClaim": {"claimName": "used"}}]);
        let pod = json!({"metadata": {"namespace": "shop"}, "spec": {"containers": [], "volumes": volumes}});
        let mut storage = Storage {
            nodes: objects(json!([node("one", "a", &["btrfs"], 9), node("two", "a", &["btrfs"], 9)])),
            classes: objects(json!([class("standard", json!({"enforceSize": "auto"}))])),
            used_claims: objects::<Pod>(json!([pod])).iter().flat_map(claims_of).collect(),
            ..Storage::default()
        };
        add_claim(&mut storage, "idle", "standard", "image", json!({}));
        add_claim(&mut storage, "used", "standard", "image", json!({}));
        assert_eq!(storage.affected().len(), 0);
        storage.nodes.extend(objects::<Node>(json!([node("three", "b", &["btrfs"], 9)])));
        assert_eq!(subjects(&storage.affected()), ["claim shop/idle"]);
    }
}
