//! Has each claim's node restore its newest backup as a test, and records the result in the claim's ClaimBackup.

mod plan;

use super::maintenance::Depth;
use super::relay;
use super::repository::{Access, Repository};
use crate::offsite::manifest::Snapshot;
use crate::offsite::survey::LocalVolume;
use crate::offsite::upload::Uploader;
use anyhow::{Context, ensure};
use jiff::Timestamp;
use kubus_api::backups::{ClaimBackup, ClaimBackupStatus, RestoreTest, RestoreTestResult};
use kubus_host::record::retry_conflicts;
use kubus_host::restic::trial::{TrialRequest, Verdict};
use kubus_host::{Admin, Host, Request, Step};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The next backup waits for the check. So the daily one starts no test after this time, and ends each at its timeout.
const START_LIMIT: Duration = Duration::from_secs(15 * 60);
const TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// A volume's newest backup.
pub struct Newest {
    pub backup: String,
    pub snapshot: Snapshot,
    pub is_point_in_time: bool,
}

pub struct Subject<'a> {
    pub volume: &'a LocalVolume,
    pub newest: &'a Newest,
    pub password: String,
}

/// Tests the claims that are due, one at a time. Returns the problem of each whose test has failed, by its repository.
pub fn run(
    uploader: &Uploader<'_>,
    subjects: &[Subject<'_>],
    depth: Depth,
) -> anyhow::Result<BTreeMap<String, String>> {
    let mut queue = Vec::new();
    for subject in subjects.iter().filter(|subject| subject.volume.is_bound()) {
        if let Some(object) = claim_backup(uploader.controller, subject.volume)? {
            queue.push((subject, object.status));
        }
    }
    queue.sort_by_key(|(_, status)| plan::rank(status));
    let hosts = if queue.is_empty() { Vec::new() } else { uploader.admin.hosts()? };
    let start = Instant::now();
    let mut problems = BTreeMap::new();
    for (subject, mut status) in queue {
        let volume = subject.volume;
        let damage_found = volume.backups.damage_found();
        if depth == Depth::All || (start.elapsed() < START_LIMIT && plan::is_due(&status, Timestamp::now())) {
            let test = subject.test(uploader, &hosts, depth)?;
            plan::record(&mut status, &test, damage_found);
            // A namespace that is being deleted must not keep the other claims from their check.
            if let Err(error) = save(uploader.controller, volume, &status) {
                uploader.attempt.note(format!("Cannot record the test restore of {}: {error:#}", volume.claim()));
            }
        }
        if let Some(RestoreTest { backup, message, .. }) = plan::failure(&status, damage_found) {
            let problem = format!("the test restore of {backup} failed ({message}); run: kubus backup upload");
            volume.warn(uploader.controller, "RestoreTestFailed", &problem);
            problems.insert(subject.newest.snapshot.repository.clone(), format!("{}: {problem}", volume.claim()));
        }
    }
    Ok(problems)
}

fn claim_backup(controller: &Admin, volume: &LocalVolume) -> anyhow::Result<Option<ClaimBackup>> {
    let (namespace, name) = volume.claim_key();
    let object = controller.namespaced::<ClaimBackup>(namespace).get_opt(name)?;
    Ok(object.filter(|object| object.status.volume == volume.name()))
}

fn save(controller: &Admin, volume: &LocalVolume, status: &ClaimBackupStatus) -> anyhow::Result<()> {
    retry_conflicts(|| {
        let Some(mut object) = claim_backup(controller, volume)? else { return Ok(()) };
        object.status.restore_test.clone_from(&status.restore_test);
        object.status.last_proven = status.last_proven;
        controller.namespaced::<ClaimBackup>(object.namespace()).replace_status(object.name(), &object).map(drop)
    })
}

impl Subject<'_> {
    /// Fails only if the whole check has to stop.
    fn test(&self, uploader: &Uploader<'_>, hosts: &[Host], depth: Depth) -> anyhow::Result<RestoreTest> {
        let claim = self.volume.claim();
        let progress = uploader.attempt.begin(&format!("Testing the restore of {claim}"))?;
        let verdict = self.restore(uploader, hosts, depth, &progress);
        uploader.attempt.job.check()?;
        let (result, message) = describe(verdict);
        uploader.attempt.done(progress, format!("Test restore of {claim}: {result:?}, {message}"));
        Ok(RestoreTest { time: Timestamp::now(), backup: self.newest.backup.clone(), result, message })
    }

    fn restore(
        &self,
        uploader: &Uploader<'_>,
        hosts: &[Host],
        depth: Depth,
        progress: &Step,
    ) -> anyhow::Result<Verdict> {
        let node = &self.volume.node;
        let silent = || format!("the host of {node} does not respond");
        let host = hosts.iter().find(|host| host.has_node(node)).with_context(silent)?;
        let description = host.description.as_ref().ok().with_context(silent)?;
        ensure!(description.tests_restores, "the host of {node} has an earlier release; upgrade it");
        let snapshot = &self.newest.snapshot;
        let request = Request::TestSnapshot(TrialRequest {
            node: node.clone(),
            directory: self.volume.directory().to_owned(),
            password: self.password.clone(),
            snapshot: snapshot.id.clone(),
            is_point_in_time: self.newest.is_point_in_time,
            timeout: (depth == Depth::Daily).then_some(TIMEOUT),
        });
        let admin = uploader.admin;
        let mut repository = Repository::new(admin, &uploader.bucket, &snapshot.repository, Access::Read, progress);
        Ok(serde_json::from_value(relay::serve(admin, host, request, &mut repository, |_| Ok(()))?)?)
    }
}

fn describe(verdict: anyhow::Result<Verdict>) -> (RestoreTestResult, String) {
    match verdict {
        Ok(Verdict::Passed { has_compared_outline }) => {
            let compared = if has_compared_outline { "checksums, paths and sizes" } else { "checksums" };
            (RestoreTestResult::Passed, format!("the copy had the recorded {compared}"))
        }
        Ok(Verdict::Failed(cause)) => (RestoreTestResult::Failed, cause),
        Ok(Verdict::TimedOut) => {
            (RestoreTestResult::TimedOut, "the daily check has no time for it; run: kubus backup check".to_owned())
        }
        Err(error) => (RestoreTestResult::NotTried, format!("{error:#}")),
    }
}
