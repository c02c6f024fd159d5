//! Executes the steps of a VolumeOperation that restores a claim from an incremental backup.

use super::origin::{self, Origin};
use super::plan::{self, Action, Facts};
use super::transfer::{self, earlier_contents};
use super::{beside, choice, facts, fit, node_loss, reservation, rights, source};
use crate::offsite::restic::{self, Restore, Stored};
use crate::offsite::survey::{LocalVolume, Survey};
use crate::offsite::{configured, copies, signing};
use crate::operations::{Run, Transient, is_transient};
use crate::volume_move::choose_target;
use anyhow::{Context, anyhow, bail, ensure};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kubus_api::volume_operation::VolumeOperation;
use kubus_api::volume_restore::{RestoreSpec, RestoreStatus, RestoreStep};
use kubus_host::bucket::Bucket;
use kubus_host::{Admin, ClusterSpec, Home, Step, step};
use kubus_proto::sized_volumes::UNPACK;
use serde_json::Value;
use std::cell::Cell;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this host has what the operation needs, or is the only one, and so can report at once what it lacks.
pub fn can_execute(home: &Home, operation: &VolumeOperation) -> bool {
    let is_only_host = |spec: &ClusterSpec| spec.local().count() == spec.control_planes.len();
    operation.spec.restore.as_ref().is_some_and(|spec| spec.with_recovery_key)
        || ClusterSpec::existing(home).is_ok_and(|spec| spec.offsite.is_some() || is_only_host(&spec))
}

/// Continues from the operation's status, whichever host has saved that.
pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let request = &operation.spec;
    let spec = &request.restore.clone().unwrap_or_default();
    plan::check_request(spec, request.claims.len())?;
    if spec.with_recovery_key {
        rights::check_volume(run, "")?;
        return reservation::wait_for_command(run);
    }
    // Decoding drops a time that it cannot represent, which must not mean the newest backup.
    let stored =
        run.job.admin.namespaced::<VolumeOperation>(operation.namespace()).cast::<Value>().get(operation.name())?;
    ensure!(spec.at.is_some() || stored["spec"]["restore"]["at"].is_null(), "spec.restore.at is not a usable time");
    rights::check_claim(run, spec)?;
    let has_bucket = ClusterSpec::existing(&run.job.admin.home)?.offsite.is_some();
    ensure!(has_bucket, "the cluster has no backup bucket; set one with: kubus up --backup-bucket URL");
    let needed = |survey: &Survey| run.nodes(survey, spec.to_node.as_ref());
    let mut survey =
        Survey::when_responding(&run.job.admin, |admin| copies::survey(admin)?.with_hand_made(admin), needed)?;
    // Each round saves a later step, or ends the restore.
    loop {
        run.job.check()?;
        let (volume, facts, action) = decide(run, spec, &survey)?;
        match action {
            // An earlier operation has brought the data, which may not have fitted.
            Action::Skip(_) if spec.from_volume.is_some() && !request.dry_run => {
                ensure!(facts.is_present, Transient(format!("no host with the node {} responds", facts.node)));
                return fit::unpack(&run.job.admin, &run.job.controller, volume.name(), &volume.node);
            }
            Action::Skip(reason) => return run.report(reason),
            Action::Wait(reason) => bail!(Transient(reason)),
            Action::Choose if request.dry_run => return choose(run, spec, &survey, volume, &facts.target),
            Action::Choose => choose(run, spec, &survey, volume, &facts.target)?,
            Action::Copy => copy(run, spec, &survey, volume)?,
            Action::Switch => return switch(run, spec, &survey, volume).and_then(|()| unpack(run, volume.name())),
            Action::CreateClaim => return unpack(run, &beside::create(run, volume, &saved(run))?),
        }
        survey = facts::refresh(&run.job.admin, &survey, &facts.node)?;
    }
}

fn saved(run: &Run<'_>) -> RestoreStatus {
    run.operation().status.restore.unwrap_or_default()
}

fn unpack(run: &Run<'_>, volume: &str) -> anyhow::Result<()> {
    let status = saved(run);
    if !status.needs_unpacking {
        return Ok(());
    }
    fit::unpack(&run.job.admin, &run.job.controller, volume, &status.to_node)
}

fn bucket(run: &Run<'_>) -> anyhow::Result<Bucket> {
    configured(&ClusterSpec::existing(&run.job.admin.home)?)?.bucket()
}

