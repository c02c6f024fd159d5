//! Executes the VolumeOperations that take local volumes to another node, or from a directory into an image.
//!
//! Until one write points a PersistentVolume at the new copy, the old one is the volume. So wherever the controller stops,
//! pods get one whole copy. A move to the volumes' standby copies nothing: it is a [`switchover`].

mod checks;
mod cleanup;
mod copy;
mod hold;
#[cfg(test)]
mod model;
mod plan;
mod pods;
pub mod switchover;

pub use checks::{capacity_bytes, choose_target, is_managed};
pub use hold::repoint;
pub use pods::evict;

use crate::offsite::local_volume::hostname_of;
use crate::offsite::survey::{LocalVolume, Survey};
use crate::operations::{Run, Transient, is_transient};
use anyhow::{Context, anyhow, bail, ensure};
use checks::{Target, claims};
use copy::Copier;
use hold::Hold;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use kubus_api::standby::Cause;
use kubus_api::volume_operation::{MoveSpec, MoveStatus, MovedVolume};
use kubus_host::Host;
use kubus_proto::local_data::MOVE_HOLD_TIMEOUT;
use kubus_proto::sized_volumes::is_sized;
use plan::{Action, Facts, Goal, Stage};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Starts or continues a move.
pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let spec = operation.spec.r#move.as_ref().context("spec.move is missing")?;
    run.authorize("create", "pods/eviction", operation.namespace(), "")?;
    let survey =
        Survey::when_responding(&run.job.admin, Survey::take, |survey| run.nodes(survey, Some(&spec.to_node)))?;
    let volumes = run.volumes(&survey)?;
    volumes.iter().try_for_each(|volume| run.authorize("patch", "persistentvolumes", "", volume.name()))?;
    let is_continued = operation.status.r#move.is_some();
    let (arrived, away): (Vec<&LocalVolume>, Vec<_>) =
        volumes.iter().partition(|volume| has_arrived(spec, &survey, &volume.decoded));
    for volume in arrived.iter().filter(|_| !is_continued) {
        let state = if spec.convert { "a sized claim".to_owned() } else { format!("on {}", spec.to_node) };
        run.report(format!("{} is {state} already", volume.claim()))?;
    }
    let mover = Mover { run, spec, survey: &survey, volumes };
    if operation.spec.dry_run {
        if !away.is_empty() {
            mover.check(&away)?;
        }
        return run.report("Nothing was changed (dry run)");
    }
    let Err(error) = mover.drive(Goal::Move) else { return Ok(()) };
    let Some(status) = run.operation().status.r#move else { return Err(error) };
    let verb = if spec.convert { "convert" } else { "move" };
    let message =
        format!("cannot {verb} {}: {error:#}. No data is lost; see: kubus volume list", claims(&mover.volumes));
    // What interrupted the move may still keep a node or a pod from being ready.
    if !is_continued && !is_transient(&error) {
        return Err(anyhow!(message));
    }
    if !status.copied {
        // The pods need not wait for the next attempt.
        away.iter().for_each(|volume| _ = mover.hold(&status).release(volume));
    }
    bail!(Transient(message))
}

/// Ends a move that has failed or is cancelled. Returns whether the volumes have moved after all.
pub fn release(run: &Run<'_>) -> anyhow::Result<bool> {
    let operation = run.operation();
    let Some((spec, status)) = operation.spec.r#move.zip(operation.status.r#move) else { return Ok(false) };
    // Only a switch needs a host before the holds end, and a host that is down delays the survey.
    let survey = if status.copied { Survey::take(&run.job.releaser) } else { Survey::of_objects(&run.job.releaser) }?;
    // Not by their claims, which may be gone.
    let is_moved = |volume: &&LocalVolume| status.volumes.iter().any(|moved| moved.name == volume.name());
    let mover = Mover { run, spec: &spec, survey: &survey, volumes: survey.volumes.iter().filter(is_moved).collect() };
    let have_arrived = mover.drive(Goal::Cancel).or_else(|_| mover.drive(Goal::Abandon))?;
    Ok(have_arrived && mover.volumes.len() == status.volumes.len())
}

