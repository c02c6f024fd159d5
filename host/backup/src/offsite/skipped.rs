//! Reports the claims with data that a backup leaves out.

use super::local_volume::{annotate, are_bound, location, warn_claim};
use super::restic::{ENABLED, Policy};
use super::upload::Uploader;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kubus_client::HasMetadata;

const FOREIGN: &str = "Kubus backs up only the volumes of kubus.io/local-path; back it up with another tool, and annotate \
    the claim with kubus.io/backup=false";

#[derive(Debug, Default)]
pub struct Skipped {
    /// As `NAMESPACE/NAME`.
    pub claims: Vec<String>,
    /// Those that ask for a backup, and so make it partial.
    pub gaps: Vec<String>,
}

impl Skipped {
    pub fn report(uploader: &Uploader<'_>) -> anyhow::Result<Self> {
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
            } else if is_local {
                continue;
            } else {
                let is_deleted = volume.metadata.deletion_timestamp.is_some();
                let cause = if is_deleted { "its PersistentVolume is being deleted; clone the claim" } else { FOREIGN };
                uploader.attempt.note(format!("Warning: skipped {name}: {cause}"));
                warn_claim(uploader.controller, volume, "BackupSkipped", cause);
                if Policy::is_requested(&claim.metadata) {
                    skipped.gaps.push(format!("the claim {name}: {cause}"));
                }
            }
            skipped.claims.push(name);
        }
        Ok(skipped)
    }
}