fn decide<'a>(
    run: &Run<'_>,
    spec: &RestoreSpec,
    survey: &'a Survey,
) -> anyhow::Result<(&'a LocalVolume, Facts, Action)> {
    let volume = run.volumes(survey)?.pop().context("the operation names no claim")?;
    ensure!(
        volume.hand_made.is_none() || spec.into.is_some(),
        "{} has a hand-made PersistentVolume, whose path no restore writes to; restore it as a new claim with --into NAME",
        volume.claim()
    );
    if spec.lost_node.is_some() || spec.to_node.as_ref().is_some_and(|node| *node != volume.node) {
        rights::check_volume(run, volume.name())?;
    }
    let status = run.operation().status.restore;
    let is_same = status.as_ref().is_none_or(|status| status.volume == volume.name());
    ensure!(is_same, "the claim was deleted and created again during the restore");
    let target = match &status {
        Some(status) => status.to_node.as_str(),
        None if spec.lost_node.is_some() => choose_target(&run.job.admin, survey, volume)?.name,
        None => spec.to_node.as_deref().unwrap_or(&volume.node),
    };
    let facts = facts::read(&run.job.admin, survey, volume, target)?;
    let action = plan::next(spec, status.as_ref(), &facts)?;
    Ok((volume, facts, action))
}

fn choose(
    run: &Run<'_>,
    spec: &RestoreSpec,
    survey: &Survey,
    volume: &LocalVolume,
    target: &str,
) -> anyhow::Result<()> {
    let signer = signing::signer(&run.job.admin)?.context("this cluster has uploaded no backup")?;
    let candidates = source::candidates(&bucket(run)?, spec.backup.as_deref())?;
    choice::warnings(&candidates, Timestamp::now()).try_for_each(|warning| run.report(warning))?;
    let named = spec.backup.as_deref().map(|name| choice::named(&candidates, name)).transpose()?;
    let stored = &volume.with_source(spec.from_volume.as_deref());
    let backup = choice::for_volume(stored, named, spec.at.as_ref().map(|at| at.0), &candidates, Some(&signer));
    let sources = origin::for_request(spec, stored, survey, backup, target)?;
    let (backup, old_copy) = match sources.chosen {
        Origin::OldCopy { copy, .. } => (String::new(), Some(copy.id())),
        Origin::Backup { from, .. } => {
            let backup = from.backup.name();
            if from.snapshot_of(stored).is_none() {
                ensure!(spec.into.is_none(), "--into needs an incremental backup, and {backup} is not one");
                bail!(
                    "{backup} is not incremental, so it needs the recovery key; as the administrator on a control plane, \
                     run: kubus backup restore --key FILE --claim {} --backup {backup}",
                    volume.claim()
                );
            }
            from.check(Some(&signer))?;
            (backup, None)
        }
    };
    let time = sources.chosen.time(stored).unwrap_or_default();
    rights::check_data(run, volume, time)?;
    sources.describe(target, Timestamp::now()).iter().try_for_each(|line| run.report(line))?;
    if let Some(name) = &spec.into {
        beside::check(run, volume)?;
        run.report(format!("  It becomes the new claim {name}"))?;
    }
    if run.operation().spec.dry_run {
        return Ok(());
    }
    let chosen = RestoreStatus {
        backup,
        old_copy,
        data_time: Some(Time(time)),
        volume: volume.name().to_owned(),
        from_node: volume.node.clone(),
        to_node: target.to_owned(),
        directory: if spec.into.is_some() { beside::directory(run, volume) } else { volume.directory().to_owned() },
        needs_unpacking: stored.directory() != volume.directory(),
        ..RestoreStatus::default()
    };
    run.save(|status| status.restore = Some(chosen))
}

