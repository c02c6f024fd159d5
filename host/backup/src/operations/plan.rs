//! Decides what each VolumeOperation needs next. No I/O.

use crate::runner::Plan;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubus_api::Phase;
use kubus_api::volume_operation::{FINALIZER, OperationType, VolumeOperation};
use std::time::Duration;

/// How often a move or a restore is started. One that kills its controller must not do so for ever.
pub const ATTEMPT_LIMIT: u32 = 8;
/// How long a finished operation stays.
const RETENTION: Duration = Duration::from_secs(24 * 60 * 60);
/// The most finished operations of a namespace that stay so long.
const FINISHED_LIMIT: usize = 50;
/// How long the others and dry runs stay, for their commands to read the result.
const SHORT_RETENTION: Duration = Duration::from_secs(10 * 60);
/// How long an operation waits for a host that can execute it. That host may first have to wait for the Lease to expire.
const HOST_TIMEOUT: Duration = Duration::from_secs(20);
/// How often a host that cannot execute an operation looks at its settings again.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(10);
/// The most operations of a namespace that hold claims at once, so that jobs are left for the other namespaces.
const RUNNING_LIMIT: usize = 4;

#[derive(Debug, PartialEq)]
pub enum Step {
    /// Nothing, until an operation changes or this time has passed.
    Idle(Option<Duration>),
    /// Record what it waits for.
    Queue(String),
    Execute,
    /// Release what it holds, and finish it with this phase and message.
    Abort(Phase, String),
    RemoveFinalizer,
    Prune,
}

/// The jobs of one host. Their keys are `NAMESPACE/NAME`.
pub fn jobs(all: &[&VolumeOperation], can_execute: impl Fn(&VolumeOperation) -> bool, now: Timestamp) -> Plan {
    let mut plan = Plan::default();
    for operation in all {
        let key = format!("{}/{}", operation.namespace(), operation.name());
        plan.cancelled.extend(is_cancelled(operation).then(|| key.clone()));
        match next(operation, all, || can_execute(operation), now) {
            Step::Idle(wake) => plan.wake = plan.wake.into_iter().chain(wake).min(),
            _ => plan.jobs.push(key),
        }
    }
    plan
}

/// `all` includes `operation`.
pub fn next(
    operation: &VolumeOperation,
    all: &[&VolumeOperation],
    can_execute: impl FnOnce() -> bool,
    now: Timestamp,
) -> Step {
    let status = &operation.status;
    if status.phase.is_finished() {
        return after_finish(operation, all, now);
    }
    if is_cancelled(operation) {
        return Step::Abort(Phase::Cancelled, CANCELLED.to_owned());
    }
    if let Some(message) = reason_to_wait(operation, all) {
        return if status.message == message { Step::Idle(None) } else { Step::Queue(message) };
    }
    if !has_attempts_left(operation) {
        return Step::Abort(Phase::Failed, format!("it was interrupted {ATTEMPT_LIMIT} times; see: kubus status"));
    }
    if can_execute() {
        return Step::Execute;
    }
    // While other operations run, a host that could execute this one may be waiting for the Lease.
    let is_recent = |time: &Option<Time>| age(time, now) < HOST_TIMEOUT;
    let is_busy =
        |other: &&VolumeOperation| other.status.phase == Phase::Running || is_recent(&other.status.completion_time);
    if is_recent(&operation.metadata.creation_timestamp) || all.iter().any(is_busy) {
        return Step::Idle(Some(SETTINGS_INTERVAL));
    }
    Step::Abort(Phase::Failed, NO_BUCKET.to_owned())
}

const NO_BUCKET: &str = "no running control plane has a backup bucket; set one with: kubus up --backup-bucket URL";
/// The message of a cancelled operation.
pub const CANCELLED: &str = "the operation was cancelled";

fn is_cancelled(operation: &VolumeOperation) -> bool {
    operation.spec.cancel || operation.is_deleted()
}

/// A purge holds nothing, so it waits for its node without a limit.
pub fn has_attempts_left(operation: &VolumeOperation) -> bool {
    operation.status.attempts < ATTEMPT_LIMIT || operation.spec.r#type == OperationType::Purge
}

/// An operation holds its claims for as long as it is Running, whether or not a controller is.
fn reason_to_wait(operation: &VolumeOperation, all: &[&VolumeOperation]) -> Option<String> {
    let locks = |operation: &VolumeOperation| operation.spec.locked_claims().next().is_some();
    if operation.status.phase == Phase::Running || !locks(operation) {
        return None;
    }
    let neighbours = || all.iter().filter(|other| other.namespace() == operation.namespace());
    let running = || neighbours().filter(|other| other.status.phase == Phase::Running && locks(other));
    let older = neighbours().filter(|other| other.status.phase == Phase::Pending && rank(other) < rank(operation));
    let is_wanted = |claim: &String| operation.spec.locked_claims().any(|wanted| wanted == claim);
    let ahead = running().chain(older).filter(|other| other.spec.locked_claims().any(is_wanted));
    // The last in the queue, so that the end of an operation changes few messages.
    if let Some(other) = ahead.max_by_key(|other| rank(other)) {
        return Some(format!("Waiting for volumeoperation/{}, which has the same claim", other.name()));
    }
    (running().count() >= RUNNING_LIMIT).then(|| "Waiting for other operations of the namespace".to_owned())
}

