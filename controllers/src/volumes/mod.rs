//! The storage controllers: binding, reclaiming, protection, attachment, expansion, ephemeral claims and local
//! provisioning. <https://kubernetes.io/docs/concepts/storage/persistent-volumes/>

pub(crate) mod attachments;
pub mod claims;
mod clones;
pub mod ephemeral;
pub(crate) mod expansion;
pub(crate) mod local_data;
pub mod local_path;
pub mod matching;
pub mod phases;
pub mod protection;

#[cfg(test)]
mod tests;

use crate::object;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The event source.
const COMPONENT: &str = "persistentvolume-controller";
/// The node that a claim's first pod goes to, written by the scheduler.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a claim: it has its volume for good.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// On either: the other was chosen here and not by a user.
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// On a volume: its provisioner.
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
fn annotation<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

/// Whether a volume is kept for this claim, by name and, where it says so, by uid.
pub fn is_kept_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()).is_some_and(|kept| {
        kept.namespace == claim.metadata.namespace
            && kept.name == claim.metadata.name
            && kept.uid.as_deref().is_none_or(|uid| uid.is_empty() || uid == object::uid(&claim.metadata))
    })
}
