//! Moves the work away from a host that is about to reboot.

use super::super::POLL_INTERVAL;
use super::super::run::Run;
use super::plan::{self, Work, full_name};
use super::{Deadline, check_work};
use crate::evacuation::{Group, Objects, Route};
use crate::offsite::local_volume::node_of;
use crate::volume_move::evict;
use anyhow::bail;
use k8s_openapi::api::core::v1::Pod;
use kubus_api::Phase;
use kubus_api::host_operation::HostReboot;
use kubus_api::volume_operation::VolumeOperation;
use kubus_client::Unless;
use kubus_proto::Reason;
use kubus_proto::pod::is_finished;

/// How often the move of some claims may fail. Two moves can compete for one PodDisruptionBudget.
const MOVE_ATTEMPTS: usize = 3;

/// Returns once only the pods that cannot move are left, and their budgets allow their end.
pub fn execute(run: &Run<'_>, host: &HostReboot) -> anyhow::Result<()> {
    let mut deadline = Deadline::new(run, host);
    loop {
        let objects = run.read_objects_with_pods()?;
        let work = plan::work(&objects, &host.nodes);
        check_work(run, host, &work)?;
        let awaited = advance(run, host, &objects, &work)?;
        if awaited.is_empty() {
            return Ok(());
        }
        // A move has its own deadlines, and may copy for hours.
        if work.groups.iter().any(|group| matches!(group.route, Route::UnderWay(_))) {
            deadline.renew();
        }
        deadline.wait(&kubus_host::summary(&awaited), POLL_INTERVAL)?;
    }
}

/// Takes the steps that are possible now, and returns what it waits for.
fn advance(run: &Run<'_>, host: &HostReboot, objects: &Objects, work: &Work<'_>) -> anyhow::Result<Vec<String>> {
    let mut awaited = Vec::new();
    let moving = |group: &Group, node: &str| format!("the move of {} to {node} has not ended", group.title());
    let budget = |pod: &Pod| format!("a PodDisruptionBudget does not allow {} to stop", full_name(pod));
    for group in &work.groups {
        match &group.route {
            Route::Move(node) => {
                check_attempts(host, objects, group)?;
                if let Some(pod) = first_protected(run, group.pods.iter())? {
                    awaited.push(budget(pod));
                    continue;
                }
                run.delegate(&group.move_to(node, false, false))?;
                run.report(format!("{}: moving {} to {node}", host.host, group.title()))?;
                awaited.push(moving(group, node));
            }
            Route::UnderWay(node) => awaited.push(moving(group, node)),
            Route::AwaitStandby(node) => {
                awaited.push(format!("the standby of {} on {node} is not current yet", group.title()))
            }
            Route::Stay(_) => {}
        }
    }
    // The successors of the other pods could take the room that these have on only one node.
    if !awaited.is_empty() {
        return Ok(awaited);
    }
    for pod in &work.evicted {
        let is_stopping = pod.metadata.deletion_timestamp.is_some()
            || evict(&run.job.admin, pod, false).unless(Reason::TooManyRequests)?.is_some();
        awaited.push(if is_stopping { format!("the pod {} is stopping", full_name(pod)) } else { budget(pod) });
    }
    // Without another node, no wait could ever satisfy a budget.
    if work.has_refuge {
        awaited.extend(first_protected(run, work.staying.iter().map(|(pod, _)| *pod))?.map(budget));
    }
    Ok(awaited)
}

fn first_protected<'a>(run: &Run<'_>, pods: impl Iterator<Item = &'a Pod>) -> anyhow::Result<Option<&'a Pod>> {
    for pod in pods.filter(|pod| node_of(pod).is_some() && !is_finished(pod)) {
        if evict(&run.job.admin, pod, true).unless(Reason::TooManyRequests)?.is_none() {
            return Ok(Some(pod));
        }
    }
    Ok(None)
}

/// Fails if the group's moves keep failing, or a user has cancelled one.
fn check_attempts(host: &HostReboot, objects: &Objects, group: &Group) -> anyhow::Result<()> {
    let is_own = |operation: &&VolumeOperation| {
        let created = operation.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
        operation.namespace() == group.namespace
            && operation.spec.claims == group.claims
            && created >= host.start_time.map(|time| time.as_second())
            && matches!(operation.status.phase, Phase::Failed | Phase::Cancelled)
    };
    let failed: Vec<&VolumeOperation> = objects.operations.iter().filter(is_own).collect();
    let cancelled = failed.iter().find(|operation| operation.status.phase == Phase::Cancelled);
    if let Some(last) = cancelled.or(failed.get(MOVE_ATTEMPTS - 1)) {
        bail!("cannot move {} away from {}: {}", group.title(), host.host, last.status.message);
    }
    Ok(())
}
