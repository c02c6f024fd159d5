//! The scheduler's view of claims, volumes and storage classes:
//! <https://kubernetes.io/docs/concepts/storage/storage-classes/#volume-binding-mode>.

use crate::node::NodeSpec;
use crate::pod_affinity::Labels;
use k8s_openapi::api::core::v1 as api;
use k8s_openapi::api::storage::v1::StorageClass;
use kubus_proto::local_data::{MOVING_TO, move_target};
use kubus_proto::local_snapshots::SOURCE_NODE;
use kubus_proto::node_affinity::Term;
use kubus_proto::quantity::Quantity;
use kubus_proto::selector::Selector;
use kubus_proto::sized_volumes::{self, Format};
use kubus_proto::storage::{HOSTNAME, LOCAL_PROVISIONER, class_of_claim, class_of_volume, cloned_claim};
use std::sync::Arc;

/// The claim annotation with the node selected for its first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The annotation of a claim whose binding is complete.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The provisioner of classes with only statically provisioned volumes.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// Access mode of claims that one pod uses at a time.
const ONE_POD: &str = "ReadWriteOncePod";
/// Volume mode of raw devices.
const BLOCK: &str = "Block";
/// The API group of VolumeSnapshots.
const SNAPSHOT_GROUP: &str = "snapshot.storage.k8s.io";

/// A PersistentVolumeClaim.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Namespace.
    pub namespace: Box<str>,
    /// Name.
    pub name: Box<str>,
    /// Uid.
    pub uid: Box<str>,
    /// The observed resourceVersion.
    pub resource_version: Box<str>,
    /// Class; empty for none.
    pub class: Box<str>,
    /// Its volume, once it is bound.
    pub volume: Option<Box<str>>,
    /// It names a volume but is not bound yet.
    pub is_promised: bool,
    /// The node for which its volume is being provisioned.
    pub selected_node: Option<Box<str>>,
    /// It is being deleted.
    pub terminating: bool,
    /// Uid of the controller that it belongs to, which for a claim of an ephemeral volume is the pod.
    pub owner: Option<Box<str>>,
    pub(crate) bytes: i64,
    /// Its volume was deleted.
    pub(crate) is_lost: bool,
    modes: Vec<String>,
    is_block: bool,
    /// Its VolumeAttributesClass; empty for none.
    attributes_class: Box<str>,
    selector: Option<Selector>,
    /// The name of the claim that this one is a clone of.
    pub(crate) source: Option<Box<str>>,
    /// The name of the VolumeSnapshot that it restores.
    pub(crate) snapshot: Option<Box<str>>,
    /// The node that has that snapshot, if it is a local one.
    pub(crate) source_node: Option<Box<str>>,
}

fn restored_snapshot(spec: &api::PersistentVolumeClaimSpec) -> Option<&str> {
    let reference = spec.data_source_ref.as_ref().map(|source| (&source.api_group, &source.kind, &source.name));
    let source = spec.data_source.as_ref().map(|source| (&source.api_group, &source.kind, &source.name));
    let (group, kind, name) = reference.or(source)?;
    (group.as_deref() == Some(SNAPSHOT_GROUP) && kind == "VolumeSnapshot").then_some(name)
}

fn bytes(list: Option<&crate::resources::ResourceList>) -> i64 {
    list.and_then(|list| list.get("storage")).and_then(|a| Quantity::parse(&a.0).ok()).map_or(0, Quantity::value)
}

fn text(text: Option<&String>) -> Box<str> {
    text.map(String::as_str).unwrap_or_default().into()
}

