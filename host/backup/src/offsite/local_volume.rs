//! A PersistentVolume of the built-in provisioner: its claim, its node and its pods.

pub use kubus_failover::relocation::hostname_of;

use super::restic::Policy;
use super::survey::NodeFacts;
use super::volume_ledger;
use k8s_openapi::api::core::v1::{
    Event, ObjectReference, PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod, Volume,
};
use kubus_api::backups::VolumeEntry;
use kubus_client::{HasMetadata, Patch, Unless, stored};
use kubus_host::Admin;
use kubus_proto::Reason;
use kubus_proto::local_data::annotation;
use kubus_proto::pod::is_finished;
use kubus_proto::sized_volumes::{FORMAT, Format};
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
use kubus_proto::time::timestamp;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

const RELEASED: &str = "Released";

#[derive(Clone, Debug)]
pub struct LocalVolume {
    /// As it is stored, for the copies that must have all of it. Decisions read `decoded`.
    pub object: Value,
    pub decoded: PersistentVolume,
    pub node: String,
    pub path: PathBuf,
    /// Where a hand-made volume is. Its `path` is then only the name that backups know it by.
    pub hand_made: Option<PathBuf>,
    /// What its claim asks of its backups. Only `Survey::take` reads that.
    pub policy: Policy,
    pub backups: VolumeEntry,
}

impl LocalVolume {
    /// `None` for other volumes, and for those that are being deleted.
    pub fn decode(object: Value, nodes: &BTreeMap<String, NodeFacts>) -> anyhow::Result<Option<Self>> {
        let decoded: PersistentVolume = stored::from_value(&object)?;
        let Some((hostname, path)) = location(&decoded) else { return Ok(None) };
        let node = nodes.iter().find(|(_, node)| node.hostname == hostname).map_or(hostname, |(name, _)| name.as_str());
        let node = node.to_owned();
        let path = PathBuf::from(path);
        Ok(Some(Self {
            object,
            decoded,
            node,
            path,
            hand_made: None,
            policy: Policy::default(),
            backups: VolumeEntry::default(),
        }))
    }

    /// Like [`Self::decode`], but only warns of an object that does not decode.
    pub fn from_object(object: &Value, nodes: &BTreeMap<String, NodeFacts>) -> Option<Self> {
        let warn = |error: &anyhow::Error| eprintln!("Warning: a PersistentVolume cannot be decoded: {error:#}");
        Self::decode(object.clone(), nodes).inspect_err(warn).ok()?
    }

    #[cfg(test)]
    pub fn example(object: Value, node: &str, path: &str) -> Self {
        let decoded = serde_json::from_value(object.clone()).expect("a PersistentVolume");
        let policy = Policy::default();
        Self {
            object,
            decoded,
            node: node.to_owned(),
            path: path.into(),
            hand_made: None,
            policy,
            backups: VolumeEntry::default(),
        }
    }

    pub fn name(&self) -> &str {
        self.decoded.name()
    }

    pub fn spec(&self) -> Option<&PersistentVolumeSpec> {
        self.decoded.spec.as_ref()
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        annotation(&self.decoded.metadata, key)
    }

    /// The name of its directory.
    pub fn directory(&self) -> &str {
        self.path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
    }

    /// The volume as a backup or an old copy knows it, if its data is to come from the volume in `directory`.
    pub fn with_source(&self, directory: Option<&str>) -> Self {
        Self { path: directory.map_or_else(|| self.path.clone(), PathBuf::from), ..self.clone() }
    }

    pub fn is_btrfs(&self) -> bool {
        self.annotation(FORMAT) == Some(Format::Btrfs.name())
    }

    /// The namespace and the name of its claim, which may be gone.
    pub fn claim_key(&self) -> (&str, &str) {
        let Some(claim) = claim_ref(&self.decoded) else { return ("", "") };
        (claim.namespace.as_deref().unwrap_or_default(), claim.name.as_deref().unwrap_or_default())
    }

    pub fn claim_uid(&self) -> Option<&str> {
        claim_ref(&self.decoded)?.uid.as_deref()
    }

