//! The control plane's side of the volumes' incremental backups.

use super::capture::{Group, Member};
use super::policy::Hooks;
use super::repository::{Access, Repository};
use super::{Stored, password, repository_of};
use crate::offsite::application::{NOT_ONE_TIME, changed_while_read, group_of};
use crate::offsite::catalog::Backup;
use crate::offsite::manifest::{Manifest, Snapshot, fingerprint};
use crate::offsite::restore::own_manifest;
use crate::offsite::survey::{LocalVolume, Survey};
use crate::offsite::upload::Uploader;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_host::Step;
use kubus_host::restic::group::{Captured, Report};
use kubus_host::restic::host::BackupRequest;
use kubus_host::restic::program;
use ring::signature::Ed25519KeyPair;
use std::collections::BTreeMap;
use std::time::Duration;

/// How many earlier backups are searched for a volume's last snapshot. Without one, all its files are read again.
const EARLIER_LIMIT: usize = 4;

pub struct Saved {
    pub stored: Stored,
    pub is_point_in_time: Option<bool>,
    /// False if it changed while it was read, and no command of its pods had prepared it for that.
    pub is_consistent: bool,
}

/// Each volume's result or the cause of its failure, by the name of its PersistentVolume.
type Results = BTreeMap<String, Result<Saved, String>>;

/// Backs volumes up for one upload.
pub struct Incremental<'a> {
    uploader: &'a Uploader<'a>,
    key: &'a Ed25519KeyPair,
    /// The newest first.
    earlier: Vec<Manifest>,
}

impl<'a> Incremental<'a> {
    pub fn new(uploader: &'a Uploader<'a>, key: &'a Ed25519KeyPair, backups: &[Backup]) -> anyhow::Result<Self> {
        let is_own = |backup: &&Backup| backup.is_finished() && backup.cluster == uploader.spec.id;
        let mut earlier = Vec::new();
        for backup in backups.iter().rev().filter(is_own).take(EARLIER_LIMIT) {
            earlier.extend(own_manifest(&uploader.bucket, backup, key)?);
        }
        Ok(Self { uploader, key, earlier })
    }

    /// Whether the last backup should have the volume, and does not.
    pub fn is_lacking(&self, volume: &LocalVolume) -> bool {
        let id = fingerprint(volume.directory());
        volume.is_required() && self.earlier.first().is_none_or(|last| !last.volumes.contains_key(&id))
    }

    /// Whether a volume changed while the last backup read it. A retry would only pause its pods again.
    pub fn was_inconsistent(&self) -> bool {
        self.earlier.first().is_some_and(|last| !last.inconsistent.is_empty())
    }

    /// Backs up every volume that can be read. A retry begins with those that the last backup lacks, and returns `None`
    /// if they all fail again.
    pub fn back_up_all(&self, survey: &Survey, is_retry: bool) -> anyhow::Result<Option<Results>> {
        let wanted = survey.volumes.iter().filter(|volume| !volume.policy.is_excluded && survey.is_readable(volume));
        let (lacking, others): (Vec<_>, Vec<_>) = wanted.partition(|volume| self.is_lacking(volume));
        let mut results = Results::new();
        lacking.iter().try_for_each(|volume| self.back_up_application(survey, volume, &mut results))?;
        let has_failed = |volume: &&LocalVolume| results.get(volume.name()).is_none_or(Result::is_err);
        if is_retry && !lacking.is_empty() && lacking.iter().all(has_failed) {
            return Ok(None);
        }
        others.iter().try_for_each(|volume| self.back_up_application(survey, volume, &mut results))?;
        Ok(Some(results))
    }

    /// Backs up `first` and the other claims of its pods, unless `results` has it.
    fn back_up_application(&self, survey: &Survey, first: &LocalVolume, results: &mut Results) -> anyhow::Result<()> {
        if results.contains_key(first.name()) {
            return Ok(());
        }
        let pods = first.pods_of_namespace(self.uploader.admin)?;
        let included: Vec<_> = survey.included_on(&first.node).collect();
        let volumes = group_of(first, &included, &pods);
        let mut own = Results::new();
        let failure = self.back_up_group(survey, &volumes, &pods, &mut own).err().map(|error| format!("{error:#}"));
        self.uploader.attempt.job.check()?;
        for volume in volumes.iter().filter(|volume| survey.is_readable(volume)) {
            let result = own.remove(volume.name()).unwrap_or_else(|| Err(failure.clone().unwrap_or_default()));
            if let Err(cause) = &result {
                volume.warn(self.uploader.controller, "BackupFailed", cause);
            }
            results.insert(volume.name().to_owned(), result);
        }
        Ok(())
    }

