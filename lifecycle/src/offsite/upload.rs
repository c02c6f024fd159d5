//! Uploads a backup, on request and on a schedule, and deletes old ones.

use super::Offsite;
use super::bucket::Bucket;
use super::catalog::{self, Backup, State};
use crate::progress::step;
use crate::remote::{Admin, Request};
use crate::spec::ClusterSpec;
use crate::{Home, backup, config_file, home, process};
use anyhow::{Context, ensure};
use jiff::Timestamp;
use std::io::Write;
use std::path::PathBuf;
use std::time::Duration;

/// The files in a cluster's archive, beside `pki/`.
pub const OBJECTS_FILE: &str = "objects.backup";
pub const CONFIG_FILE: &str = "config.yaml";
const ZSTD_LEVEL: i32 = 3;
const PART_BYTES: usize = 42 << 20;
/// How often the schedule looks at the settings.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const RETRY: Duration = Duration::from_secs(60);

fn run_file(home: &Home, extension: &str) -> PathBuf {
    home.run_directory().join(format!("offsite.{extension}"))
}

/// Why the last upload failed, if it did.
pub fn problem(spec: &ClusterSpec, home: &Home) -> Option<String> {
    let (offsite, error) = (spec.offsite.as_ref()?, std::fs::read_to_string(run_file(home, "error")).ok()?);
    Some(format!("the last backup to {} failed: {error}; to try again: kubus backup upload", offsite.url))
}

/// Uploads a backup unless the bucket has one that is younger than `max_age`, and returns the time of the newest.
pub async fn upload(home: &Home, max_age: Duration) -> anyhow::Result<Timestamp> {
    let spec = ClusterSpec::existing(home)?;
    let offsite = super::configured(&spec)?.clone();
    let result = Admin::run(home, move |admin| {
        let _lock = process::lock(&run_file(&admin.home, "lock"))?;
        let uploader = Uploader { bucket: offsite.bucket()?, admin, spec, offsite };
        let all = catalog::backups(&uploader.bucket.list()?);
        let own = all.iter().rfind(|backup| backup.cluster == uploader.spec.id && backup.state != State::Unfinished);
        let now = Timestamp::now();
        match own.map(|backup| backup.time).filter(|time| (now - max_age..now).contains(time)) {
            Some(time) => Ok(time),
            None => uploader.upload(),
        }
    });
    let result = result.await;
    _ = match &result {
        Ok(_) => std::fs::remove_file(run_file(home, "error")),
        Err(error) => home::write_private(&run_file(home, "error"), format!("{error:#}").as_bytes()),
    };
    result
}