impl Claim {
    /// Converts an API object and returns it with its key; `None` if it has no name.
    pub fn read(claim: &api::PersistentVolumeClaim) -> Option<(Arc<str>, Self)> {
        let (metadata, spec) = (&claim.metadata, claim.spec.as_ref()?);
        let note = |key: &str| metadata.annotations.as_ref().and_then(|all| all.get(key));
        let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref());
        let bound = phase == Some("Bound") || note(BIND_COMPLETED).is_some();
        let volume = spec.volume_name.as_deref().filter(|name| bound && !name.is_empty());
        let read = Self {
            namespace: text(metadata.namespace.as_ref()),
            name: text(Some(metadata.name.as_ref()?)),
            uid: text(metadata.uid.as_ref()),
            resource_version: text(metadata.resource_version.as_ref()),
            class: class_of_claim(claim).into(),
            volume: volume.map(Into::into),
            is_promised: !bound && spec.volume_name.as_ref().is_some_and(|name| !name.is_empty()),
            selected_node: note(SELECTED_NODE).filter(|node| !node.is_empty()).map(|node| node.as_str().into()),
            terminating: metadata.deletion_timestamp.is_some(),
            owner: owner.map(|owner| owner.uid.as_str().into()),
            bytes: bytes(spec.resources.as_ref().and_then(|r| r.requests.as_ref())),
            modes: spec.access_modes.clone().unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some(BLOCK),
            selector: spec.selector.as_ref().and_then(|s| Selector::from_label_selector(s).ok()),
            source: cloned_claim(claim).map(Into::into),
            is_lost: phase == Some("Lost"),
            attributes_class: text(spec.volume_attributes_class_name.as_ref()),
            snapshot: restored_snapshot(spec).map(Into::into),
            source_node: note(SOURCE_NODE).filter(|node| !node.is_empty()).map(|node| node.as_str().into()),
        };
        Some((read.key().into(), read))
    }

    /// The claim of a bound volume with its key, as far as the volume shows it.
    pub(crate) fn bound_to(volume: &api::PersistentVolume) -> Option<(Arc<str>, Self)> {
        let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
        let claim = Self {
            namespace: text(reference.namespace.as_ref()),
            name: text(reference.name.as_ref()),
            volume: Some(volume.metadata.name.as_deref()?.into()),
            ..Self::default()
        };
        Some((claim.key().into(), claim))
    }

    /// `namespace/name`.
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// Whether only one pod at a time may use it.
    pub fn is_for_one_pod(&self) -> bool {
        self.modes.iter().any(|mode| mode == ONE_POD)
    }
}

/// The identity of a CSI volume. Several PersistentVolumes can have the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct CsiVolume {
    pub(crate) driver: Arc<str>,
    pub(crate) handle: Arc<str>,
    /// If not, `handle` is the key of the claim that waits for it.
    pub(crate) is_provisioned: bool,
}

/// The space that a sized local volume reserves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SizedVolume {
    /// The [`HOSTNAME`] label of its node.
    pub(crate) hostname: Box<str>,
    /// The name of the node that it is being copied to.
    pub(crate) moving_to: Option<Box<str>>,
    pub(crate) bytes: u64,
}

impl SizedVolume {
    fn read(volume: &api::PersistentVolume) -> Option<Self> {
        let spec = volume.spec.as_ref().filter(|_| sized_volumes::is_reserved(volume))?;
        let terms = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms;
        let mut expressions = terms.iter().flat_map(|term| term.match_expressions.iter().flatten());
        let hostname = expressions.find(|expression| expression.key == HOSTNAME)?.values.as_ref()?.first()?;
        let moving_to = volume.metadata.annotations.as_ref().and_then(|all| all.get(MOVING_TO));
        Some(Self {
            hostname: hostname.as_str().into(),
            moving_to: moving_to.map(|hold| move_target(hold).into()),
            bytes: sized_volumes::capacity_bytes(volume),
        })
    }
}

/// A PersistentVolume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Name.
    pub name: Box<str>,
    /// The observed resourceVersion.
    pub resource_version: Box<str>,
    /// Its size.
    pub bytes: i64,
    /// Its node affinity terms, of which one must match; `None` allows every node.
    affinity: Option<Vec<Term>>,
    class: Box<str>,
    labels: Labels,
    modes: Vec<String>,
    is_block: bool,
    /// The `namespace/name` of its `claimRef`.
    kept_for: Option<Box<str>>,
    /// The uid of its `claimRef`.
    pub(crate) claim_uid: Option<Arc<str>>,
    free: bool,
    /// Its VolumeAttributesClass; empty for none.
    attributes_class: Box<str>,
    pub(crate) csi: Option<CsiVolume>,
    pub(crate) sized: Option<SizedVolume>,
    /// Whether a move is in its last step, after which the volume is on either of two nodes.
    pub(crate) is_held: bool,
}

