//! Uploads one backup, and deletes old ones.

use super::application::changed_while_read;
use super::attempt::Attempt;
use super::catalog::{self, Backup, Retention, State};
use super::images::{self, ImageUpload};
use super::manifest::{self, Hashed, Manifest, fingerprint};
use super::restic::{Contents, Incremental, Saved};
use super::restore::signed_manifest;
use super::skipped::Skipped;
use super::survey::{LocalVolume, Survey};
use super::{run_file, signing, volume_ledger};
use jiff::Timestamp;
use kubus_api::settings::{self, ClusterSettings};
use kubus_host::bucket::{Bucket, Upload};
use kubus_host::{Admin, ClusterSpec, OBJECTS_FILE, Offsite, Record, effective, home, local, summary};
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::net::IpAddr;
use std::time::Duration;

pub const CONFIG_FILE: &str = "config.yaml";
/// The first line of that file. Up to release 0.5.0 it had none.
pub const CONFIG_HEADER: &str = "# format 2\n";
pub const HOSTS_FILE: &str = "hosts.json";
const ZSTD_LEVEL: i32 = 3;
/// An upload holds one part in memory.
const PART_BYTES: usize = 8 << 20;

/// The addresses of the cluster's hosts. Release 0.3.0 did not save them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Hosts {
    pub control_planes: Vec<IpAddr>,
    pub nodes: BTreeMap<String, IpAddr>,
}

pub struct Uploader<'a> {
    pub attempt: &'a Attempt<'a>,
    pub admin: &'a Admin,
    /// For the uploader's own objects, which are no user's changes.
    pub controller: &'a Admin,
    pub spec: &'a ClusterSpec,
    pub offsite: &'a Offsite,
    pub bucket: Bucket,
}

impl<'a> Uploader<'a> {
    pub fn new(attempt: &'a Attempt<'a>, spec: &'a ClusterSpec, offsite: &'a Offsite) -> anyhow::Result<Self> {
        let job = attempt.job;
        Ok(Self { attempt, admin: &job.admin, controller: &job.controller, spec, offsite, bucket: offsite.bucket()? })
    }