    /// `NAMESPACE/NAME` of its claim. Another claim may have the name of a deleted one, so a volume without a claim is
    /// `persistentvolume/NAME`.
    pub fn claim(&self) -> String {
        if !self.has_claim() {
            return format!("persistentvolume/{}", self.name());
        }
        let (namespace, name) = self.claim_key();
        format!("{namespace}/{name}")
    }

    /// Its name in a sentence.
    pub fn label(&self) -> String {
        format!("the {} {}", if self.has_claim() { "claim" } else { "released" }, self.claim())
    }

    /// Whether its claim exists.
    pub fn has_claim(&self) -> bool {
        let is_released = matches!(phase(&self.decoded), RELEASED | "Failed");
        !is_released && claim_ref(&self.decoded).is_some_and(|claim| claim.name.is_some())
    }

    pub fn is_bound(&self) -> bool {
        phase(&self.decoded) == "Bound"
    }

    /// Whether a backup that lacks it is partial. A released volume is backed up if it can be.
    pub fn is_required(&self) -> bool {
        self.has_claim() && !self.policy.is_excluded
    }

    /// Takes the policy of its claim. `claims` are by UID, and were read after the volume.
    pub(super) fn read_policy(&mut self, claims: &BTreeMap<&str, &PersistentVolumeClaim>) {
        let claim = self.claim_uid().and_then(|uid| claims.get(uid).copied());
        if self.claim_uid().is_some() && claim.is_none() {
            // The volume controller has yet to notice.
            self.decoded.status.get_or_insert_default().phase = Some(RELEASED.to_owned());
        }
        self.policy = Policy::from_metadata(claim.map_or(&self.decoded.metadata, |claim| &claim.metadata));
    }

    pub fn last_backup(&self) -> Option<&str> {
        self.backups.newest_backup.as_deref()
    }

    /// Whether a pod may have written to it.
    pub(super) fn is_used(&self) -> bool {
        self.annotation(CREATE_DIRECTORY).is_none()
    }

    /// Whether one of the pod's volumes is its claim.
    pub fn is_used_by(&self, pod: &Pod) -> bool {
        let (namespace, name) = self.claim_key();
        let is_claim = |source: &Volume| {
            source.persistent_volume_claim.as_ref().is_some_and(|claim| claim.claim_name == name)
                || self.is_ephemeral(pod, source)
        };
        self.has_claim() && pod.namespace() == namespace && sources(pod).any(is_claim)
    }

    /// Whether its claim is deleted with the pod.
    pub fn is_ephemeral_of(&self, pod: &Pod) -> bool {
        self.has_claim()
            && pod.namespace() == self.claim_key().0
            && sources(pod).any(|source| self.is_ephemeral(pod, source))
    }

    fn is_ephemeral(&self, pod: &Pod, source: &Volume) -> bool {
        source.ephemeral.is_some() && self.claim_key().1 == format!("{}-{}", pod.name(), source.name)
    }

    /// The pods that are on a node, have not ended, and use its claim.
    pub fn pods(&self, admin: &Admin) -> anyhow::Result<Vec<Pod>> {
        Ok(self.pods_of_namespace(admin)?.into_iter().filter(|pod| self.is_used_by(pod)).collect())
    }

    /// The same, whatever claims they use.
    pub fn pods_of_namespace(&self, admin: &Admin) -> anyhow::Result<Vec<Pod>> {
        if !self.has_claim() {
            return Ok(Vec::new());
        }
        let mut pods = admin.namespaced::<Pod>(self.claim_key().0).list()?;
        pods.retain(|pod| node_of(pod).is_some() && !is_finished(pod));
        Ok(pods)
    }

    pub fn set_last_backup(&self, admin: &Admin, backup: &str) -> anyhow::Result<()> {
        volume_ledger::change(admin, &[self.name()], |entry| entry.newest_backup = Some(backup.to_owned()))
    }

    pub fn annotate(&self, admin: &Admin, key: &str, value: Option<&str>) -> anyhow::Result<()> {
        annotate(admin, &self.decoded, key, value)
    }

    /// Records an event on its claim or else on itself, in place of an earlier one with this reason.
    pub fn warn(&self, admin: &Admin, reason: &str, message: &str) {
        if self.has_claim() {
            return warn_claim(admin, &self.decoded, reason, message);
        }
        let subject = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("PersistentVolume".to_owned()),
            name: self.decoded.metadata.name.clone(),
            uid: self.decoded.metadata.uid.clone(),
            ..ObjectReference::default()
        };
        record_warning(admin, self.name(), &subject, reason, message);
    }
}

