//! Compares the newest backup's archives and images with the digests in its manifest.

use super::catalog::Backup;
use super::images::plan;
use super::manifest::Hashed;
use super::restic::Depth;
use super::restore::signed_manifest;
use super::upload::Uploader;
use anyhow::ensure;
use kubus_host::{Record, summary};
use std::io::{self, Read};

/// The daily check reads a larger archive once a week, as it does each image.
const DAILY_LIMIT_BYTES: u64 = 256 << 20;
/// How much is read before a cancellation is noticed.
const STRIDE_BYTES: u64 = 1 << 20;

/// Returns the damage as a problem. `objects` is the bucket's listing, and `backups` are those in it.
pub fn check(
    uploader: &Uploader<'_>,
    objects: &[(String, u64)],
    backups: &[Backup],
    depth: Depth,
) -> anyhow::Result<Option<String>> {
    let Uploader { attempt, controller, spec, offsite, bucket, .. } = uploader;
    let record = controller.wait(Record::read(&controller.bus))?;
    let newest = backups.iter().rfind(|backup| {
        let is_own = backup.cluster == spec.id && backup.epoch.is_some_and(|epoch| epoch <= spec.epoch);
        // One that has lost its cluster archive looks unfinished.
        is_own && (backup.is_finished() || record.last_backup == Some(backup.name()))
    });
    let Some(backup) = newest else { return Ok(None) };
    let name = backup.name();
    let problem = |cause: &str| format!("the backup {name} is damaged ({cause}); run: kubus backup upload");
    let progress = attempt.begin(&format!("Checking the archives of {name}"))?;
    let manifest = match signed_manifest(bucket, backup) {
        Ok(Some(manifest)) => manifest,
        Ok(None) => return Ok(Some(problem("an archive is missing, or its manifest was changed"))),
        // Credentials for backups without volumes need no right to get objects.
        Err(error) if depth == Depth::Daily && !offsite.has_volumes() => {
            attempt.note(format!("Warning: {name} was not checked: {error:#}"));
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    let images = manifest.images.values().map(|image| (&image.object, &image.sha256));
    let mut damage = Vec::new();
    for (object, signed) in manifest.archives.iter().chain(images) {
        let Some((_, bytes)) = objects.iter().find(|(listed, _)| listed == object) else {
            damage.push(format!("{object} is missing"));
            continue;
        };
        let is_image = object.starts_with(&plan::directory(&spec.id));
        let is_due = depth.includes(object) || (!is_image && *bytes <= DAILY_LIMIT_BYTES);
        // The second download rules out a fault of the first.
        if !is_due || sha256(uploader, object)? == *signed || sha256(uploader, object)? == *signed {
            continue;
        }
        damage.push(format!("{object} differs from its signed digest"));
        if is_image {
            // No restore accepts it, and uploads would reuse it for as long as it is there.
            ensure!(attempt.job.has_lease(), "this control plane has lost the Lease");
            if let Err(error) = bucket.delete(object) {
                damage.push(format!("delete it yourself, since this failed: {error:#}"));
            }
        }
    }
    if !damage.is_empty() {
        return Ok(Some(problem(&summary(&damage))));
    }
    attempt.done(progress, format!("Found no damage in the archives and images of {name}"));
    Ok(None)
}

fn sha256(uploader: &Uploader<'_>, object: &str) -> anyhow::Result<String> {
    let mut download = Hashed::new(uploader.bucket.get(object), None);
    while io::copy(&mut download.by_ref().take(STRIDE_BYTES), &mut io::sink())? > 0 {
        uploader.attempt.job.check()?;
    }
    Ok(download.sha256())
}
