//! Reports the claims with data that a backup leaves out.

use super::restic::{ENABLED, Policy};
use super::survey::{LocalVolume, VOLUMES_PATH, warn_claim};
use super::upload::Uploader;
use kubus_proto::json::{items, text};
use kubus_proto::request::Method;
use serde_json::Value;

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
        let claims = uploader.admin.api(Method::Get, "/api/v1/persistentvolumeclaims", &Value::Null)?;
        let volumes = uploader.admin.api(Method::Get, VOLUMES_PATH, &Value::Null)?;
        let mut skipped = Self::default();
        for claim in items(&claims["items"]).filter(|claim| claim["metadata"]["deletionTimestamp"].is_null()) {
            let metadata = &claim["metadata"];
            let is_its_volume = |volume: &&Value| {
                volume["metadata"]["name"] == claim["spec"]["volumeName"]
                    && volume["spec"]["claimRef"]["uid"] == metadata["uid"]
            };
            let Some(volume) = items(&volumes["items"]).find(is_its_volume) else { continue };
            let name = format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"]));
            let local = LocalVolume::from_object(volume, &Default::default());
            let is_local = local.is_some();
            let is_excluded = Policy::from_claim(claim).is_excluded;
            // A retained volume outlives its claim, and so must the owner's choice.
            if let Some(local) = local
                && Policy::from_claim(volume).is_excluded != is_excluded
            {
                local.annotate(uploader.controller, ENABLED, is_excluded.then_some("false"))?;
            }
            if is_excluded {
                uploader.attempt.note(format!("Skipped {name}: its annotation kubus.io/backup is false"));
            } else if is_local {
                continue;
            } else {
                let is_deleted = !volume["metadata"]["deletionTimestamp"].is_null();
                let cause = if is_deleted { "its PersistentVolume is being deleted; clone the claim" } else { FOREIGN };
                uploader.attempt.note(format!("Warning: skipped {name}: {cause}"));
                warn_claim(uploader.controller, volume, "BackupSkipped", cause);
                skipped.gaps.extend(Policy::is_requested(claim).then(|| format!("the claim {name}: {cause}")));
            }
            skipped.claims.push(name);
        }
        Ok(skipped)
    }
}
