//! Makes one node's copy of a claim the claim's data, and sets the other copies aside. Every step may be repeated.

use super::Run;
use crate::offsite::restore::has_data;
use crate::offsite::survey::{LocalVolume, Presence, Survey};
use crate::offsite::{copies, release_pods};
use crate::volume_move::switchover;
use anyhow::{Context, bail, ensure};
use kubus_api::standby::{Cause, Protection, VolumeStandby};
use kubus_client::{HasMetadata, Patch};
use kubus_host::summary;
use kubus_proto::pod::statuses;
use serde_json::json;

pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let node = &operation.spec.adopt.as_ref().context("spec.adopt is missing")?.node;
    let admin = &run.job.admin;
    run.authorize("create", "pods/eviction", operation.namespace(), "")?;
    let survey = copies::survey(admin)?;
    let volumes = run.volumes(&survey)?;
    let mut on_standby = Vec::new();
    let mut outdated = Vec::new();
    for volume in &volumes {
        run.authorize("patch", "persistentvolumes", "", volume.name())?;
        let Some(object) = switchover::read(admin, volume)? else { continue };
        if object.spec.standby == *node && object.protection() != Protection::Copying {
            on_standby.push(*volume);
        }
        if object.newer_round().is_some() {
            outdated.push(object);
        }
    }
    if let Some(first) = outdated.first() {
        return choose_after_rollback(run, &survey, first, node);
    }
    let (promoted, volumes): (Vec<_>, Vec<_>) = volumes.into_iter().partition(|volume| {
        on_standby.iter().any(|other| other.name() == volume.name())
            && !nodes_with_data(&survey, volume).contains(&node.as_str())
    });
    volumes.iter().try_for_each(|volume| check(run, &survey, volume, node))?;
    promote(run, &survey, &promoted, node)?;
    for volume in volumes {
        let mut others = nodes_with_data(&survey, volume);
        others.retain(|other| other != node);
        if operation.spec.dry_run {
            run.report(format!("{} would use the copy on {node}", volume.claim()))?;
            others.iter().try_for_each(|other| run.report(format!("{other} would set its copy aside")))?;
            continue;
        }
        run.job.check()?;
        copies::point_at(&run.job.controller, &survey, volume, node)?;
        run.report(format!("{} uses the copy on {node}", volume.claim()))?;
        release_pods(&run.job.releaser, volume, node)?.iter().try_for_each(|note| run.report(note))?;
        for other in others {
            let note = copies::set_aside(admin, &survey, volume.directory(), other)?;
            let deleted = || format!("{other} keeps its copy as a deleted claim, until it expires or you purge it");
            run.report(note.unwrap_or_else(deleted))?;
        }
    }
    Ok(())
}

/// The primary of `object` has older data than its standby. The choice holds for the whole group, which is from one time.
fn choose_after_rollback(run: &Run<'_>, survey: &Survey, object: &VolumeStandby, node: &str) -> anyhow::Result<()> {
    let spec = &object.spec;
    let is_in_group = |volume: &&LocalVolume| {
        let other = survey.standbys.get(volume.name());
        other.is_some_and(|other| other.spec.group == spec.group && other.spec.primary == spec.primary)
    };
    let group: Vec<&LocalVolume> = survey.volumes.iter().filter(is_in_group).collect();
    group.iter().try_for_each(|volume| run.authorize("patch", "persistentvolumes", "", volume.name()))?;
    let left_out = run.volumes(survey)?.into_iter().find(|volume| !is_in_group(volume));
    if let Some(volume) = left_out {
        bail!("{} and {} are not used together; adopt one after the other", spec.claim, volume.claim());
    }
    if node == spec.standby {
        // They began while the standby could not be asked, and would serve beside their successors.
        for volume in &group {
            let mut pods = volume.pods(&run.job.admin)?;
            pods.retain(|pod| {
                statuses(pod).any(|status| status.state.as_ref().is_some_and(|state| state.running.is_some()))
            });
            let names: Vec<String> = pods.iter().map(|pod| pod.name().to_owned()).collect();
            ensure!(
                names.is_empty(),
                "first delete the pods that run on the older data of {}: {}",
                volume.claim(),
                summary(&names)
            );
        }
        return take_over(run, &group, node);
    }
    ensure!(
        node == spec.primary,
        "{} has its data on {} and {}, not on {node}",
        spec.claim,
        spec.primary,
        spec.standby
    );
    let patch = json!({"spec": {"abandonedRound": object.newer_round().map(|round| &round.id)}});
    for volume in group {
        let is_dry_run = run.operation().spec.dry_run;
        if !is_dry_run {
            run.job.controller.all::<VolumeStandby>().patch(volume.name(), Patch::Merge(&patch))?;
        }
        let verb = if is_dry_run { "would use" } else { "uses" };
        run.report(format!(
            "{} {verb} the older data on {node}; {} keeps the newer data as an old copy, until that expires",
            volume.claim(),
            spec.standby
        ))?;
    }
    Ok(())
}

/// The copy of these volumes is their standby.
fn promote(run: &Run<'_>, survey: &Survey, volumes: &[&LocalVolume], node: &str) -> anyhow::Result<()> {
    if let Some(volume) = volumes.iter().find(|volume| survey.presence(volume) == Presence::Present) {
        let (namespace, name) = volume.claim_key();
        bail!(
            "{} has its data on {}; to lose no write, run: kubus volume move {name} -n {namespace} --to-node {node}",
            volume.claim(),
            volume.node
        );
    }
    take_over(run, volumes, node)
}

fn take_over(run: &Run<'_>, volumes: &[&LocalVolume], node: &str) -> anyhow::Result<()> {
    if run.operation().spec.dry_run {
        return volumes
            .iter()
            .try_for_each(|volume| run.report(format!("{} would use its standby on {node}", volume.claim())));
    }
    volumes.iter().try_for_each(|volume| switchover::begin(&run.job.controller, volume, node, Cause::Declared))?;
    for volume in volumes {
        switchover::wait(run, volume, node)?;
        run.report(format!("{} uses its standby on {node}", volume.claim()))?;
    }
    Ok(())
}

fn nodes_with_data<'a>(survey: &'a Survey, volume: &'a LocalVolume) -> Vec<&'a str> {
    let mut nodes = copies::holders(survey, volume);
    nodes.extend((survey.presence(volume) == Presence::Present).then_some(volume.node.as_str()));
    nodes
}

fn check(run: &Run<'_>, survey: &Survey, volume: &LocalVolume, node: &str) -> anyhow::Result<()> {
    let claim = volume.claim();
    ensure!(survey.host_of(node).is_some(), "no host with the node {node} responds; see: kubus status");
    ensure!(nodes_with_data(survey, volume).contains(&node), "{node} has no copy of {claim}; see: kubus status");
    if volume.node != node && has_data(survey, volume) {
        let pods = volume.pods(&run.job.admin)?;
        let names: Vec<String> = pods.iter().map(|pod| pod.name().to_owned()).collect();
        ensure!(names.is_empty(), "first stop the pods that use {claim} on {}: {}", volume.node, summary(&names));
    }
    Ok(())
}
