//! Caches what limits the volumes of a node: the objects of CSI drivers, and each node's space for sized volumes.

use crate::node::NodeSpec;
use crate::object_cache::{ObjectChange, Store};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, VolumeAttachment};
use kubus_proto::quantity::Quantity;
use kubus_proto::selector::Selector;
use kubus_proto::sized_volumes::Capacity;
use std::sync::Arc;

/// A CSIDriver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Driver {
    /// `spec.storageCapacity`.
    publishes_capacity: bool,
}

impl Driver {
    pub(crate) fn read(driver: &CSIDriver) -> Option<(Arc<str>, Self)> {
        let publishes_capacity = driver.spec.storage_capacity == Some(true);
        Some((driver.metadata.name.as_deref()?.into(), Self { publishes_capacity }))
    }
}

/// The drivers of a CSINode that limit their volumes, each with its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VolumeLimits(Vec<(Box<str>, usize)>);

impl VolumeLimits {
    pub(crate) fn read(node: &CSINode) -> Option<(Arc<str>, Self)> {
        let limits = node.spec.drivers.iter().filter_map(|driver| {
            let count = driver.allocatable.as_ref()?.count?;
            Some((driver.name.as_str().into(), usize::try_from(count).unwrap_or(0)))
        });
        Some((node.metadata.name.as_deref()?.into(), Self(limits.collect())))
    }

    pub(crate) fn for_driver(&self, driver: &str) -> Option<usize> {
        self.0.iter().find(|(name, _)| **name == *driver).map(|(_, limit)| *limit)
    }
}

/// A VolumeAttachment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attachment {
    pub(crate) node: Arc<str>,
    /// The name of its PersistentVolume; empty for an inline volume.
    pub(crate) volume: Box<str>,
}

impl Attachment {
    pub(crate) fn read(attachment: &VolumeAttachment) -> Option<(Arc<str>, Self)> {
        let spec = &attachment.spec;
        let volume = spec.source.persistent_volume_name.as_deref().unwrap_or_default();
        let read = Self { node: spec.node_name.as_str().into(), volume: volume.into() };
        Some((attachment.metadata.name.as_deref()?.into(), read))
    }
}

/// A CSIStorageCapacity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Pool {
    class: Box<str>,
    /// `None` selects no node.
    topology: Option<Selector>,
    /// The size of the largest volume that the driver can create in it.
    largest_bytes: Option<i64>,
}

impl Pool {
    pub(crate) fn read(capacity: &CSIStorageCapacity) -> Option<(Arc<str>, Self)> {
        let metadata = &capacity.metadata;
        let key = format!("{}/{}", metadata.namespace.as_deref()?, metadata.name.as_deref()?);
        let largest = capacity.maximum_volume_size.as_ref().or(capacity.capacity.as_ref());
        let read = Self {
            class: capacity.storage_class_name.as_str().into(),
            topology: capacity.node_topology.as_ref().and_then(|topology| Selector::from_label_selector(topology).ok()),
            largest_bytes: largest.and_then(|amount| Quantity::parse(&amount.0).ok()).map(Quantity::value),
        };
        Some((key.into(), read))
    }

    pub(crate) fn reaches(&self, node: &NodeSpec) -> bool {
        self.topology.as_ref().is_some_and(|topology| topology.matches(&node.labels))
    }
}

/// A change of one of the kinds.
#[derive(Clone, Debug)]
pub(crate) enum StorageChange {
    Driver(ObjectChange<Driver>),
    Limits(ObjectChange<VolumeLimits>),
    Attachment(ObjectChange<Attachment>),
    Pool(ObjectChange<Pool>),
    /// Of a Node's annotation. A node without it counts as gone.
    LocalCapacity(ObjectChange<Capacity>),
    /// The watches of the CSI kinds have started, so scheduling waits for their first lists.
    CsiAwaited,
}

/// One store per kind.
#[derive(Clone, Debug, Default)]
pub(crate) struct StorageCache {
    drivers: Store<Driver>,
    /// By node.
    pub(crate) limits: Store<VolumeLimits>,
    pub(crate) attachments: Store<Attachment>,
    pools: Store<Pool>,
    /// By node.
    pub(crate) local_capacities: Store<Capacity>,
    /// Whether scheduling waits for the first lists of the CSI kinds.
    is_awaited: bool,
}

impl StorageCache {
    /// Applies a change and returns whether it changed anything.
    pub(crate) fn observe(&mut self, change: StorageChange) -> bool {
        match change {
            StorageChange::Driver(change) => self.drivers.observe(change),
            StorageChange::Limits(change) => self.limits.observe(change),
            StorageChange::Attachment(change) => self.attachments.observe(change),
            StorageChange::Pool(change) => self.pools.observe(change),
            StorageChange::LocalCapacity(change) => self.local_capacities.observe(change),
            StorageChange::CsiAwaited => {
                self.is_awaited = true;
                false
            }
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        let lists =
            [self.drivers.is_listed(), self.limits.is_listed(), self.attachments.is_listed(), self.pools.is_listed()];
        !self.is_awaited || lists.into_iter().all(|is_listed| is_listed)
    }

    /// The pools of `class` that can hold a volume of `bytes`; `None` if the capacity of `driver` is not tracked.
    pub(crate) fn pools_for(&self, driver: &str, class: &str, bytes: i64) -> Option<Vec<Arc<Pool>>> {
        // Pools that could not be read must not pass for full ones.
        self.drivers.get(driver).filter(|driver| driver.publishes_capacity && self.pools.is_listed())?;
        let has_room =
            |pool: &&Arc<Pool>| *pool.class == *class && pool.largest_bytes.is_some_and(|largest| largest >= bytes);
        Some(self.pools.iter().map(|(_, pool)| pool).filter(has_room).cloned().collect())
    }
}