    /// Uploads a backup, records what it lacks, and returns its name. `earlier` is what the bucket has.
    ///
    /// The retry of a `partial` backup returns `None` if it would be no better, since it would displace an older one.
    pub fn upload(&self, earlier: &[Backup], partial: Option<&Backup>) -> anyhow::Result<Option<String>> {
        let key = signing::key_for_upload(self.controller, &self.bucket, earlier)?;
        let mut backup = self.new_backup(earlier);
        // First, so that a long upload does not separate the objects from the volumes.
        let mut loaded = ImageUpload::new(self, &key, earlier);
        loaded.add_loaded(&backup)?;
        let progress = self.attempt.begin("Reading the cluster's objects")?;
        let directory = self.admin.home.root().join(kubus_host::OFFSITE_DIRECTORY);
        std::fs::create_dir_all(&directory)?;
        self.admin.wait(local::download(&self.admin.bus, &directory.join(OBJECTS_FILE), &progress))?;
        drop(progress);
        // The objects may name an image that was loaded meanwhile.
        loaded.add_loaded(&backup)?;
        // With a new image it is better than the partial backup, whatever else it lacks.
        let partial = if loaded.has_new { None } else { partial };
        // After the objects, so that it has every volume that they have.
        let survey = if self.offsite.has_volumes() {
            Survey::when_responding(
                self.admin,
                |admin| Survey::take(admin)?.with_hand_made(admin),
                Survey::required_nodes,
            )?
        } else {
            Survey::of_objects(self.admin)?.with_hand_made(self.admin)?
        };
        let mut manifest = Manifest {
            format: manifest::FORMAT,
            backup: backup.name(),
            epoch: self.spec.epoch,
            revision: survey.revision,
            images: loaded.stored,
            ..Manifest::default()
        };
        let skipped = if self.offsite.has_volumes() { Skipped::report(self, &survey)? } else { Skipped::default() };
        let incremental = self.offsite.has_volumes().then(|| Incremental::new(self, &key, earlier));
        let is_lacking =
            |volume: &LocalVolume| matches!(&incremental, Some(Ok(incremental)) if incremental.is_lacking(volume));
        let can_gain = survey.volumes.iter().any(|volume| is_lacking(volume) && survey.is_readable(volume));
        let was_inconsistent = matches!(&incremental, Some(Ok(incremental)) if incremental.was_inconsistent());
        let has_gaps = !loaded.gaps.is_empty() || !skipped.gaps.is_empty() || !survey.gaps().is_empty();
        if partial.is_some() && !can_gain && (was_inconsistent || has_gaps) {
            return Ok(None);
        }
        let mut gaps = match &incremental {
            Some(Ok(incremental)) => {
                let Some(results) = incremental.back_up_all(&survey, partial.is_some())? else { return Ok(None) };
                self.upload_contents(results, &backup, &survey, &mut manifest)
            }
            // The objects are still worth their backup.
            Some(Err(error)) => Vec::from_iter(self.unreadable_bucket_gap(&survey, error)),
            None => Vec::new(),
        };
        gaps.extend(skipped.gaps);
        gaps.extend(loaded.gaps.into_values());
        let is_gained = |volume: &LocalVolume| {
            is_lacking(volume) && manifest.volumes.contains_key(&fingerprint(volume.directory()))
        };
        if partial.is_some() && !gaps.is_empty() && !survey.volumes.iter().any(is_gained) {
            // What stays counts as unfinished, and is deleted after a day.
            _ = manifest.archives.keys().try_for_each(|name| self.bucket.delete(name));
            return Ok(None);
        }
        backup.state = if gaps.is_empty() { State::Complete } else { State::Partial };
        let progress = self.attempt.begin("Uploading the objects and keys")?;
        self.upload_cluster(&backup, &survey, &mut manifest, &key)?;
        let signer = fingerprint(key.public_key());
        let recipient = self.offsite.recipient()?.to_string();
        super::known_signers::remember(&self.offsite.url, &recipient, &self.spec.id, &signer);
        self.attempt.done(progress, format!("Uploaded {} to {}, signed by {signer}", backup.name(), self.offsite.url));

        // A volume whose earlier snapshot is used again keeps the name of the backup that shows its data's age.
        let is_included = |volume: &&LocalVolume| {
            let id = fingerprint(volume.directory());
            manifest.volumes.contains_key(&id)
                && manifest.snapshots.get(&id).is_none_or(|snapshot| snapshot.time >= backup.time)
        };
        let (included, others): (Vec<_>, Vec<_>) = survey.volumes.iter().partition(is_included);
        let included: Vec<_> = included.iter().map(|volume| volume.name()).collect();
        volume_ledger::change(self.controller, &included, |entry| entry.newest_backup = Some(backup.name()))?;
        let needed = others.iter().filter_map(|volume| volume.last_backup().map(str::to_owned));
        let warning = match catalog::rival(earlier, &self.spec.id, self.spec.epoch) {
            Some(rival) => Some(format!(
                "another copy of this cluster uploaded the backup {}, so no old backups are deleted; stop one of the two",
                rival.name()
            )),
            None => self
                .delete_expired(&survey, &needed.chain([backup.name()]).collect())
                .err()
                .map(|error| format!("old backups cannot be deleted: {error:#}")),
        };
        Record::update(self.controller, |record| {
            record.last_backup = Some(backup.name());
            record.with_volumes = Some(self.offsite.has_volumes());
            record.lacks = (!gaps.is_empty()).then(|| summary(&gaps));
            record.skipped = (!skipped.claims.is_empty()).then(|| summary(&skipped.claims));
            record.error = None;
            record.warning.clone_from(&warning);
            record.signer = Some(signer.clone());
            if gaps.is_empty() {
                record.last_complete = Some(backup.time);
                if record.check_found_damage == Some(true) {
                    record.check_problems =
                        Some("the last check found damage, and the backup since then is unchecked".to_owned());
                }
            }
            // A busy claim must not keep the restore open, since each outage of a node would then stop the uploads.
            if gaps.is_empty() || survey.gaps().is_empty() {
                record.restored_from = None;
            }
        })?;
        Ok(Some(backup.name()))
    }

    /// Warns both the command and the claim's users.
    pub fn warn(&self, volume: &LocalVolume, reason: &str, message: &str) {
        self.attempt.note(format!("Warning: {}: {message}", volume.claim()));
        volume.warn(self.controller, reason, message);
    }

    pub fn report_omissions(&self, volume: &LocalVolume, omissions: &[String]) {
        if !omissions.is_empty() {
            self.warn(volume, "BackupOmission", &omissions.join("; ").replace(char::is_control, " "));
        }
    }

    /// Returns `lack` if a backup without these volumes is partial, and otherwise only warns of it.
    fn gap(&self, volumes: &[&LocalVolume], lack: String) -> Option<String> {
        if volumes.is_empty() || volumes.iter().any(|volume| volume.is_required()) {
            return Some(lack);
        }
        self.attempt.note(format!("Warning: skipped {lack}"));
        None
    }