fn rank(operation: &VolumeOperation) -> (Option<Timestamp>, &str) {
    (operation.metadata.creation_timestamp.as_ref().map(|time| time.0), operation.name())
}

fn after_finish(operation: &VolumeOperation, all: &[&VolumeOperation], now: Timestamp) -> Step {
    if operation.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER) {
        return Step::RemoveFinalizer;
    }
    if operation.is_deleted() {
        return Step::Idle(None);
    }
    let newer = all.iter().filter(|other| other.namespace() == operation.namespace() && rank(other) > rank(operation));
    let is_surplus = operation.spec.dry_run || newer.take(FINISHED_LIMIT).count() == FINISHED_LIMIT;
    let retention = if is_surplus { SHORT_RETENTION } else { RETENTION };
    let finished_for =
        age(&operation.status.completion_time, now).min(age(&operation.metadata.creation_timestamp, now));
    if finished_for < retention { Step::Idle(Some(retention - finished_for)) } else { Step::Prune }
}

/// A missing time is infinitely long ago.
fn age(time: &Option<Time>, now: Timestamp) -> Duration {
    time.as_ref().map_or(Duration::MAX, |time| now.duration_since(time.0).try_into().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_api::volume_operation::VolumeOperationSpec;
    use rand::prelude::*;

    const START: Timestamp = Timestamp::UNIX_EPOCH;

    fn operation(name: &str, claims: Vec<String>) -> VolumeOperation {
        let mut operation = VolumeOperation::new("shop", name, VolumeOperationSpec { claims, ..Default::default() });
        operation.metadata.creation_timestamp = Some(Time(START));
        operation
    }

    #[test]
    fn operation_that_no_host_can_execute_fails_and_is_pruned() {
        let mut only = operation("a", vec!["data".to_owned()]);
        let step = |only: &VolumeOperation, after: Duration| next(only, &[only], || false, START + after);
        assert_eq!(step(&only, Duration::ZERO), Step::Idle(Some(SETTINGS_INTERVAL)));
        assert!(matches!(step(&only, HOST_TIMEOUT), Step::Abort(Phase::Failed, _)));
        only.status.phase = Phase::Failed;
        only.status.completion_time = Some(Time(START + HOST_TIMEOUT));
        assert_eq!(step(&only, RETENTION), Step::Idle(Some(HOST_TIMEOUT)));
        assert_eq!(step(&only, RETENTION + HOST_TIMEOUT), Step::Prune);
    }

    /// Each round makes at most one write, as if the controller crashed after it.
    #[test]
    fn interrupted_operations_never_share_a_claim_and_all_end() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut all = Vec::new();
            for round in 0..2_000 {
                if round < 60 && round % 5 == 0 {
                    let claims = (0..2).map(|_| random.random_range(0..8).to_string()).collect();
                    all.push(operation(&random.random::<u64>().to_string(), claims));
                }
                if all.is_empty() {
                    continue;
                }
                let index = random.random_range(0..all.len());
                all[index].spec.cancel |= round < 60 && random.random_bool(0.05);
                let step = next(&all[index], &all.iter().collect::<Vec<_>>(), || true, START + RETENTION);
                let VolumeOperation { metadata, status, .. } = &mut all[index];
                assert_eq!(status.phase.is_finished(), matches!(step, Step::RemoveFinalizer | Step::Prune));
                match step {
                    Step::Idle(_) => {}
                    Step::Queue(message) => status.message = message,
                    Step::Execute if metadata.finalizers.is_none() => {
                        metadata.finalizers = Some(vec![FINALIZER.to_owned()])
                    }
                    Step::Execute if status.attempts > 0 && random.random_bool(0.2) => status.phase = Phase::Succeeded,
                    Step::Execute => {
                        status.phase = Phase::Running;
                        status.attempts += 1;
                    }
                    Step::Abort(phase, _) => status.phase = phase,
                    Step::RemoveFinalizer => metadata.finalizers = None,
                    Step::Prune => assert_eq!(all.remove(index).metadata.finalizers, None),
                }
                let running = || all.iter().filter(|operation| operation.status.phase == Phase::Running);
                for claim in running().flat_map(|operation| &operation.spec.claims) {
                    assert_eq!(running().filter(|other| other.spec.claims.contains(claim)).count(), 1, "seed {seed}");
                }
            }
            assert!(all.is_empty(), "seed {seed}: {all:?}");
        }
    }
}
