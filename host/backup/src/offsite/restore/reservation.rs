//! Reserves claims for a command that has the recovery key, and so transfers their data itself. The command sends
//! heartbeats to its VolumeOperations, and the controller keeps them Running until those stop.

use crate::offsite::survey::LocalVolume;
use crate::operations::Run;
use anyhow::{bail, ensure};
use kubus_api::Phase;
use kubus_api::volume_operation::{OperationType, VolumeOperation, VolumeOperationSpec};
use kubus_api::volume_restore::{CommandReport, RestoreSpec};
use kubus_client::{Patch, Unless};
use kubus_host::Admin;
use kubus_proto::Reason;
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);
/// The command stops this long after its last stored heartbeat, well before the controller releases its claims.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the command waits for its claims. Two commands may each have some of the other's.
const START_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most operations of one command. Each takes one of the controller's jobs.
const NAMESPACE_LIMIT: usize = 6;
/// The most claims of one operation.
const CLAIM_LIMIT: usize = 64;

/// Splits volumes into the groups that can be reserved at once.
pub fn batches<'a>(volumes: &[&'a LocalVolume]) -> Vec<Vec<&'a LocalVolume>> {
    let mut sorted = volumes.to_vec();
    sorted.sort_by_key(|&volume| volume.claim_key());
    let namespaces: Vec<_> = sorted.chunk_by(|one, other| one.claim_key().0 == other.claim_key().0).collect();
    let groups: Vec<Vec<_>> = namespaces.chunks(NAMESPACE_LIMIT).map(<[_]>::concat).collect();
    groups.iter().flat_map(|group| group.chunks(CLAIM_LIMIT)).map(<[_]>::to_vec).collect()
}

/// Whether an unfinished operation has the volume's claim, or waits for it.
pub fn is_reserved(volume: &LocalVolume, operations: &[VolumeOperation]) -> bool {
    let (namespace, name) = volume.claim_key();
    let mut unfinished = operations.iter().filter(|operation| !operation.status.phase.is_finished());
    volume.has_claim()
        && unfinished
            .any(|other| other.namespace() == namespace && other.spec.locked_claims().any(|claim| claim == name))
}

/// Runs `work` while no other operation has the claims. Its transfers fail once that is no longer certain.
pub fn during(
    admin: &Admin,
    volumes: &[&LocalVolume],
    work: impl FnOnce(&Admin) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut claims: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for volume in volumes.iter().filter(|volume| volume.has_claim()) {
        let (namespace, name) = volume.claim_key();
        claims.entry(namespace).or_default().push(name.to_owned());
    }
    let mut reservation = Reservation { admin, operations: Vec::new(), report: CommandReport::default() };
    let result = reservation.acquire(claims).and_then(|()| reservation.hold(work));
    reservation.report.finished = true;
    reservation.report.error = match &result {
        Ok(()) => String::new(),
        // The error may name the claims of other namespaces.
        Err(_) => "the command with the recovery key has failed; see its output".to_owned(),
    };
    for operation in &reservation.operations {
        // Otherwise the reservation expires.
        _ = reservation.send(operation);
    }
    result
}

struct Reservation<'a> {
    admin: &'a Admin,
    /// As the last heartbeat has returned them.
    operations: Vec<VolumeOperation>,
    report: CommandReport,
}

impl Reservation<'_> {
    fn acquire(&mut self, claims: BTreeMap<&str, Vec<String>>) -> anyhow::Result<()> {
        for (namespace, claims) in claims {
            let restore = Some(RestoreSpec { with_recovery_key: true, ..RestoreSpec::default() });
            let spec = VolumeOperationSpec { r#type: OperationType::Restore, claims, restore, ..Default::default() };
            let api = self.admin.namespaced::<VolumeOperation>(namespace);
            self.operations.push(api.create(&spec.into_operation(namespace))?);
        }
        let began = Instant::now();
        let mut printed = String::new();
        while let Some(pending) = self.operations.iter().find(|operation| operation.status.phase != Phase::Running) {
            ensure!(began.elapsed() < START_TIMEOUT, "the restore has not started; see: kubus get volumeoperations -A");
            if !pending.status.message.is_empty() && pending.status.message != printed {
                printed.clone_from(&pending.status.message);
                eprintln!("{printed}");
            }
            std::thread::sleep(POLL_INTERVAL);
            if let Some(end) = self.heartbeat()? {
                bail!(end);
            }
        }
        Ok(())
    }

    fn hold(&mut self, work: impl FnOnce(&Admin) -> anyhow::Result<()>) -> anyhow::Result<()> {
        // When the last stored heartbeat was sent, or why the reservation has ended.
        let state = Arc::new(Mutex::new(Ok::<_, String>(Instant::now())));
        let shared = state.clone();
        let guarded = self.admin.stoppable(move || match &*shared.lock().unwrap_or_else(PoisonError::into_inner) {
            Ok(sent) if sent.elapsed() < COMMAND_TIMEOUT => Ok(()),
            Ok(_) => Err(io::Error::other("the API did not respond in time; run this again")),
            Err(end) => Err(io::Error::other(end.clone())),
        });
        let (finished, is_finished) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while is_finished.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    let sent = Instant::now();
                    let Ok(end) = self.heartbeat() else { continue };
                    *state.lock().unwrap_or_else(PoisonError::into_inner) = end.clone().map_or(Ok(sent), Err);
                    if end.is_some() {
                        return;
                    }
                }
            });
            let _finished = finished;
            work(&guarded).or_else(|error| guarded.check_stop().and(Err(error)))
        })
    }

    /// Returns why the reservation has ended, if it has.
    fn heartbeat(&mut self) -> anyhow::Result<Option<String>> {
        self.report.heartbeats += 1;
        let mut current = Vec::new();
        for operation in &self.operations {
            match self.send(operation).unless(Reason::NotFound)? {
                Some(found) if found.status.phase.is_finished() => return Ok(Some(found.status.message)),
                Some(found) if !found.spec.cancel && !found.is_deleted() => current.push(found),
                _ => return Ok(Some(format!("volumeoperation/{} was cancelled", operation.name()))),
            }
        }
        self.operations = current;
        Ok(None)
    }

    fn send(&self, operation: &VolumeOperation) -> anyhow::Result<VolumeOperation> {
        let patch = json!({"status": {"restore": {"command": self.report}}});
        let api = self.admin.namespaced::<VolumeOperation>(operation.namespace());
        api.patch_status(operation.name(), Patch::Merge(&patch))
    }
}

/// The controller's side. It also waits after a cancellation, since the command may still be writing.
pub fn wait_for_command(run: &Run<'_>) -> anyhow::Result<()> {
    let admin = &run.job.releaser;
    let known = run.operation();
    let api = admin.namespaced::<VolumeOperation>(known.namespace());
    let mut heartbeats = 0;
    let mut last_change = Instant::now();
    loop {
        admin.check_stop()?;
        let operation = api.get(known.name())?;
        let report = operation.status.restore.and_then(|status| status.command).unwrap_or_default();
        if report.finished {
            ensure!(report.error.is_empty(), report.error);
            return Ok(());
        }
        if report.heartbeats != heartbeats {
            heartbeats = report.heartbeats;
            last_change = Instant::now();
        }
        ensure!(
            last_change.elapsed() < CONTROLLER_TIMEOUT,
            "the command with the recovery key has stopped; run it again"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}
