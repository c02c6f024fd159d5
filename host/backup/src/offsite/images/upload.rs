//! Uploads the images that the bucket lacks, and deletes those that no backup names.

use super::nodes::{ChunkReader, image_nodes, loaded_images};
use super::plan;
use crate::offsite::catalog::Backup;
use crate::offsite::manifest::{StoredImage, fingerprint};
use crate::offsite::restore::{own_manifest, signed_manifest};
use crate::offsite::upload::Uploader;
use anyhow::{Context, ensure};
use kubus_api::image::Platform;
use kubus_host::Step;
use ring::signature::Ed25519KeyPair;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

/// The images of one backup. The maps' keys are from [`plan::id`].
pub struct ImageUpload<'a> {
    uploader: &'a Uploader<'a>,
    key: &'a Ed25519KeyPair,
    /// The bucket's backups whose manifests have not been read, oldest first.
    unread: &'a [Backup],
    /// The archives that the others name, and that this backup can name too.
    reusable: BTreeMap<String, StoredImage>,
    pub stored: BTreeMap<String, StoredImage>,
    /// What the backup lacks.
    pub gaps: BTreeMap<String, String>,
    /// Whether it has an image that no earlier backup has.
    pub has_new: bool,
}

impl<'a> ImageUpload<'a> {
    pub fn new(uploader: &'a Uploader<'a>, key: &'a Ed25519KeyPair, earlier: &'a [Backup]) -> Self {
        Self {
            uploader,
            key,
            unread: earlier,
            reusable: BTreeMap::new(),
            stored: BTreeMap::new(),
            gaps: BTreeMap::new(),
            has_new: false,
        }
    }

    /// Adds the images that are loaded now, unless an earlier call has met them.
    pub fn add_loaded(&mut self, backup: &Backup) -> anyhow::Result<()> {
        let uploader = self.uploader;
        let images = loaded_images(uploader.admin)?;
        if images.is_empty() {
            return Ok(());
        }
        let nodes = image_nodes(uploader.admin)?;
        let recipient = fingerprint(uploader.offsite.recipient()?.to_string());
        let listed = uploader.bucket.list_below(&plan::directory(&backup.cluster))?;
        let listed: BTreeSet<String> = listed.into_iter().map(|(name, _)| name).collect();
        for image in &images {
            for (architecture, platform) in &image.platforms {
                let id = plan::id(platform);
                if self.stored.contains_key(&id) || self.gaps.contains_key(&id) {
                    continue;
                }
                let label = format!("the image {} for {architecture}", image.image);
                let sources = plan::sources(&nodes, image, architecture);
                let result = match self.find(&id, &recipient, &listed) {
                    Ok(Some(stored)) => Ok(stored),
                    _ if sources.is_empty() => continue,
                    Ok(None) => {
                        let progress = uploader.attempt.begin(&format!("Uploading {label}"))?;
                        let object = plan::object(backup, &id);
                        let reader = ChunkReader { admin: uploader.admin, nodes: sources };
                        let result = put(uploader, &object, reader, platform, &progress);
                        if result.is_ok() {
                            uploader.attempt.done(progress, format!("Uploaded {label}"));
                            self.has_new = true;
                        }
                        result.map(|sha256| StoredImage { object, sha256, recipient: recipient.clone() })
                    }
                    Err(error) => Err(error),
                };
                match result {
                    Ok(stored) => _ = self.stored.insert(id, stored),
                    Err(error) => _ = self.gaps.insert(id, format!("{label}: {error:#}")),
                }
            }
        }
        Ok(())
    }

    /// An earlier backup's archive of an image. Mostly the newest manifest has it, and no other is read.
    fn find(&mut self, id: &str, recipient: &str, listed: &BTreeSet<String>) -> anyhow::Result<Option<StoredImage>> {
        while !self.reusable.contains_key(id) && !listed.is_empty() {
            let Some((backup, older)) = self.unread.split_last() else { break };
            if backup.cluster == self.uploader.spec.id {
                let manifest = own_manifest(&self.uploader.bucket, backup, self.key);
                let manifest = manifest.context("cannot read the earlier backups")?.unwrap_or_default();
                let images = manifest.images.into_iter();
                self.reusable.extend(images.filter(|(_, stored)| plan::is_reusable(stored, recipient, listed)));
            }
            self.unread = older;
        }
        Ok(self.reusable.get(id).cloned())
    }
}

/// Uploads an image's chunks as nodes store them, and returns the archive's SHA-256.
fn put(
    uploader: &Uploader<'_>,
    object: &str,
    mut reader: ChunkReader<'_>,
    platform: &Platform,
    progress: &Step,
) -> anyhow::Result<String> {
    let digests = reader.digests(platform)?;
    let write = |output: &mut dyn Write| -> anyhow::Result<()> {
        let mut archive = tar::Builder::new(output);
        for (index, digest) in digests.iter().enumerate() {
            let packed = reader.read(digest)?.packed;
            let mut header = tar::Header::new_gnu();
            header.set_mode(0o600);
            header.set_size(packed.len() as u64);
            archive.append_data(&mut header, digest, packed.as_slice())?;
            progress.update(&format!("{}%", 100 * index / digests.len()));
        }
        Ok(archive.finish()?)
    };
    uploader.put_archive(object, write, |_| Ok(()))
}

/// Deletes the archives among the bucket's `objects` that none of the `retained` backups names.
pub fn delete_unneeded(uploader: &Uploader<'_>, objects: &[(String, u64)], retained: &[&Backup]) -> anyhow::Result<()> {
    let Uploader { attempt, spec, bucket, .. } = uploader;
    let mut unneeded = plan::deletable(objects, retained, &spec.id, spec.epoch);
    for backup in retained.iter().rev() {
        if unneeded.is_empty() {
            break;
        }
        if backup.cluster == spec.id && backup.is_finished() && backup.epoch.is_some() {
            // A damaged backup may be mended, and may need any of them.
            let Some(manifest) = signed_manifest(bucket, backup)? else { return Ok(()) };
            for stored in manifest.images.values() {
                unneeded.remove(&stored.object);
            }
        }
    }
    for object in unneeded {
        ensure!(attempt.job.has_lease(), "this control plane has lost the Lease");
        bucket.delete(&object)?;
    }
    Ok(())
}