    fn unreadable_bucket_gap(&self, survey: &Survey, error: &anyhow::Error) -> Option<String> {
        let volumes = Vec::from_iter(survey.volumes.iter().filter(|volume| !volume.policy.is_excluded));
        if volumes.is_empty() {
            return None;
        }
        self.gap(&volumes, format!("all volumes, whose backups need the permission to get objects: {error:#}"))
    }

    /// A backup whose name, which has whole seconds, is not taken.
    fn new_backup(&self, earlier: &[Backup]) -> Backup {
        loop {
            let backup = Backup { epoch: Some(self.spec.epoch), ..Backup::new(Timestamp::now(), &self.spec.id) };
            if earlier.iter().all(|other| other.name() != backup.name()) {
                return backup;
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Uploads each node's list of snapshots, adds them to `manifest`, and returns what is missing.
    fn upload_contents(
        &self,
        mut results: BTreeMap<String, Result<Saved, String>>,
        backup: &Backup,
        survey: &Survey,
        manifest: &mut Manifest,
    ) -> Vec<String> {
        let mut failures = Vec::new();
        for node in survey.listings.keys() {
            let mut contents = Contents::new();
            for volume in survey.volumes_of(node) {
                match results.remove(volume.name()) {
                    Some(Ok(Saved { stored, is_point_in_time, is_consistent })) => {
                        if !is_consistent {
                            manifest.inconsistent.insert(fingerprint(volume.directory()));
                            let lack =
                                format!("a consistent copy of {}: {}", volume.label(), changed_while_read(volume));
                            failures.extend(self.gap(&[volume], lack));
                        }
                        contents.insert(volume.directory().to_owned(), stored);
                        manifest
                            .point_in_time
                            .extend(is_point_in_time.map(|value| (fingerprint(volume.directory()), value)));
                    }
                    Some(Err(cause)) => {
                        failures.extend(self.gap(&[volume], format!("{} on {node}: {cause}", volume.label())))
                    }
                    None => {}
                }
            }
            if contents.is_empty() {
                continue;
            }
            let name = backup.volumes_object(node);
            let write = |output: &mut dyn Write| Ok(serde_json::to_writer_pretty(output, &contents)?);
            match self.put_archive(&name, write, |_| Ok(())) {
                Ok(sha256) => _ = manifest.archives.insert(name, sha256),
                Err(error) => {
                    let volumes = Vec::from_iter(survey.volumes_of(node));
                    failures.extend(self.gap(&volumes, format!("the volumes of {node}: {error:#}")));
                    continue;
                }
            }
            for (directory, stored) in contents {
                manifest.volumes.insert(fingerprint(&directory), node.clone());
                manifest.snapshots.insert(fingerprint(&directory), stored.snapshot);
            }
        }
        [survey.gaps(), failures].concat()
    }

    /// The manifest is uploaded before the archive appears, so no finished backup lacks one.
    fn upload_cluster(
        &self,
        backup: &Backup,
        survey: &Survey,
        manifest: &mut Manifest,
        key: &Ed25519KeyPair,
    ) -> anyhow::Result<()> {
        let home = &self.admin.home;
        let directory = home.root().join(kubus_host::OFFSITE_DIRECTORY);
        let hosts = Hosts {
            control_planes: self.spec.control_planes.iter().map(|member| member.address).collect(),
            nodes: survey.nodes.iter().filter_map(|(name, node)| Some((name.clone(), node.address?))).collect(),
        };
        home::write_private(&directory.join(HOSTS_FILE), &serde_json::to_vec(&hosts)?)?;
        let config = format!("{CONFIG_HEADER}{}", effective::file(self.spec, home));
        home::write_private(&directory.join(CONFIG_FILE), config.as_bytes())?;
        let write = |output: &mut dyn Write| {
            let mut archive = tar::Builder::new(output);
            for name in [CONFIG_FILE, HOSTS_FILE, OBJECTS_FILE] {
                archive.append_path_with_name(directory.join(name), name)?;
            }
            archive.append_dir_all("pki", home.pki(""))?;
            Ok(archive.finish()?)
        };
        let sign = |sha256: &str| {
            self.attempt.job.check()?;
            manifest.archives.insert(backup.cluster_object(), sha256.to_owned());
            let mut upload = self.start(&backup.manifest_object().unwrap_or_default())?;
            upload.write_all(&manifest.sign(key)?)?;
            upload.complete()
        };
        self.put_archive(&backup.cluster_object(), write, sign)?;
        home::remove(&directory.join(OBJECTS_FILE))
    }

    /// Compresses, encrypts and uploads what `write` writes. Passes its SHA-256 to `before_completion`, and returns it.
    pub(super) fn put_archive(
        &self,
        name: &str,
        write: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>,
        before_completion: impl FnOnce(&str) -> anyhow::Result<()>,
    ) -> anyhow::Result<String> {
        self.abort_unfinished();
        let recipient = self.offsite.recipient()?;
        let result = self.start(name).and_then(|upload| {
            let encryptor = age::Encryptor::with_recipients([&recipient as &dyn age::Recipient].into_iter())?;
            let mut output = zstd::Encoder::new(encryptor.wrap_output(Hashed::new(upload, None))?, ZSTD_LEVEL)?;
            write(&mut output)?;
            let upload = output.finish()?.finish()?;
            let sha256 = upload.sha256();
            before_completion(&sha256)?;
            upload.inner.complete().map(|()| sha256)
        });
        let sha256 = result.inspect_err(|_| self.abort_unfinished())?;
        home::remove(&run_file(&self.admin.home, "upload"))?;
        Ok(sha256)
    }

    /// Starts an upload, and notes its key and ID for [`Self::abort_unfinished`].
    fn start(&self, name: &str) -> anyhow::Result<Upload<'_>> {
        let upload = self.bucket.upload(name, PART_BYTES)?;
        let file = run_file(&self.admin.home, "upload");
        let earlier = std::fs::read_to_string(&file).unwrap_or_default();
        home::write_private(&file, format!("{}\n{}\n{earlier}", upload.key, upload.id).as_bytes())?;
        Ok(upload)
    }

    /// Deletes the parts of the uploads that failed or were killed, for which the bucket's owner would keep paying.
    fn abort_unfinished(&self) {
        let file = run_file(&self.admin.home, "upload");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        if lines.as_chunks::<2>().0.iter().all(|upload| self.bucket.abort(upload[0], upload[1]).is_ok()) {
            _ = std::fs::remove_file(file);
        }
    }

    /// The value of [`Retention::claims`].
    fn partial_backups_by_claim(&self, all: &[Backup], survey: &Survey) -> anyhow::Result<Vec<BTreeSet<String>>> {
        let mut partial = Vec::new();
        let mut can_read = true;
        for backup in all.iter().filter(|backup| backup.state == State::Partial && backup.cluster == self.spec.id) {
            let manifest = match can_read.then(|| signed_manifest(&self.bucket, backup)) {
                Some(Ok(manifest)) => manifest,
                Some(Err(error)) if self.offsite.has_volumes() => return Err(error),
                // Credentials for backups without volumes need no right to get objects.
                Some(Err(_)) | None => {
                    can_read = false;
                    None
                }
            };
            partial.push((backup, manifest));
        }
        Ok(super::retained::by_claim(&partial, &survey.volumes))
    }

    fn delete_expired(&self, survey: &Survey, needed: &BTreeSet<String>) -> anyhow::Result<()> {
        let objects = self.bucket.list()?;
        let all = catalog::backups(&objects);
        // This host may not have applied a higher retention yet.
        let shared = self.admin.all::<ClusterSettings>().get_opt(settings::NAME)?.unwrap_or_default().spec.values;
        let count = catalog::higher_count(self.spec.settings.backup_retention, shared.get("backup-retention")).into();
        let daily = catalog::higher_count(self.offsite.days_kept(), shared.get("backup-keep-daily")).into();
        let weekly = catalog::higher_count(self.offsite.weeks_kept(), shared.get("backup-keep-weekly")).into();
        let mut entries = volume_ledger::read(self.admin)?;
        entries.retain(|name, _| survey.volumes.iter().all(|volume| volume.name() != name));
        let of_deleted = &entries.into_values().filter_map(|entry| entry.newest_backup).collect();
        let record = self.admin.wait(Record::read(&self.admin.bus))?;
        let holds = &record.share_holds(self.controller, &self.spec.settings)?;
        let claims = &self.partial_backups_by_claim(&all, survey)?;
        let cluster = &self.spec.id;
        let epoch = self.spec.epoch;
        let retention = Retention { cluster, epoch, count, daily, weekly, holds, needed, of_deleted, claims };
        let expired = catalog::expired(&all, &retention, Timestamp::now());
        for backup in &expired {
            anyhow::ensure!(self.attempt.job.has_lease(), "this control plane has lost the Lease");
            // First, so that what an interruption leaves counts as unfinished.
            self.bucket.delete(&backup.cluster_object())?;
            let volumes = backup.nodes.iter().map(|node| backup.volumes_object(node));
            volumes.chain(backup.manifest_object()).try_for_each(|name| self.bucket.delete(&name))?;
        }
        let is_retained = |backup: &&Backup| expired.iter().all(|other| other.name() != backup.name());
        images::delete_unneeded(self, &objects, &Vec::from_iter(all.iter().filter(is_retained)))
    }
}
