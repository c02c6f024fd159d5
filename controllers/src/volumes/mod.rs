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
pub(crate) mod provisioning;
pub(crate) mod room;
pub(crate) mod standard_class;
pub mod unused;

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod sized_tests;
#[cfg(test)]
mod tests;

pub(crate) use kubus_proto::local_data::annotation;

use crate::informer::{Change, Object};
use crate::object::{self, Key};
use crate::plan::{EventDraft, Severity};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_proto::kinds::persistent_volume_claim;
use kubus_proto::storage::LOCAL_PROVISIONER;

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

/// Whether the local provisioner created the volume.
pub(crate) fn is_local_path(volume: &PersistentVolume) -> bool {
    annotation(&volume.metadata, PROVISIONED_BY) == Some(LOCAL_PROVISIONER)
}

/// The name of the volume that a claim has or asks for.
pub(crate) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

pub(crate) fn claim_phase(claim: &PersistentVolumeClaim) -> &str {
    claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// The claims that a volume was kept for before and after a change.
fn referenced_claims(change: &Change) -> Vec<Key> {
    let key = |state: &Object| {
        let Object::PersistentVolume(volume) = state else { return None };
        let reference = volume.spec.as_ref()?.claim_ref.as_ref()?;
        Some(Key::new(reference.namespace.clone().unwrap_or_default(), reference.name.clone().unwrap_or_default()))
    };
    change.states().filter_map(key).collect()
}

/// Whether an object appeared, disappeared or got other labels. A node's labels decide which volumes it reaches.
fn changes_labels(change: &Change) -> bool {
    let versions = change.before.as_ref().zip(change.after.as_ref());
    versions.is_none_or(|(before, after)| before.metadata().labels != after.metadata().labels)
}

fn claim_event(
    claim: &PersistentVolumeClaim,
    severity: Severity,
    reason: &'static str,
    message: impl Into<String>,
) -> EventDraft {
    EventDraft::new(COMPONENT, (&persistent_volume_claim::ROW, &claim.metadata), severity, reason, message)
}

/// Whether a volume is kept for this claim, by name and, where it says so, by uid.
pub fn is_kept_for(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.spec.as_ref().and_then(|s| s.claim_ref.as_ref()).is_some_and(|kept| {
        kept.namespace == claim.metadata.namespace
            && kept.name == claim.metadata.name
            && kept.uid.as_deref().is_none_or(|uid| uid.is_empty() || uid == object::uid(&claim.metadata))
    })
}