    /// An error is that of all volumes that `results` then lacks.
    fn back_up_group(
        &self,
        survey: &Survey,
        volumes: &[&LocalVolume],
        pods: &[Pod],
        results: &mut Results,
    ) -> anyhow::Result<()> {
        let uploader = self.uploader;
        let host = survey.host_of(&volumes[0].node).context("its host does not respond")?;
        let claims = Vec::from_iter(volumes.iter().map(|volume| volume.claim())).join(", ");
        let (progress, busy) = uploader.attempt.begin_reading(&format!("Backing up {claims}"), volumes)?;
        let mut members = Vec::new();
        for &volume in volumes.iter().filter(|volume| survey.is_readable(volume)) {
            self.report_policy(volume, volumes);
            match self.member(volume, &progress) {
                Ok(member) => members.push(member),
                Err(error) => _ = results.insert(volume.name().to_owned(), Err(format!("{error:#}"))),
            }
        }
        if let Some(recent) = self.recent(&members) {
            results.extend(recent);
            return Ok(());
        }
        members.retain(|member| {
            let cause = busy.get(member.volume.directory());
            results.extend(cause.map(|cause| (member.volume.name().to_owned(), Err(cause.clone()))));
            cause.is_none()
        });
        if members.is_empty() {
            return Ok(());
        }

        let mut group = Group { uploader, host, members, captured: Captured::default() };
        let time = group.read()?;
        let reports = group.members.iter().flat_map(|member| &member.report);
        let exact = reports.filter(|report| report.is_stable || report.was_idle).count();
        let is_point_in_time = exact == volumes.len() && group.captured.is_simultaneous;
        if !group.captured.is_simultaneous {
            let advice = "upgrade its host, and restart the pod";
            group.warn(
                NOT_ONE_TIME,
                &format!("its pod could not be paused, so its claims are from different moments; {advice}"),
            );
        }
        for Member { volume, request, repository, report } in &group.members {
            let saved = report.as_ref().map_err(String::clone).and_then(|report| {
                let is_consistent = self.report_contents(volume, report, pods);
                let id = repository.new_snapshot.clone().ok_or("its host has written no snapshot")?;
                let snapshot = Snapshot { repository: repository_of(&uploader.spec.id, self.key, volume), id, time };
                let stored = Stored { claim: volume.claim(), snapshot, password: request.password.clone() };
                Ok(Saved { stored, is_point_in_time: Some(is_point_in_time), is_consistent })
            });
            results.insert(volume.name().to_owned(), saved);
        }
        let line = describe(&group, is_point_in_time);
        drop(group);
        if let Some(line) = line {
            uploader.attempt.done(progress, line);
        }
        Ok(())
    }