/// Whether a volume is what the operation is to make it.
fn has_arrived(spec: &MoveSpec, survey: &Survey, volume: &PersistentVolume) -> bool {
    if spec.convert {
        return is_sized(volume);
    }
    let hostname = survey.nodes.get(&spec.to_node).map_or(&spec.to_node, |node| &node.hostname);
    hostname_of(volume) == Some(hostname.as_str())
}

fn host<'a>(survey: &'a Survey, node: &str) -> anyhow::Result<&'a Host> {
    Ok(survey.host_of(node).ok_or_else(|| Transient(format!("no host with the node {node} responds")))?)
}

struct Mover<'a> {
    run: &'a Run<'a>,
    spec: &'a MoveSpec,
    survey: &'a Survey,
    volumes: Vec<&'a LocalVolume>,
}

impl<'a> Mover<'a> {
    /// Executes the planner's actions. Returns whether all volumes are on the target.
    fn drive(&self, goal: Goal) -> anyhow::Result<bool> {
        let run = self.run;
        let node = self.spec.to_node.as_str();
        let admin = if goal == Goal::Move { &run.job.admin } else { &run.job.releaser };
        let is_conversion = self.spec.convert;
        let began = Instant::now();
        let mut stage = Stage::New;
        let mut planned_pods = Vec::new();
        // Each volume with the number of its next pass.
        let mut passes = Vec::new();
        let mut paused: Option<Instant> = None;
        let mut is_switchover = false;
        loop {
            admin.check_stop()?;
            let status = run.operation().status.r#move.unwrap_or_default();
            let hold = self.hold(&status);
            let copier = || {
                self.target().map(|target| Copier {
                    run,
                    survey: self.survey,
                    target,
                    attempt: &status.attempt,
                    is_conversion,
                })
            };
            let (away, facts) = self.observe(&status)?;
            let action = plan::next(&facts, stage, goal);
            match action {
                Action::Wait => {
                    let is_early = began.elapsed() < 2 * MOVE_HOLD_TIMEOUT;
                    ensure!(is_early, "{} {}, or its node's agent is not running", claims(&away), hold::HELD);
                    run.progress(format!("Waiting for an earlier move of {} to end", claims(&away)));
                    run.job.sleep(POLL_INTERVAL)?;
                }
                Action::Begin => {
                    planned_pods = self.check(&away)?;
                    is_switchover = !is_conversion && switchover::is_possible(admin, &away, node)?;
                    run.save(|status| begin_attempt(status.r#move.get_or_insert_default(), &away))?;
                }
                Action::CopyLive if is_switchover => passes.extend(away.into_iter().map(|volume| (volume, 0))),
                Action::CopyLive => {
                    for volume in away {
                        passes.push((volume, copier()?.copy_live(volume)?));
                    }
                }
                Action::Hold => {
                    paused = Some(Instant::now());
                    // Not `away`: a volume that has left the target since has no copy there.
                    passes.iter().try_for_each(|(volume, _)| hold.take(volume))?;
                    for (volume, _) in passes.iter().filter(|_| is_switchover) {
                        switchover::begin(&run.job.controller, volume, node, Cause::Switchover)?;
                    }
                }
                Action::StopPods => hold.renewing(admin, &away, || pods::stop(run, &away, &planned_pods))?,
                Action::CopyLast if is_switchover => {
                    hold.renewing(admin, &away, || {
                        away.iter().try_for_each(|volume| switchover::wait(run, volume, node))
                    })?;
                }
                Action::CopyLast => hold.renewing(admin, &away, || {
                    for (volume, number) in &passes {
                        copier()?.pass(volume, *number, true)?;
                    }
                    run.save(|status| status.r#move.get_or_insert_default().copied = true)
                })?,
                Action::Switch => {
                    let result = self.switch(&hold, away[0])?;
                    if away.len() == 1 {
                        run.report(result + &pause(paused))?;
                    }
                }
                Action::Release => away.iter().try_for_each(|volume| hold.release(volume))?,
                Action::Expire => bail!(hold::expired()),
                Action::Discard | Action::Finish if is_conversion => {
                    return cleanup::end_conversions(run, &self.volumes, &away).map(|()| away.is_empty());
                }
                Action::Discard => {
                    cleanup::discard(run, &away, node)?;
                    if facts.has_arrivals {
                        run.report(format!(
                            "Warning: only some claims are on {node}; their pods wait until you move all"
                        ))?;
                    }
                    return Ok(false);
                }
                Action::Finish => {
                    if is_switchover {
                        run.report(format!("Moved {} to the standby {node}{}", claims(&self.volumes), pause(paused)))?;
                    }
                    return cleanup::finish(run, &self.volumes, node).map(|()| true);
                }
            }
            stage = stage.after(action);
        }
    }

    /// Makes the copy the volume. Returns what has happened once all volumes are switched.
    fn switch(&self, hold: &Hold<'_>, volume: &LocalVolume) -> anyhow::Result<String> {
        if self.spec.convert {
            hold.switch_format(volume)?;
            return Ok(format!("Converted {}", claims(&self.volumes)));
        }
        let target = self.target()?;
        hold.switch(volume, target.hostname, &target.directory)?;
        Ok(format!("Moved {} to {}", claims(&self.volumes), target.name))
    }

    fn hold(&self, status: &MoveStatus) -> Hold<'a> {
        Hold::new(&self.run.job.controller, &self.spec.to_node, &status.attempt)
    }

    fn target(&self) -> anyhow::Result<Target<'a>> {
        Target::read(&self.run.job.admin, self.survey, &self.spec.to_node)
    }

    /// Also returns the volumes that are not on the target.
    fn observe(&self, status: &MoveStatus) -> anyhow::Result<(Vec<&'a LocalVolume>, Facts)> {
        let mut away = Vec::new();
        let mut facts = Facts { away: Vec::new(), has_arrivals: false, is_copied: status.copied };
        for volume in &self.volumes {
            let current = hold::read(&self.run.job.admin, volume)?.decoded;
            if has_arrived(self.spec, self.survey, &current) {
                facts.has_arrivals = true;
            } else {
                away.push(*volume);
                facts.away.push(self.hold(status).holder(&current));
            }
        }
        Ok((away, facts))
    }

    /// Refuses a move that cannot work, or reports its plan. Returns the pods that it stops.
    fn check(&self, volumes: &[&'a LocalVolume]) -> anyhow::Result<Vec<Pod>> {
        let admin = &self.run.job.admin;
        let target = self.target()?;
        let group = if self.spec.convert {
            checks::check_conversion(volumes, &target)?;
            checks::Group { volumes: volumes.to_vec(), pods: checks::pods_of(admin, volumes)? }
        } else {
            checks::group(admin, self.survey, volumes)?
        };
        group.check(self.survey, &target, self.spec.force)?;
        checks::check_scheduling(admin, volumes, target.name)?;
        group.pods.iter().try_for_each(|pod| checks::check_node_name(admin, pod, target.name))?;
        group.pods.iter().try_for_each(|pod| pods::evict(admin, pod, true))?;
        self.run.report(group.describe(&target, self.spec.convert))?;
        Ok(group.pods)
    }
}

fn pause(since: Option<Instant>) -> String {
    since.map(|since| format!(" after a pause of {:.1?}", since.elapsed())).unwrap_or_default()
}

fn begin_attempt(status: &mut MoveStatus, volumes: &[&LocalVolume]) {
    status.attempt = uuid::Uuid::new_v4().to_string();
    status.copied = false;
    for volume in volumes {
        status.volumes.retain(|moved| moved.name != volume.name());
        status.volumes.push(MovedVolume { name: volume.name().to_owned(), from_node: volume.node.clone() });
    }
}