/// The hostname label of a local volume's node, and its path there. `None` as for [`LocalVolume::decode`].
pub fn location(volume: &PersistentVolume) -> Option<(&str, &str)> {
    let spec = volume.spec.as_ref()?;
    let is_local = volume.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == LOCAL_FINALIZER);
    let is_discarded = phase(volume) == RELEASED && spec.persistent_volume_reclaim_policy.as_deref() == Some("Delete");
    if !is_local || is_discarded || volume.metadata.deletion_timestamp.is_some() {
        return None;
    }
    hostname_of(volume).zip(path_of(volume))
}

pub fn path_of(volume: &PersistentVolume) -> Option<&str> {
    let spec = volume.spec.as_ref()?;
    match &spec.local {
        Some(local) => Some(local.path.as_str()),
        None => Some(spec.host_path.as_ref()?.path.as_str()),
    }
}

/// Whether each of the two names the other.
pub fn are_bound(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume_name_of(claim) == Some(volume.name())
        && claim_ref(volume).is_some_and(|reference| reference.uid == claim.metadata.uid)
}

pub fn volume_name_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref()
}

pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// [`LocalVolume::is_used_by`] for JSON. A pod that does not decode counts as a user.
pub fn uses_claim(pod: &Value, volume: &LocalVolume) -> bool {
    stored::from_value::<Pod>(pod).ok().is_none_or(|pod| volume.is_used_by(&pod))
}

fn sources(pod: &Pod) -> impl Iterator<Item = &Volume> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten())
}

fn claim_ref(volume: &PersistentVolume) -> Option<&ObjectReference> {
    volume.spec.as_ref()?.claim_ref.as_ref()
}

fn phase(volume: &PersistentVolume) -> &str {
    volume.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default()
}

/// Sets or removes an annotation, unless the volume is gone.
pub fn annotate(admin: &Admin, volume: &PersistentVolume, key: &str, value: Option<&str>) -> anyhow::Result<()> {
    let patch = json!({"metadata": {"annotations": {key: value}}});
    admin.all::<PersistentVolume>().patch(volume.name(), Patch::Merge(&patch)).unless(Reason::NotFound).map(drop)
}

/// [`LocalVolume::warn`] for any PersistentVolume.
pub fn warn_claim(admin: &Admin, volume: &PersistentVolume, reason: &str, message: &str) {
    let subject = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        resource_version: None,
        ..claim_ref(volume).cloned().unwrap_or_default()
    };
    record_warning(admin, volume.name(), &subject, reason, message);
}

fn record_warning(admin: &Admin, volume: &str, subject: &ObjectReference, reason: &str, message: &str) {
    let events = admin.namespaced::<Event>(subject.namespace.as_deref().unwrap_or("default"));
    let name = format!("{volume}.{}", reason.to_lowercase());
    let event = json!({"metadata": {"name": name}, "type": "Warning", "reason": reason, "message": message,
        "involvedObject": subject, "source": {"component": "kubus-backup"},
        "lastTimestamp": timestamp(jiff::Timestamp::now())});
    let recorded = match events.create(&event).unless(Reason::AlreadyExists) {
        Ok(None) => events.patch(&name, Patch::Merge(&event)).map(drop),
        created => created.map(drop),
    };
    if let Err(error) = recorded {
        eprintln!("Warning: persistentvolume/{volume}: {message} (no event: {error:#})");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ephemeral_claim_belongs_to_the_pod_that_it_is_named_after() {
        let claim = json!({"spec": {"claimRef": {"namespace": "shop", "name": "web-cache"}}});
        let volume = LocalVolume::example(claim, "a", "/v/cache");
        for (namespace, name, expected) in [("shop", "web", true), ("shop", "db", false), ("other", "web", false)] {
            let pod = json!({"metadata": {"namespace": namespace, "name": name},
                "spec": {"volumes": [{"name": "cache", "ephemeral": {}}]}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            assert_eq!([volume.is_used_by(&pod), volume.is_ephemeral_of(&pod)], [expected; 2]);
        }
    }
}
