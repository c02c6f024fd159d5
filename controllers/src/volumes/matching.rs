//! Matches a claim with the smallest volume that satisfies it.
//! <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#binding>

use super::is_kept_for;
use crate::object;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource;
use kubus_proto::quantity::Quantity;
use kubus_proto::selector::Selector;
use kubus_proto::storage::{class_of_claim, class_of_volume};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The volume that is kept for `claim`, or else the smallest free one. With `only_kept` free ones are left alone: the
/// claim's pod has no node yet. `node` is where the pod goes, if that is known.
pub fn find(
    claim: &PersistentVolumeClaim,
    volumes: &[Arc<PersistentVolume>],
    node: Option<&Node>,
    only_kept: bool,
) -> Option<Arc<PersistentVolume>> {
    // A `claimRef` overrides class and selector.
    let kept = volumes.iter().find(|v| is_kept_for(v, claim) && obstacle(v, claim, false).is_none());
    let is_free = |v: &&Arc<PersistentVolume>| {
        v.spec.as_ref().is_some_and(|s| s.claim_ref.is_none())
            && v.status.as_ref().and_then(|s| s.phase.as_deref()) == Some("Available")
            && misfit(v, claim).is_none()
            && has_labels(v, claim)
            && node.is_none_or(|node| reaches(v, node))
    };
    let smallest = || volumes.iter().filter(is_free).min_by_key(|v| (size(v), object::name(&v.metadata).to_owned()));
    kept.or_else(|| if only_kept { None } else { smallest() }).cloned()
}

/// Why a volume can never be the claim's, in Kubernetes' words; `None` where it can.
fn obstacle(volume: &PersistentVolume, claim: &PersistentVolumeClaim, compares_class: bool) -> Option<&'static str> {
    let (has, wants) = (volume.spec.as_ref()?, claim.spec.as_ref()?);
    let mode = |mode: &Option<String>| mode.clone().unwrap_or_else(|| "Filesystem".to_owned());
    let attributes_class = |name: &Option<String>| name.clone().unwrap_or_default();
    let modes = has.access_modes.clone().unwrap_or_default();
    if object::is_deleting(&volume.metadata) {
        Some("the volume is marked for deletion")
    } else if size(volume) < requested(claim) {
        Some("requested PV is too small")
    } else if compares_class && class_of_volume(volume) != class_of_claim(claim) {
        Some("storageClassName does not match")
    } else if attributes_class(&has.volume_attributes_class_name)
        != attributes_class(&wants.volume_attributes_class_name)
    {
        Some("volumeAttributesClassName does not match")
    } else if mode(&has.volume_mode) != mode(&wants.volume_mode) {
        Some("incompatible volumeMode")
    } else if !wants.access_modes.iter().flatten().all(|wanted| modes.contains(wanted)) {
        Some("incompatible accessMode")
    } else {
        None
    }
}

/// Why a free volume cannot be the claim's, even if the claim names it.
pub fn misfit(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    obstacle(volume, claim, true)
}

/// Whether a volume has the labels that the claim looks for.
fn has_labels(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    let selector = claim.spec.as_ref().and_then(|s| s.selector.as_ref()).map(Selector::from_label_selector);
    let labels = volume.metadata.labels.clone().unwrap_or_default();
    selector.is_none_or(|s| s.is_ok_and(|s| s.matches(&labels)))
}

/// Whether pods on the node can use the volume.
pub fn reaches(volume: &PersistentVolume, node: &Node) -> bool {
    kubus_proto::local_data::reaches(volume, node)
}

/// The bytes that a claim requests.
pub(super) fn requested(claim: &PersistentVolumeClaim) -> i64 {
    storage(claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()))
}

pub(super) fn size(volume: &PersistentVolume) -> i64 {
    storage(volume.spec.as_ref().and_then(|s| s.capacity.as_ref()))
}

fn storage(amounts: Option<&BTreeMap<String, resource::Quantity>>) -> i64 {
    let amount = amounts.and_then(|a| a.get("storage"));
    amount.and_then(|a| Quantity::parse(&a.0).ok()).map_or(0, Quantity::value)
}
