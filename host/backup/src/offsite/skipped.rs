//! Reports the claims with data that a backup leaves out.

use super::hand_made;
use super::local_volume::{annotate, are_bound, location, path_of, warn_claim};
use super::restic::{ENABLED, Policy};
use super::survey::Survey;
use super::upload::Uploader;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_client::HasMetadata;

const FOREIGN: &str = "Kubus backs up no NFS or CSI volume, and no hand-made block volume; back it up with another tool, and \
    annotate the claim with kubus.io/backup=false";
const UNPINNED: &str = "its PersistentVolume does not name one node; give that a nodeAffinity, or annotate the claim with \
    kubus.io/backup=false";

#[derive(Debug, Default)]
pub struct Skipped {
    /// As `NAMESPACE/NAME`.
    pub claims: Vec<String>,
    /// Those that ask for a backup or are on a node's disk, and so make it partial.
    pub gaps: Vec<String>,
}

impl Skipped {
    pub fn report(uploader: &Uploader<'_>, survey: &Survey) -> anyhow::Result<Self> {
        let claims = uploader.admin.all::<PersistentVolumeClaim>().list()?;
        let volumes = uploader.admin.all::<PersistentVolume>().list()?;
        let mut skipped = Self::default();
        for claim in claims.iter().filter(|claim| claim.metadata.deletion_timestamp.is_none()) {
            let Some(volume) = volumes.iter().find(|volume| are_bound(volume, claim)) else { continue };
            let name = format!("{}/{}", claim.namespace(), claim.name());
            let is_local = location(volume).is_some();
            let is_excluded = Policy::from_metadata(&claim.metadata).is_excluded;
            // A retained volume outlives its claim, and so must the owner's choice.
            if is_local && Policy::from_metadata(&volume.metadata).is_excluded != is_excluded {
                annotate(uploader.controller, volume, ENABLED, is_excluded.then_some("false"))?;
            }
            if is_excluded {
                uploader.attempt.note(format!("Skipped {name}: its annotation kubus.io/backup is false"));
            } else if is_local || survey.volumes.iter().any(|included| included.name() == volume.name()) {
                continue;
            } else {
                let is_deleted = volume.metadata.deletion_timestamp.is_some();
                let cause = match hand_made::path(volume) {
                    _ if is_deleted => "its PersistentVolume is being deleted; clone the claim",
                    Some(_) => UNPINNED,
                    None => FOREIGN,
                };
                uploader.attempt.note(format!("Warning: skipped {name}: {cause}"));
                warn_claim(uploader.controller, volume, "BackupSkipped", cause);
                if Policy::is_requested(&claim.metadata) || (path_of(volume).is_some() && !is_deleted) {
                    skipped.gaps.push(format!("the claim {name}: {cause}"));
                }
            }
            skipped.claims.push(name);
        }
        Ok(skipped)
    }
}
