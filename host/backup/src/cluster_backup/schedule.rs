//! Compares the bucket with the cluster, and creates the ClusterBackups that are due.

use crate::offsite::catalog::{self, Backup};
use crate::offsite::survey::Survey;
use crate::offsite::{configured, is_same_url};
use crate::runner::Job;
use anyhow::ensure;
use jiff::Timestamp;
use kubus_api::backups::{Action, ClusterBackup};
use kubus_host::{Admin, ClusterSpec, Offsite, Record, summary};
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

pub enum Need {
    /// The newest backup, of this time, is recent and complete.
    Satisfied(Timestamp),
    /// Volumes are still missing, so a new backup would be no better.
    Waiting,
    /// With the backups that the bucket has.
    Upload(Vec<Backup>),
}

/// Returns the time of the newest backup, if that is recent and complete.
pub fn request_upload_if_due(job: &Job, spec: &ClusterSpec) -> anyhow::Result<Option<Timestamp>> {
    let interval = Duration::from_secs(spec.settings.backup_interval_s);
    // The watch may not have shown another control plane's request yet.
    let requests = job.controller.all::<ClusterBackup>().list()?;
    if interval.is_zero() || requests.iter().any(|backup| !backup.status.phase.is_finished()) {
        return Ok(None);
    }
    let offsite = configured(spec)?;
    let was_checked_since = |time| {
        requests.iter().any(|other| other.spec.action == Action::Check && other.status.completion_time > Some(time))
    };
    match need(job, offsite, interval) {
        // A check that failed or was cancelled is repeated after the next backup.
        Ok(Need::Satisfied(time)) if was_checked_since(time) => Ok(Some(time)),
        Ok(Need::Satisfied(time)) => request_check_if_due(&job.controller).map(|()| Some(time)),
        Ok(Need::Waiting) => Ok(None),
        // The upload meets the error again, and reports it.
        Ok(Need::Upload(_)) | Err(_) => request(&job.controller, Action::Upload).map(|()| None),
    }
}

pub fn request_check_if_due(controller: &Admin) -> anyhow::Result<()> {
    let record = controller.wait(Record::read(&controller.bus))?;
    let age = record.last_check.map(|time| Timestamp::now().duration_since(time).unsigned_abs());
    // Only a check of the claim's next backup ends that report.
    let has_damage = record.check_found_damage == Some(true);
    let is_due = has_damage || age.is_none_or(|age| age >= CHECK_INTERVAL);
    if is_due { request(controller, Action::Check) } else { Ok(()) }
}

fn request(controller: &Admin, action: Action) -> anyhow::Result<()> {
    controller.all::<ClusterBackup>().create(&ClusterBackup::request(action, true)).map(drop)
}

pub fn ensure_own_bucket(record: &Record, offsite: &Offsite) -> anyhow::Result<()> {
    let is_originals = record.drill_of.as_ref().is_some_and(|url| is_same_url(url, &offsite.url));
    ensure!(!is_originals, "this cluster is a drill, and that is the original's bucket; choose another prefix");
    Ok(())
}

/// An upload is needed unless a backup that is younger than `max_age` is as good as a new one would be.
pub fn need(job: &Job, offsite: &Offsite, max_age: Duration) -> anyhow::Result<Need> {
    let record = job.admin.wait(Record::read(&job.admin.bus))?;
    ensure_own_bucket(&record, offsite)?;
    let all = catalog::backups(&offsite.bucket()?.list()?);
    let recent = recent(&record, &all, offsite.has_volumes(), max_age, Timestamp::now());
    if let Some(backup) = recent.filter(|_| record.lacks.is_none()) {
        return Ok(Need::Satisfied(backup.time));
    }
    if offsite.has_volumes() && (recent.is_some() || record.restored_from.is_some()) {
        let survey = Survey::take(&job.admin)?.with_hand_made(&job.admin)?;
        let is_in_bucket = |name: &str| all.iter().any(|backup| backup.name() == name);
        // No restore of the cluster brings a hand-made volume back.
        let restorable = survey.missing().filter(|volume| volume.hand_made.is_none());
        let waiting = restorable.filter(|volume| volume.has_claim() && volume.last_backup().is_some_and(is_in_bucket));
        let waiting: Vec<String> = waiting.map(|volume| volume.claim()).collect();
        if record.restored_from.is_some() && !waiting.is_empty() {
            let warning = format!(
                "no backup is uploaded while the data of these claims waits in the bucket: {}; join their nodes and run \
                 `kubus backup restore` again, or delete the claims",
                summary(&waiting)
            );
            Record::update(&job.controller, |record| {
                record.since.get_or_insert_with(Timestamp::now);
                record.warning = Some(warning.clone());
                record.error = None;
            })?;
            return Ok(Need::Waiting);
        }
        if recent.is_some() && record.lacks == Some(summary(&survey.gaps())) {
            return Ok(Need::Waiting);
        }
    }
    Ok(Need::Upload(all))
}

/// The cluster's last backup, if it is in this bucket, is of the wanted kind and age, and no attempt has failed since.
pub fn recent<'a>(
    record: &Record,
    all: &'a [Backup],
    has_volumes: bool,
    max_age: Duration,
    now: Timestamp,
) -> Option<&'a Backup> {
    let last = all.iter().find(|backup| backup.is_finished() && Some(backup.name()) == record.last_backup)?;
    let is_young = last.time <= now && now.duration_since(last.time).unsigned_abs() < max_age;
    (is_young && record.error.is_none() && record.with_volumes == Some(has_volumes)).then_some(last)
}