impl Volume {
    /// Converts an API object and returns it with its key; `None` if it has no name.
    pub fn read(volume: &api::PersistentVolume) -> Option<(Arc<str>, Self)> {
        let (metadata, spec) = (&volume.metadata, volume.spec.as_ref()?);
        let name = metadata.name.as_deref()?;
        let affinity = spec.node_affinity.as_ref().and_then(|affinity| affinity.required.as_ref());
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        let claim = spec.claim_ref.as_ref();
        let read = Self {
            name: name.into(),
            resource_version: text(metadata.resource_version.as_ref()),
            bytes: bytes(spec.capacity.as_ref()),
            affinity: affinity.map(|selector| selector.node_selector_terms.iter().map(Term::read).collect()),
            class: class_of_volume(volume).into(),
            labels: metadata.labels.clone().unwrap_or_default(),
            modes: spec.access_modes.clone().unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some(BLOCK),
            kept_for: claim.map(|c| format!("{}/{}", text(c.namespace.as_ref()), text(c.name.as_ref())).into()),
            free: metadata.deletion_timestamp.is_none() && matches!(phase, None | Some("Available" | "Pending")),
            claim_uid: claim.and_then(|claim| claim.uid.as_deref()).map(Into::into),
            attributes_class: text(spec.volume_attributes_class_name.as_ref()),
            is_held: metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MOVING_TO)),
            csi: spec.csi.as_ref().map(|csi| CsiVolume {
                driver: csi.driver.as_str().into(),
                handle: csi.volume_handle.as_str().into(),
                is_provisioned: true,
            }),
            sized: SizedVolume::read(volume),
        };
        Some((name.into(), read))
    }

    /// Whether it has a `claimRef`.
    pub fn is_reserved(&self) -> bool {
        self.kept_for.is_some()
    }

    /// Whether pods on `node` can use it.
    pub fn reaches(&self, node: &NodeSpec) -> bool {
        self.affinity.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(&node.name, &node.labels)))
    }

    /// Whether it is available and satisfies `claim`.
    pub fn suits(&self, claim: &Claim) -> bool {
        let is_chosen = match self.kept_for.as_deref() {
            // A `claimRef` overrides class and selector.
            Some(key) => key == claim.key(),
            None => {
                self.class == claim.class
                    && claim.selector.as_ref().is_none_or(|selector| selector.matches(&self.labels))
            }
        };
        self.free
            && is_chosen
            && self.bytes >= claim.bytes
            && self.is_block == claim.is_block
            && self.attributes_class == claim.attributes_class
            && claim.modes.iter().all(|mode| self.modes.contains(mode))
    }
}

/// A StorageClass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Class {
    /// Whether its binding mode is `WaitForFirstConsumer`.
    pub waits_for_pod: bool,
    /// Whether it provisions volumes dynamically.
    pub makes_volumes: bool,
    /// `allowedTopologies`, of which a node must match one; empty allows every node.
    topologies: Vec<Vec<(String, Vec<String>)>>,
    pub(crate) provisioner: Arc<str>,
    /// The format of its volumes with the mode `Filesystem`, if it enforces their size.
    sized_format: Option<Format>,
    /// Whether those volumes reserve nothing.
    is_thin: bool,
}

impl Class {
    /// Converts an API object and returns it with its key; `None` if it has no name.
    pub fn read(class: &StorageClass) -> Option<(Arc<str>, Self)> {
        let topologies = class.allowed_topologies.iter().flatten().map(|term| {
            let expressions = term.match_label_expressions.iter().flatten();
            expressions.map(|expression| (expression.key.clone(), expression.values.clone())).collect()
        });
        let read = Self {
            waits_for_pod: class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"),
            makes_volumes: class.provisioner != NO_PROVISIONER,
            topologies: topologies.collect(),
            provisioner: class.provisioner.as_str().into(),
            // The provisioner reports wrong parameters, and creates nothing.
            sized_format: sized_volumes::format_for(class, &api::PersistentVolumeClaim::default()).ok().flatten(),
            is_thin: sized_volumes::gives_thin(class, Format::Btrfs),
        };
        Some((class.metadata.name.as_deref()?.into(), read))
    }

    /// Whether its volumes are on the nodes' own disks.
    pub(crate) fn is_local(&self) -> bool {
        &*self.provisioner == LOCAL_PROVISIONER
    }

    /// The format of the volume that it gives to `claim`, if that reserves its size.
    pub(crate) fn format_for(&self, claim: &Claim) -> Option<Format> {
        let format = self.sized_format?;
        if claim.is_block { Some(Format::Block) } else { (!self.is_thin).then_some(format) }
    }

    /// Whether its volumes with the mode `Filesystem` are thin Btrfs images.
    pub(crate) fn gives_thin(&self) -> bool {
        self.is_thin && self.sized_format.is_some()
    }

    /// Whether a volume can be provisioned for `node`.
    pub fn reaches(&self, node: &NodeSpec) -> bool {
        let holds = |(key, values): &(String, Vec<String>)| node.labels.get(key).is_some_and(|v| values.contains(v));
        self.makes_volumes && (self.topologies.is_empty() || self.topologies.iter().any(|set| set.iter().all(holds)))
    }
}
