//! The resources of device plugins in the node's status.

use k8s_openapi::api::core::v1::NodeStatus;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use std::collections::BTreeMap;

/// The number of devices and of healthy devices, by resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(pub(super) BTreeMap<String, [usize; 2]>);

impl Counts {
    /// Whether capacity and allocatable have these numbers.
    pub fn are_reported(&self, status: &NodeStatus) -> bool {
        let number = |list: &Option<BTreeMap<String, Quantity>>, name: &str| {
            usize::try_from(kubus_proto::quantity::Quantity::parse(&list.as_ref()?.get(name)?.0).ok()?.value()).ok()
        };
        self.0.iter().all(|(name, counts)| {
            [number(&status.capacity, name), number(&status.allocatable, name)] == counts.map(Some)
        })
    }

    /// Takes these resources out of a status.
    pub fn remove_from(&self, status: &mut NodeStatus) {
        for list in status.capacity.iter_mut().chain(&mut status.allocatable) {
            list.retain(|name, _| !self.0.contains_key(name));
        }
    }

    /// Puts them into a status.
    pub fn report(&self, status: &mut NodeStatus) {
        for (name, [all, healthy]) in &self.0 {
            status.capacity.get_or_insert_default().insert(name.clone(), Quantity(all.to_string()));
            status.allocatable.get_or_insert_default().insert(name.clone(), Quantity(healthy.to_string()));
        }
    }
}
