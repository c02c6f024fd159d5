//! The controller of VolumeOperations. It executes the steps that `plan` chooses, and gives each operation to the code
//! for its type.

mod adopt;
mod legacy;
mod plan;
mod purge;
mod run;

pub use run::Run;

use crate::cluster_backup::wait_for_claims;
use crate::offsite::restore::{node_loss, operation as restore};
use crate::runner::{Controller, Job, Plan};
use crate::volume_move;
use jiff::Timestamp;
use kubus_api::Phase;
use kubus_api::volume_operation::{OperationType, VolumeOperation};
use kubus_client::{BusError, Unless};
use kubus_host::{Admin, Home};
use kubus_proto::Reason;
use plan::Step;
use std::sync::{Mutex, PoisonError};

/// An error after which the operation is tried again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Transient(pub String);

#[derive(Default)]
pub struct Operations {
    /// Held from reading the operations until one is stored as Running. The Lease excludes the other hosts.
    admission: Mutex<()>,
}

impl Controller for Operations {
    type Object = VolumeOperation;
    const LEASE: &'static str = "kubus-volume-operations";
    /// A host serves 16 transfers at once, and a move between two of its nodes takes two.
    const JOB_LIMIT: usize = 8;

    fn plan(&self, home: &Home, all: &[&VolumeOperation], now: Timestamp) -> Plan {
        plan::jobs(all, |operation| can_execute(home, operation), now)
    }

    fn execute(&self, job: &Job, key: &str) -> anyhow::Result<()> {
        let admission = self.admission.lock().unwrap_or_else(PoisonError::into_inner);
        let listed = job.admin.all::<VolumeOperation>().list()?;
        let all: Vec<_> = listed.iter().collect();
        let found =
            listed.iter().find(|operation| key.split_once('/') == Some((operation.namespace(), operation.name())));
        let Some(operation) = found else { return Ok(()) };
        let run = Run::new(job, operation.clone());
        let step = plan::next(operation, &all, || can_execute(&job.admin.home, operation), Timestamp::now());
        if step == Step::Execute {
            run.start()?;
        }
        drop(admission);
        match step {
            Step::Idle(_) => Ok(()),
            Step::Queue(message) => run.save(|status| status.message = message),
            Step::Execute => attempt(&run),
            Step::Abort(phase, message) => abort(&run, phase, &message),
            Step::RemoveFinalizer => run.set_finalizer(false),
            Step::Prune => {
                let api = job.controller.namespaced::<VolumeOperation>(operation.namespace());
                api.delete_with_uid(operation.name(), operation.uid()).unless(Reason::NotFound).map(drop)
            }
        }
    }
}

fn can_execute(home: &Home, operation: &VolumeOperation) -> bool {
    operation.spec.r#type != OperationType::Restore || restore::can_execute(home, operation)
}

/// Runs the operation. After an error it is still Running, and the next job continues it.
fn attempt(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let claims: Vec<String> = operation.spec.locked_claims().cloned().collect();
    let backup_ended =
        if claims.is_empty() { Ok(()) } else { wait_for_claims(run.job, operation.namespace(), &claims) };
    let result = backup_ended.and_then(|()| match operation.spec.r#type {
        OperationType::Move => volume_move::execute(run),
        OperationType::Restore => restore::execute(run),
        OperationType::Purge => purge::execute(run),
        OperationType::Adopt => adopt::execute(run),
    });
    match result {
        Ok(()) => run.finish(Phase::Succeeded, ""),
        Err(error) if !run.job.has_lease() => Err(error),
        Err(_) if run.job.is_cancelled() => abort(run, Phase::Cancelled, plan::CANCELLED),
        Err(error) if is_transient(&error) && plan::has_attempts_left(&operation) => {
            run.save(|status| status.message = format!("Waiting to try again: {error:#}"))?;
            Err(error)
        }
        Err(error) => abort(run, Phase::Failed, &format!("{error:#}")),
    }
}

fn abort(run: &Run<'_>, phase: Phase, message: &str) -> anyhow::Result<()> {
    let operation = run.operation();
    let is_complete = match operation.spec.r#type {
        _ if operation.status.phase == Phase::Pending => Ok(false),
        OperationType::Move => volume_move::release(run),
        OperationType::Restore => restore::release(run),
        OperationType::Purge | OperationType::Adopt => Ok(false),
    };
    match is_complete {
        Ok(true) => return run.finish(Phase::Succeeded, ""),
        Ok(false) => {}
        Err(error) if !run.job.has_lease() || is_api_outage(&error) => return Err(error),
        // A host that is gone must not keep the claims locked, or the namespace from being deleted.
        Err(error) => run.report(format!("Warning: cannot clean up: {error:#}"))?,
    }
    node_loss::report_failure(run, message);
    run.finish(phase, message)
}

/// Whether another attempt may succeed.
pub fn is_transient(error: &anyhow::Error) -> bool {
    error.is::<Transient>() || is_api_outage(error) || Admin::is_broken_transfer(error)
}

fn is_api_outage(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(BusError::Unreachable { .. } | BusError::NoLeader { .. }) => true,
        Some(BusError::Api(refusal)) => matches!(refusal.reason, Reason::ServiceUnavailable | Reason::Timeout),
        _ => false,
    }
}
