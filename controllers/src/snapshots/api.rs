//! The fields of the snapshot API's three kinds that the controllers read, and the caches of those kinds.

use crate::informer::custom::CustomResource;
use crate::informer::{Caches, Change, Index, Object};
use crate::object::{self, Key};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kubus_client::DynamicObject;
use kubus_proto::KindRow;
use kubus_proto::local_snapshots::is_id;
use kubus_proto::storage::LOCAL_PROVISIONER;
use serde_json::{Value, json};
use std::sync::Arc;

pub(crate) use kubus_api::snapshot_api::GROUP;
pub(crate) const SNAPSHOT_KIND: &str = "VolumeSnapshot";
pub(super) const CONTENT_KIND: &str = "VolumeSnapshotContent";
pub(super) const CLASS_KIND: &str = "VolumeSnapshotClass";
pub(super) const DEFAULT_CLASS: &str = "snapshot.storage.kubernetes.io/is-default-class";

fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// The `error` of a status.
#[derive(Clone, PartialEq)]
pub(super) struct StatusError {
    pub message: String,
    pub time: Option<Timestamp>,
}

impl StatusError {
    fn read(status: &Value) -> Option<Self> {
        let error = &status["error"];
        let time = error["time"].as_str().and_then(|time| time.parse().ok());
        Some(Self { message: text(&error["message"])?, time })
    }

    pub(super) fn to_value(&self) -> Value {
        json!({"message": self.message, "time": self.time.map(object::timestamp)})
    }
}

/// A VolumeSnapshot.
pub(super) struct Snapshot {
    pub row: &'static KindRow,
    pub metadata: ObjectMeta,
    pub class: Option<String>,
    /// The claim to take it of.
    pub source_claim: Option<String>,
    /// The existing content to bind it to.
    pub source_content: Option<String>,
    pub bound_content: Option<String>,
    pub ready: Option<bool>,
    /// Whether it has a `creationTime`.
    pub was_taken: bool,
    pub has_restore_size: bool,
    pub error: Option<StatusError>,
}

impl Snapshot {
    pub(super) fn read(row: &'static KindRow, object: &DynamicObject) -> Self {
        let spec = &object.data["spec"];
        let status = &object.data["status"];
        Self {
            row,
            metadata: object.metadata.clone(),
            class: text(&spec["volumeSnapshotClassName"]),
            source_claim: text(&spec["source"]["persistentVolumeClaimName"]),
            source_content: text(&spec["source"]["volumeSnapshotContentName"]),
            bound_content: text(&status["boundVolumeSnapshotContentName"]),
            ready: status["readyToUse"].as_bool(),
            was_taken: !status["creationTime"].is_null(),
            has_restore_size: !status["restoreSize"].is_null(),
            error: StatusError::read(status),
        }
    }

    pub(super) fn subject(&self) -> super::Subject<'_> {
        (self.row, &self.metadata)
    }

    /// The name of the content that it has or will have.
    pub(super) fn content_name(&self) -> String {
        self.source_content.clone().unwrap_or_else(|| format!("snapcontent-{}", object::uid(&self.metadata)))
    }
}

/// Where the data of a snapshot is.
#[derive(Clone, PartialEq)]
pub(crate) struct Handle {
    pub node: String,
    pub id: String,
}

impl std::fmt::Display for Handle {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}/{}", self.node, self.id)
    }
}

/// A VolumeSnapshotContent.
pub(super) struct Content {
    pub row: &'static KindRow,
    pub metadata: ObjectMeta,
    /// Whether its driver is the local provisioner.
    pub is_local: bool,
    /// Whether its `deletionPolicy` is `Delete`.
    pub deletes_data: bool,
    pub class: Option<String>,
    /// The snapshot that it is reserved for.
    pub snapshot: Key,
    /// Set once it is bound to that snapshot.
    pub snapshot_uid: Option<String>,
    /// `NODE/VOLUME`, if the snapshot was to be taken for this content.
    pub volume_handle: Option<String>,
    /// `NODE/ID`, from the spec of a pre-provisioned content, or from the status of one that was taken.
    pub snapshot_handle: Option<String>,
    pub ready: Option<bool>,
    /// In nanoseconds since the epoch.
    pub creation_time: Option<i64>,
    pub restore_size: Option<u64>,
    pub error: Option<StatusError>,
}

impl Content {
    pub(super) fn read(row: &'static KindRow, object: &DynamicObject) -> Self {
        let spec = &object.data["spec"];
        let status = &object.data["status"];
        let reference = |field: &str| text(&spec["volumeSnapshotRef"][field]);
        Self {
            row,
            metadata: object.metadata.clone(),
            is_local: spec["driver"] == LOCAL_PROVISIONER,
            deletes_data: spec["deletionPolicy"] == "Delete",
            class: text(&spec["volumeSnapshotClassName"]),
            snapshot: Key::new(reference("namespace").unwrap_or_default(), reference("name").unwrap_or_default()),
            snapshot_uid: reference("uid"),
            volume_handle: text(&spec["source"]["volumeHandle"]),
            snapshot_handle: text(&spec["source"]["snapshotHandle"]).or_else(|| text(&status["snapshotHandle"])),
            ready: status["readyToUse"].as_bool(),
            creation_time: status["creationTime"].as_i64(),
            restore_size: status["restoreSize"].as_u64().filter(|bytes| *bytes > 0),
            error: StatusError::read(status),
        }
    }

