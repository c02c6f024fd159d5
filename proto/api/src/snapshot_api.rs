//! The kinds of the standard snapshot API, which API servers serve by themselves while no CRD defines them.
//!
//! They are not stored as CRDs, because Helm and `kubectl create` refuse to install a CRD that exists.

/// Their API group.
pub const GROUP: &str = "snapshot.storage.k8s.io";
/// Their only version.
pub const VERSION: &str = "v1";
/// Each kind's name, its plural, and whether it is namespaced.
pub const KINDS: [(&str, &str, bool); 3] = [
    ("VolumeSnapshotClass", "volumesnapshotclasses", false),
    ("VolumeSnapshotContent", "volumesnapshotcontents", false),
    ("VolumeSnapshot", "volumesnapshots", true),
];
/// The CRD that has [`ANNOTATION`].
pub const DEFINITION: &str = "nodesnapshotsets.kubus.io";
/// Present once all API servers can serve the kinds.
pub const ANNOTATION: &str = "kubus.io/snapshot-api";