    fn member<'b>(&'b self, volume: &'b LocalVolume, progress: &'b Step) -> anyhow::Result<Member<'b>> {
        let name = repository_of(&self.uploader.spec.id, self.key, volume);
        let password = password(self.key, &name);
        let snapshots = self.prepare(&name, &password, progress)?;
        let mut earlier =
            self.earlier.iter().filter_map(|manifest| manifest.snapshots.get(&fingerprint(volume.directory())));
        let last = earlier.find(|snapshot| snapshot.repository == name && snapshots.contains(&snapshot.id));
        let request = BackupRequest {
            node: volume.node.clone(),
            directory: volume.directory().to_owned(),
            password,
            parent: last.map(|snapshot| snapshot.id.clone()),
            path: volume.hand_made.clone(),
        };
        let repository = Repository::new(self.uploader.admin, &self.uploader.bucket, &name, Access::Append, progress);
        Ok(Member { volume, request, repository, report: Err("it was not read".to_owned()) })
    }

    /// The last snapshots, if they were taken together and no claim's own interval has passed.
    fn recent(&self, members: &[Member<'_>]) -> Option<Results> {
        let mut results = Results::new();
        let mut common_time = None;
        for Member { volume, request, .. } in members {
            let id = fingerprint(volume.directory());
            let mut earlier = self.earlier.iter().filter_map(|manifest| Some((manifest, manifest.snapshots.get(&id)?)));
            let (manifest, snapshot) = earlier.find(|(_, snapshot)| Some(&snapshot.id) == request.parent.as_ref())?;
            let age = Duration::try_from(Timestamp::now().duration_since(snapshot.time)).ok()?;
            if volume.policy.is_due(age, self.cluster_interval())
                || manifest.inconsistent.contains(&id)
                || *common_time.get_or_insert(snapshot.time) != snapshot.time
            {
                return None;
            }
            let stored =
                Stored { claim: volume.claim(), snapshot: snapshot.clone(), password: request.password.clone() };
            let is_point_in_time = manifest.point_in_time.get(&id).copied();
            results.insert(volume.name().to_owned(), Ok(Saved { stored, is_point_in_time, is_consistent: true }));
        }
        Some(results)
    }

    fn cluster_interval(&self) -> Duration {
        Duration::from_secs(self.uploader.spec.settings.backup_interval_s)
    }

    fn report_policy(&self, volume: &LocalVolume, group: &[&LocalVolume]) {
        let policy = &volume.policy;
        let is_too_short = policy.interval.is_some_and(|interval| interval < self.cluster_interval());
        let too_short = is_too_short.then_some("its backup interval is shorter than the cluster's, which applies");
        let is_too_long = group.iter().any(|other| other.policy.interval < policy.interval);
        let too_long = is_too_long.then_some("another claim of its pod has a shorter backup interval, which applies");
        if let Some(problem) = policy.problem.as_deref().or(too_short).or(too_long) {
            volume.warn(self.uploader.controller, "BackupAnnotationIgnored", problem);
        }
        if let Some(warning) = &policy.unit_warning {
            volume.warn(self.uploader.controller, "BackupIntervalWithoutUnit", warning);
        }
    }

    /// Returns [`Saved::is_consistent`].
    fn report_contents(&self, volume: &LocalVolume, report: &Report, pods: &[Pod]) -> bool {
        self.uploader.report_omissions(volume, &report.omissions);
        let mut hooks = pods.iter().filter(|pod| volume.is_used_by(pod)).filter_map(Hooks::from_pod);
        let is_prepared = hooks.any(|hooks| hooks.is_running && hooks.before.is_some());
        let is_consistent = report.is_stable || report.was_idle || is_prepared;
        if !is_consistent {
            volume.warn(self.uploader.controller, NOT_ONE_TIME, &changed_while_read(volume));
        }
        is_consistent
    }

    /// Creates the repository or removes its stale locks, and returns the IDs of its snapshots.
    fn prepare(&self, name: &str, password: &str, progress: &Step) -> anyhow::Result<Vec<String>> {
        let mut repository = Repository::new(self.uploader.admin, &self.uploader.bucket, name, Access::Full, progress);
        let snapshots: Vec<String> = repository.list("snapshots/")?.into_iter().map(|(id, _)| id).collect();
        let action = if repository.list("config")?.is_empty() {
            ensure!(snapshots.is_empty(), "its repository {name} is damaged; see: kubus backup check");
            // An earlier attempt was interrupted.
            repository.list("keys/")?.iter().try_for_each(|(id, _)| repository.delete(&format!("keys/{id}")))?;
            Some("init")
        } else {
            (!repository.list("locks/")?.is_empty()).then_some("unlock")
        };
        if let Some(action) = action {
            // The message names the volume's node, which may be another host.
            let host = || format!("the control plane {}", self.uploader.spec.host_name());
            let mut restic = program::command(&self.uploader.admin.home, password).with_context(host)?;
            restic.arg(action);
            program::succeeded(program::run(restic, |request| repository.respond(request))?)?;
        }
        Ok(snapshots)
    }
}

/// The line of the log, unless every volume has failed.
fn describe(group: &Group<'_>, is_point_in_time: bool) -> Option<String> {
    let saved = || group.members.iter().filter(|member| member.report.is_ok());
    let claims = Vec::from_iter(saved().map(|member| member.volume.claim())).join(", ");
    let megabytes = saved().map(|member| member.repository.written_bytes).sum::<u64>() as f64 / 1e6;
    let moment = if is_point_in_time { "at one point in time" } else { "not at one point in time" };
    let last_pass = saved().filter_map(|member| member.report.as_ref().ok()?.pause_ms).max();
    let pause =
        group.captured.pause_ms.or(last_pass).map(|pause| format!(", with a pause of {pause} ms")).unwrap_or_default();
    (!claims.is_empty()).then(|| format!("Backed up {claims} ({megabytes:.1} MB new), {moment}{pause}"))
}