fn copy(run: &Run<'_>, spec: &RestoreSpec, survey: &Survey, volume: &LocalVolume) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let RestoreStatus { backup, old_copy, to_node: node, directory, .. } = &saved(run);
    let host = survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;

    let is_whole = Cell::new(false);
    // A pod may have started during the download, or a lost node may have returned.
    let confirm = || {
        is_whole.set(true);
        let current = facts::refresh(admin, survey, &volume.node)?;
        let (_, facts, action) = decide(run, spec, &current)?;
        ensure!(action == Action::Copy, Transient("the claim has changed during the copy".to_owned()));
        let placing = RestoreStatus { step: RestoreStep::Placing, had_data: facts.has_data, ..saved(run) };
        run.save(|status| status.restore = Some(placing))
    };
    if let Some(id) = old_copy {
        confirm()?;
        transfer::return_old_copy(admin, host, node, directory, id)?;
        return run.save(|status| status.restore.get_or_insert_default().step = RestoreStep::Placed);
    }
    let bucket = bucket(run)?;
    let key = signing::stored_key(admin)?.context("the cluster's signing key was deleted")?;
    let snapshot = source::own_snapshot(&bucket, backup, &key, &volume.with_source(spec.from_volume.as_deref()))?;
    let password = signing::password(admin, &key, &snapshot.repository)?;
    let stored = Stored { claim: volume.claim(), password, snapshot };
    let restore = Restore { stored: &stored, host, node, directory, btrfs_bytes: restic::btrfs_bytes(volume) };
    let title = format!("Restoring {} on {node}", volume.claim());
    let restored = with_progress(run, &title, |progress| restic::restore(admin, &bucket, &restore, progress, confirm));
    let restored = restored.map_err(|error| {
        if is_whole.get() || is_transient(&error) || Admin::lacks_room(&error) {
            return error;
        }
        anyhow!(
            "{error:#}. If this repeats, the backup may be damaged; see `kubus backup check`, and try an earlier one"
        )
    })?;
    run.save(|status| {
        status.restore.get_or_insert_default().step = RestoreStep::Placed;
        status.log.extend(restored.warnings.iter().map(|warning| format!("Warning: {warning}")));
        status.log.extend(restored.replaced.map(|path| earlier_contents(&path, node)));
    })
}

/// Shows in the operation's status how much `work` has transferred.
fn with_progress<T>(run: &Run<'_>, title: &str, work: impl FnOnce(&Step) -> T) -> T {
    let progress = &step(title);
    progress.update("0 MB");
    let (finished, is_finished) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while is_finished.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                run.progress(format!("{title} ({})", progress.detail()));
            }
        });
        let _finished = finished;
        work(progress)
    })
}

/// It also runs after a cancellation, and may be repeated.
fn switch(run: &Run<'_>, spec: &RestoreSpec, survey: &Survey, volume: &LocalVolume) -> anyhow::Result<()> {
    let status = saved(run);
    let target = &status.to_node;
    let controller = &run.job.controller;
    if let Some(lost) = &spec.lost_node {
        volume.annotate(controller, node_loss::LEFT_ON, Some(lost))?;
    }
    let directory = transfer::volumes_directory(&run.job.releaser, target)?;
    // A lost node's copy has the last writes, which no user has given up.
    let notes = transfer::switch(&run.job.releaser, controller, survey, volume, target, &directory, spec.overwrite)?;
    if spec.lost_node.is_some() {
        node_loss::report_restored(controller, volume, &status);
    }
    run.report(format!("* Restored 1 volume(s) of {} on {target}", status.from_node))?;
    notes.iter().try_for_each(|note| run.report(note))
}

/// Cleans up after a failure or a cancellation. Returns true if the claim has the backup's data, so that it was too late.
pub fn release(run: &Run<'_>) -> anyhow::Result<bool> {
    let spec = &run.operation().spec.restore.unwrap_or_default();
    if spec.with_recovery_key {
        return Ok(run.job.is_cancelled() && reservation::wait_for_command(run).is_ok());
    }
    let status = saved(run);
    // The node removes a temporary copy when its transfer ends.
    if status.step == RestoreStep::Copying {
        return Ok(false);
    }
    let admin = &run.job.releaser;
    let node = &status.to_node;
    let survey = Survey::take(admin)?;
    let is_on_target = |volume: &&LocalVolume| volume.node == *node && volume.directory() == status.directory;
    match survey.volumes.iter().find(is_on_target) {
        // The data is in place, but has not fitted into its volume.
        Some(volume) if status.needs_unpacking && volume.annotation(UNPACK).is_some() => {}
        Some(volume) if spec.into.is_some() => return beside::keep_if_claimed(run, volume),
        Some(volume) if status.step == RestoreStep::Placed => return switch(run, spec, &survey, volume).map(|()| true),
        Some(_) => run.report(format!(
            "Warning: the restore was interrupted in its last step, so the claim may have the backup's data. Any \
             earlier contents are then in local-volumes/.replaced/ on {node}"
        ))?,
        // The claim was deleted, and its node keeps the directory for an undo.
        None if spec.into.is_none() && status.from_node == *node => {}
        None => {
            copies::set_aside(admin, &survey, &status.directory, node)?.iter().try_for_each(|note| run.report(note))?
        }
    }
    Ok(false)
}
