//! Names the claims that have no off-site copy. These are notices and not problems, since a cluster may be a trial, or
//! have another backup tool. Pure.

use super::hand_made;
use super::local_volume::{are_bound, location, volume_name_of};
use super::restic::Policy;
use super::volume_ledger::Entries;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_api::backups::VolumeEntry;
use kubus_client::HasMetadata;
use kubus_host::summary;
use kubus_proto::storage::CREATE_DIRECTORY;
use std::collections::BTreeMap;

const FOREIGN_ADVICE: &str =
    "Back them up with another tool, and then run: kubus annotate pvc NAME -n NAMESPACE kubus.io/backup=false";

/// What the cluster uploads.
#[derive(Clone, Copy, Debug)]
pub enum Coverage {
    /// It has no bucket.
    Nothing,
    /// Its objects, without the volumes.
    Objects,
    /// Its local volumes too.
    Volumes,
}

impl Coverage {
    /// The lines for `kubus status`. `entries` are those of the volumes' ledger.
    pub fn notices(
        self,
        claims: &[PersistentVolumeClaim],
        volumes: &[PersistentVolume],
        entries: &Entries,
    ) -> Vec<String> {
        let volumes: BTreeMap<&str, &PersistentVolume> = volumes.iter().map(|volume| (volume.name(), volume)).collect();
        let mut local = Vec::new();
        let mut foreign = Vec::new();
        for claim in claims {
            let volume = volume_name_of(claim).and_then(|name| volumes.get(name).copied());
            let Some(volume) = volume.filter(|volume| are_bound(volume, claim)) else { continue };
            if claim.metadata.deletion_timestamp.is_some() || Policy::from_metadata(&claim.metadata).is_excluded {
                continue;
            }
            // It has no data until a pod starts, so no backup could end the notice.
            if volume.annotation(CREATE_DIRECTORY).is_some() {
                continue;
            }
            let name = format!("{}/{}", claim.namespace(), claim.name());
            let has_backup = entries.get(volume.name()).and_then(VolumeEntry::restorable_backup).is_some();
            if location(volume).is_none() && hand_made::path(volume).is_none() {
                foreign.push(name);
            } else if !(has_backup && matches!(self, Self::Volumes)) {
                local.push(name);
            }
        }
        let mut lines = Vec::new();
        if !local.is_empty() {
            lines.push(format!("Claims without a current off-site copy: {}", summary(&local)));
            lines.push(format!("  {}", self.advice()));
        }
        if !foreign.is_empty() {
            lines.push(format!("Claims that Kubus cannot back up: {}", summary(&foreign)));
            lines.push(format!("  {FOREIGN_ADVICE}"));
        }
        lines
    }

    fn advice(self) -> &'static str {
        match self {
            Self::Nothing => {
                "Their data is lost with the disks that have it. To back it up, run `kubus backup key recovery.key` on your own \
                 machine, and pass what it prints to: kubus up --backup-bucket URL --backup-credentials FILE \
                 --backup-recipient KEY"
            }
            Self::Objects => "To back them up: kubus up --backup-volumes=true",
            Self::Volumes => "To back them up now: kubus backup upload",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_client::stored;
    use kubus_proto::storage::LOCAL_FINALIZER;
    use serde_json::json;

    fn bound(name: &str, is_local: bool, is_wanted: bool) -> (PersistentVolumeClaim, PersistentVolume) {
        let claim = json!({"metadata": {"namespace": "shop", "name": name, "uid": name,
            "annotations": {"kubus.io/backup": is_wanted.to_string()}}, "spec": {"volumeName": name}});
        let finalizers = if is_local { vec![LOCAL_FINALIZER] } else { Vec::new() };
        let volume = json!({"metadata": {"name": name, "finalizers": finalizers},
            "spec": {"claimRef": {"uid": name}, "local": {"path": "/v"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"values": ["a"]}]}]}}}});
        (stored::from_value(&claim).expect("a claim"), stored::from_value(&volume).expect("a volume"))
    }

    #[test]
    fn claims_without_an_offsite_copy_are_named_unless_they_are_excluded() {
        let mut unused = bound("unused", true, true);
        unused.1.metadata.annotations = Some([(CREATE_DIRECTORY.to_owned(), "empty".to_owned())].into());
        let mut device = bound("device", false, true);
        device.1.spec.get_or_insert_default().volume_mode = Some("Block".to_owned());
        let all = [
            unused,
            device,
            bound("saved", true, true),
            bound("new", true, true),
            bound("cache", true, false),
            bound("manual", false, true),
            bound("other-tool", false, false),
        ];
        let (claims, volumes): (Vec<_>, Vec<_>) = all.into_iter().unzip();
        let saved = VolumeEntry { newest_backup: Some("b1".to_owned()), ..VolumeEntry::default() };
        let entries = Entries::from([("saved".to_owned(), saved)]);
        for (coverage, named, advice) in [
            (Coverage::Nothing, ": shop/saved; shop/new; shop/manual", "--backup-bucket"),
            (Coverage::Objects, ": shop/saved; shop/new; shop/manual", "--backup-volumes=true"),
            (Coverage::Volumes, ": shop/new; shop/manual", "backup upload"),
        ] {
            let lines = coverage.notices(&claims, &volumes, &entries);
            assert!(lines[0].ends_with(named) && lines[1].contains(advice), "{lines:?}");
            assert!(lines[2].ends_with(": shop/device"), "{lines:?}");
        }
        assert!(Coverage::Nothing.notices(&[], &volumes, &entries).is_empty());
    }
}
