//! Keeps a backup and a VolumeOperation from working on one claim at once. Each saves its intent and then reads the other's,
//! so at least one sees the conflict. The operation then waits, and the backup leaves the claim out.

use super::Attempt;
use crate::offsite::local_volume::{LocalVolume, hostname_of};
use crate::runner::Job;
use k8s_openapi::api::core::v1::PersistentVolume;
use kubus_api::Phase;
use kubus_api::backups::ClusterBackup;
use kubus_api::volume_operation::VolumeOperation;
use kubus_host::Step;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a backup waits for running operations before it starts without their claims.
const OPERATIONS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_secs(1);

/// Blocks while a backup reads one of these claims. The operation's phase must already be `Running`.
pub fn wait_for_claims(job: &Job, namespace: &str, claims: &[String]) -> anyhow::Result<()> {
    let wanted: Vec<String> = claims.iter().map(|claim| format!("{namespace}/{claim}")).collect();
    loop {
        let backups = job.controller.all::<ClusterBackup>().list()?;
        let mut running = backups.iter().filter(|backup| backup.status.phase == Phase::Running);
        if !running.any(|backup| backup.status.held_claims.iter().any(|claim| wanted.contains(claim))) {
            return Ok(());
        }
        job.sleep(POLL)?;
    }
}

impl Attempt<'_> {
    /// Lets short operations end, so that they do not make the backup partial.
    pub fn wait_for_operations(&self) -> anyhow::Result<()> {
        if self.busy_claims()?.is_empty() {
            return Ok(());
        }
        self.begin("Waiting for operations on volumes")?;
        let deadline = Instant::now() + OPERATIONS_TIMEOUT;
        while Instant::now() < deadline && !self.busy_claims()?.is_empty() {
            self.job.sleep(POLL)?;
        }
        Ok(())
    }

    /// Starts a step that reads `volumes`. Also returns why some must be left out, by the names of their directories.
    pub fn begin_reading(
        &self,
        text: &str,
        volumes: &[&LocalVolume],
    ) -> anyhow::Result<(Step, BTreeMap<String, String>)> {
        let claims: Vec<String> = volumes.iter().map(|volume| volume.claim()).collect();
        let step = self.begin_holding(text, &claims)?;
        let busy = self.busy_claims()?;
        let mut causes = BTreeMap::new();
        for volume in volumes {
            let cause = match busy.get(&volume.claim()) {
                Some(operation) => format!("the VolumeOperation {operation} is working on it"),
                None if self.has_moved(volume)? => "it has moved to another node since the backup began".to_owned(),
                None => continue,
            };
            causes.insert(volume.directory().to_owned(), cause);
        }
        Ok((step, causes))
    }

    /// The names of the running operations, by their claims.
    fn busy_claims(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let operations = self.job.controller.all::<VolumeOperation>().list()?;
        let mut busy = BTreeMap::new();
        for operation in operations.iter().filter(|operation| operation.status.phase == Phase::Running) {
            for claim in operation.spec.locked_claims() {
                busy.insert(format!("{}/{claim}", operation.namespace()), operation.name().to_owned());
            }
        }
        Ok(busy)
    }

    /// The old node may still have a directory, whose data is no longer the claim's.
    fn has_moved(&self, volume: &LocalVolume) -> anyhow::Result<bool> {
        let current = self.job.controller.all::<PersistentVolume>().get_opt(volume.name())?;
        Ok(current.is_some_and(|current| hostname_of(&current) != hostname_of(&volume.decoded)))
    }
}