    pub(super) fn subject(&self) -> super::Subject<'_> {
        (self.row, &self.metadata)
    }

    pub(super) fn is_bound_to(&self, snapshot: &Snapshot) -> bool {
        self.snapshot == Key::of(&snapshot.metadata) && self.snapshot_uid == snapshot.metadata.uid
    }

    /// The node and the name of the PersistentVolume that the snapshot is to be taken of.
    pub(super) fn source_volume(&self) -> Option<(&str, &str)> {
        self.volume_handle.as_deref()?.split_once('/')
    }

    /// Where its data is or will be. The ID of a new snapshot is the uid of its VolumeSnapshot.
    pub(super) fn handle(&self) -> Option<Handle> {
        let (node, id) = match &self.snapshot_handle {
            Some(handle) => handle.split_once('/')?,
            None => (self.source_volume()?.0, self.snapshot_uid.as_deref()?),
        };
        let is_node =
            !node.is_empty() && node.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        (is_node && is_id(id)).then(|| Handle { node: node.to_owned(), id: id.to_owned() })
    }
}

/// A VolumeSnapshotClass.
pub(super) struct Class {
    pub name: String,
    /// Whether its driver is the local provisioner.
    pub is_local: bool,
    pub is_default: bool,
    pub deletion_policy: String,
    /// The name of one of its parameters.
    pub parameter: Option<String>,
}

impl Class {
    fn read(object: &DynamicObject) -> Self {
        Self {
            name: object::name(&object.metadata).to_owned(),
            is_local: object.data["driver"] == LOCAL_PROVISIONER,
            is_default: crate::volumes::annotation(&object.metadata, DEFAULT_CLASS) == Some("true"),
            deletion_policy: text(&object.data["deletionPolicy"]).unwrap_or_default(),
            parameter: object.data["parameters"].as_object().and_then(|all| all.keys().next().cloned()),
        }
    }
}

/// The caches of the three kinds. A kind without a CRD has no objects.
pub(super) struct Api {
    snapshots: Option<CustomResource>,
    contents: Option<CustomResource>,
    classes: Option<CustomResource>,
}

impl Api {
    pub(super) fn new(caches: &Caches) -> Self {
        Self {
            snapshots: caches.custom.get("volumesnapshots.snapshot.storage.k8s.io"),
            contents: caches.custom.get("volumesnapshotcontents.snapshot.storage.k8s.io"),
            classes: caches.custom.get("volumesnapshotclasses.snapshot.storage.k8s.io"),
        }
    }

    /// Whether the caches are complete. Until then, nothing may be concluded from an object that they lack.
    pub(super) fn is_listed(&self) -> bool {
        [&self.snapshots, &self.contents, &self.classes].into_iter().flatten().all(|kind| kind.store.is_ready())
    }

    pub(super) fn snapshot_row(&self) -> Option<&'static KindRow> {
        self.snapshots.as_ref().map(|kind| kind.row)
    }

    pub(super) fn content_row(&self) -> Option<&'static KindRow> {
        self.contents.as_ref().map(|kind| kind.row)
    }

    pub(super) fn snapshot(&self, key: &Key) -> Option<Snapshot> {
        let kind = self.snapshots.as_ref()?;
        kind.store.get(key).map(|object| Snapshot::read(kind.row, &object))
    }

    pub(super) fn bound_snapshot(&self, content: &Content) -> Option<Snapshot> {
        self.snapshot(&content.snapshot).filter(|snapshot| content.is_bound_to(snapshot))
    }

    /// The snapshots that are yet to be taken, in one namespace or in all.
    pub(super) fn pending_snapshots(&self, namespace: Option<&str>) -> Vec<Snapshot> {
        let Some(kind) = &self.snapshots else { return Vec::new() };
        let objects = match namespace {
            Some(namespace) => kind.store.select(&Index::Namespace(namespace.to_owned())),
            None => kind.store.all(),
        };
        let pending = objects.iter().filter(|object| object.data["status"]["creationTime"].is_null());
        pending.map(|object| Snapshot::read(kind.row, object)).collect()
    }

    pub(super) fn content(&self, name: &str) -> Option<Content> {
        let kind = self.contents.as_ref()?;
        kind.store.get(&Key::new("", name)).map(|object| Content::read(kind.row, &object))
    }

    /// The contents of the local provisioner; with `only_unsettled`, those that are not ready or are being deleted.
    pub(super) fn local_contents(&self, only_unsettled: bool) -> Vec<Content> {
        let Some(kind) = &self.contents else { return Vec::new() };
        let is_wanted = |object: &&Arc<DynamicObject>| {
            let is_settled = object.data["status"]["readyToUse"] == true && !object::is_deleting(&object.metadata);
            object.data["spec"]["driver"] == LOCAL_PROVISIONER && !(only_unsettled && is_settled)
        };
        kind.store.all().iter().filter(is_wanted).map(|object| Content::read(kind.row, object)).collect()
    }

    pub(super) fn class(&self, name: &str) -> Option<Class> {
        self.classes.as_ref()?.store.get(&Key::new("", name)).map(|object| Class::read(&object))
    }

    pub(super) fn classes(&self) -> Vec<Class> {
        self.classes.iter().flat_map(|kind| kind.store.all()).map(|object| Class::read(&object)).collect()
    }
}

/// The kind of a changed object of the snapshot API, and its old and new versions. A watch can name only a built-in kind.
pub(super) fn changed(change: &Change) -> Option<(&'static str, Vec<&DynamicObject>)> {
    if change.row.group != GROUP {
        return None;
    }
    let versions = change.states().filter_map(|state| match state {
        Object::Other(object) => Some(object.as_ref()),
        _ => None,
    });
    Some((change.row.kind, versions.collect()))
}