/// Uploads at the backup interval, for as long as the host has a bucket. The control planes take turns through the bucket.
pub async fn follow(home: Home) {
    let (mut due, mut seen) = (Timestamp::MIN, None);
    while let Some(spec) = ClusterSpec::existing(&home).ok().filter(|spec| spec.offsite.is_some()) {
        let interval = Duration::from_secs(spec.settings.backup_interval_s);
        // A later control plane waits longer, and then finds the backup of an earlier one.
        let rank = spec.control_planes.iter().take_while(|one| one.address != spec.address).count();
        let delay = interval / 10 * u32::try_from(rank).unwrap_or_default();
        if seen.replace((spec.offsite.clone(), interval)) != Some((spec.offsite.clone(), interval)) {
            due = Timestamp::now().saturating_add(delay + CHECK_INTERVAL).unwrap_or(Timestamp::MAX);
        }
        if !interval.is_zero() && spec.restore.is_none() && due <= Timestamp::now() {
            let (from, pause) = match upload(&home, interval.min(Duration::from_secs(u32::MAX.into()))).await {
                Ok(newest) => (newest, interval + delay),
                Err(error) => {
                    eprintln!("Cannot upload a backup: {error:#}");
                    (Timestamp::now(), RETRY.min(interval))
                }
            };
            due = from.saturating_add(pause).unwrap_or(Timestamp::MAX);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

struct Uploader<'a> {
    admin: &'a Admin,
    spec: ClusterSpec,
    offsite: Offsite,
    bucket: Bucket,
}

impl Uploader<'_> {
    fn upload(&self) -> anyhow::Result<Timestamp> {
        let (home, mut backup) = (&self.admin.home, Backup::new(Timestamp::now(), &self.spec.id));
        let progress = step("Reading the cluster's objects");
        let directory = home.root().join(super::DIRECTORY);
        std::fs::create_dir_all(&directory)?;
        let objects = directory.join(OBJECTS_FILE);
        self.admin.wait(backup::download(&self.admin.bus, &objects, &progress))?;
        drop(progress);
        let missing = if self.offsite.has_volumes { self.upload_volumes(&backup)? } else { Vec::new() };
        backup.state = if missing.is_empty() { State::Complete } else { State::Partial };
        let progress = step("Uploading the objects and keys");
        self.put(&backup.cluster_object(), |output| {
            let (mut archive, config) = (tar::Builder::new(output), directory.join(CONFIG_FILE));
            home::write_private(&config, config_file::effective(&self.spec, home).as_bytes())?;
            archive.append_path_with_name(&config, CONFIG_FILE)?;
            archive.append_path_with_name(&objects, OBJECTS_FILE)?;
            archive.append_dir_all("pki", home.pki(""))?;
            Ok(archive.finish()?)
        })?;
        home::remove(&objects)?;
        progress.done(format!("Uploaded {} to {}", backup.name(), self.offsite.url));
        self.delete_expired().context("the backup was uploaded, but old ones cannot be deleted")?;
        ensure!(missing.is_empty(), "{} lacks the volumes of {}", backup.name(), missing.join("; "));
        Ok(backup.time)
    }

    /// Returns the nodes that failed, with the reasons.
    fn upload_volumes(&self, backup: &Backup) -> anyhow::Result<Vec<String>> {
        let mut missing = Vec::new();
        for host in self.admin.hosts()? {
            missing.extend(host.description.as_ref().err().map(|error| format!("{}: {error}", host.name)));
            for node in host.nodes().iter().filter(|_| host.description.as_ref().is_ok_and(|own| own.runs_containers)) {
                let progress = step(format!("Uploading the volumes of {node}"));
                let request = Request::ReadVolumes { node: node.clone() };
                let read = |output: &mut dyn Write| self.admin.stream(&host, request, &mut std::io::empty(), output);
                match self.put(&backup.volumes_object(node), read) {
                    Ok(()) => progress.done(format!("Uploaded the volumes of {node}")),
                    Err(error) => missing.push(format!("{node}: {error:#}")),
                }
            }
        }
        Ok(missing)
    }

    /// Compresses, encrypts and uploads what `write` writes.
    fn put(&self, name: &str, write: impl FnOnce(&mut dyn Write) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.abort_last();
        let (upload, recipient) = (self.bucket.upload(name, PART_BYTES)?, self.offsite.recipient()?);
        let record = run_file(&self.admin.home, "upload");
        home::write_private(&record, format!("{}\n{}", upload.key, upload.id).as_bytes())?;
        let result = (|| {
            let encryptor = age::Encryptor::with_recipients([&recipient as &dyn age::Recipient].into_iter())?;
            let mut output = zstd::Encoder::new(encryptor.wrap_output(upload)?, ZSTD_LEVEL)?;
            write(&mut output)?;
            output.finish()?.finish()?.complete()
        })();
        result.inspect_err(|_| self.abort_last())?;
        home::remove(&record)
    }

    /// Deletes the parts of an upload that failed or was killed, for which the bucket's owner would keep paying.
    fn abort_last(&self) {
        let record = run_file(&self.admin.home, "upload");
        if let Some((key, id)) = std::fs::read_to_string(&record).unwrap_or_default().split_once('\n')
            && self.bucket.abort(key, id).is_ok()
        {
            _ = std::fs::remove_file(record);
        }
    }

    fn delete_expired(&self) -> anyhow::Result<()> {
        let (all, retention) = (catalog::backups(&self.bucket.list()?), self.spec.settings.backup_retention.into());
        for backup in catalog::expired(&all, &self.spec.id, retention, Timestamp::now()) {
            // First, so that what an interruption leaves counts as unfinished.
            self.bucket.delete(&backup.cluster_object())?;
            backup.nodes.iter().try_for_each(|node| self.bucket.delete(&backup.volumes_object(node)))?;
        }
        Ok(())
    }
}
