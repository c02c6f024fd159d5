//! Gives each volume of a restored cluster its newest data.

use super::choice::{self, Candidate, Inconsistent};
use super::origin::{self, Copies, Origin, Sources};
use super::source::Source;
use super::transfer::{self, Transfer};
use super::{legacy, reservation, survivors};
use crate::offsite::catalog::State;
use crate::offsite::copies;
use crate::offsite::survey::{LocalVolume, Presence, Survey};
use anyhow::{Context, ensure};
use jiff::Timestamp;
use kubus_api::volume_operation::VolumeOperation;
use kubus_host::archive::Written;
use kubus_host::{Admin, ClusterSpec, Progress, Request, step};
use std::collections::BTreeMap;

/// Fails if [`run`] may need restic and this host has none, so that no cluster starts without its data.
pub fn check_host(chosen: &Candidate, all: &[Candidate]) -> anyhow::Result<()> {
    let may_be_used = |other: &&Candidate| {
        chosen.backup.state == State::Partial
            && other.backup.cluster == chosen.backup.cluster
            && other.rank() < chosen.rank()
    };
    if chosen.is_incremental() || all.iter().filter(may_be_used).any(Candidate::is_incremental) {
        kubus_host::restic::program::find().context("cannot restore the volumes")?;
    }
    Ok(())
}

/// Returns the volumes to the nodes that are there, and with `is_moving` the other nodes' volumes to this host.
pub fn run(
    admin: &Admin,
    source: &Source,
    chosen: &Candidate,
    progress: &mut Progress,
    is_moving: bool,
) -> anyhow::Result<()> {
    legacy::finish_relocation(admin)?;
    let controller = admin.as_controller()?;
    let name = chosen.backup.name();
    // The restored objects name the backup before this one.
    for volume in Survey::of_objects(admin)?.volumes.iter().filter(|volume| is_archived(chosen, volume, &volume.node)) {
        if !progress.nodes.contains(&volume.node) && volume.last_backup() < Some(name.as_str()) {
            volume.set_last_backup(&controller, &name)?;
        }
    }
    let operations = if progress.is_running { Vec::new() } else { admin.all::<VolumeOperation>().list()? };
    let survey = survivors::settle(admin, progress, &operations, chosen.backup.time)?;
    let own_node = ClusterSpec::existing(&admin.home)?.nodes.first().map(|node| node.name.clone());
    let mut pending = plan(&survey, chosen, &source.candidates);
    pending.retain(|node, _| progress.nodes.iter().all(|done| done != node));
    let mut failures = Vec::new();
    for (node, planned) in pending {
        // A later run of this command meets a cluster that is in use.
        if let Some(Sources { volume, .. }) =
            planned.iter().find(|one| reservation::is_reserved(one.volume, &operations))
        {
            failures.push(format!("an operation has the claim {}; wait for it, or cancel it", volume.claim()));
            continue;
        }
        let target = match (survey.host_of(node), &own_node) {
            (Some(_), _) => node,
            (None, Some(own_node)) if is_moving && !planned.is_empty() => own_node.as_str(),
            (None, _) => continue,
        };
        let errors = refill(admin, source, &survey, chosen, &planned, target);
        if errors.is_empty() {
            progress.nodes.push(node.to_owned());
        }
        failures.extend(errors.iter().map(|error| format!("{error:#}")));
        progress.save(&admin.home)?;
    }
    ensure!(failures.is_empty(), "{}\nThe cluster runs; afterwards run this command again", failures.join("\n"));
    Ok(())
}

fn is_archived(backup: &Candidate, volume: &LocalVolume, node: &str) -> bool {
    backup.holder(volume.directory(), &volume.node).is_some_and(|holder| holder == node)
}

fn lacks_data(survey: &Survey, volume: &LocalVolume) -> bool {
    survey.presence(volume) == Presence::Lost || survey.host_of(&volume.node).is_none()
}

/// The sources of each node's volumes.
fn plan<'a>(survey: &'a Survey, chosen: &'a Candidate, all: &'a [Candidate]) -> BTreeMap<&'a str, Vec<Sources<'a>>> {
    let name = chosen.backup.name();
    let mut by_node: BTreeMap<&str, Vec<Sources<'a>>> =
        chosen.backup.nodes.iter().map(|node| (node.as_str(), Vec::new())).collect();
    // The user decides about a claim that another node has a copy of.
    for volume in survey.volumes.iter().filter(|volume| copies::holders(survey, volume).is_empty()) {
        // One that has moved or was backed up since is no longer this restore's.
        let is_elsewhere = chosen.holder(volume.directory(), &volume.node).is_some_and(|holder| *holder != volume.node);
        let is_outdated = !is_archived(chosen, volume, &volume.node) && volume.last_backup() > Some(name.as_str());
        if is_elsewhere || is_outdated {
            continue;
        }
        match origin::choose(volume, survey, choice::as_of(volume, chosen, all), Copies::All) {
            Ok(sources) => by_node.entry(volume.node.as_str()).or_default().push(sources),
            Err(error) if volume.is_required() && volume.is_used() && lacks_data(survey, volume) => {
                let claim = volume.claim();
                eprintln!("Warning: {claim} gets no data: {error:#}");
                if error.is::<Inconsistent>() {
                    eprintln!("Next:  kubus backup restore --key FILE --claim {claim} --backup NAME");
                }
            }
            Err(_) => {}
        }
    }
    by_node
}

/// Fills those of one node's volumes that have no data. Returns the errors, since none delays another transfer.
fn refill(
    admin: &Admin,
    source: &Source,
    survey: &Survey,
    chosen: &Candidate,
    planned: &[Sources<'_>],
    target: &str,
) -> Vec<anyhow::Error> {
    let mut transfers = Vec::new();
    let mut intact = Vec::new();
    for sources in planned {
        if !lacks_data(survey, sources.volume) {
            intact.push(sources.volume);
            continue;
        }
        let target = if let Origin::OldCopy { node, .. } = sources.chosen { node } else { target };
        sources.describe(target, Timestamp::now()).iter().for_each(|line| eprintln!("{line}"));
        transfer::add(&mut transfers, sources.chosen, target, sources.volume);
    }
    if !intact.is_empty() {
        eprintln!("{target} has its {} volume(s), which were not changed", intact.len());
    }
    let mut errors = Vec::from_iter(transfer::correct_paths(admin, survey, &intact).err());
    for planned in &transfers {
        // Without a manifest, only the archive knows which of the node's volumes it has.
        let result = if chosen.manifest().is_none() && planned.origin.is_archive(chosen, target) {
            unpack_unlisted(admin, source, survey, chosen, planned)
        } else {
            transfer::run(admin, source, survey, planned)
        };
        errors.extend(result.err());
    }
    errors
}

/// Gives a node all volumes of its archive that it does not have.
fn unpack_unlisted(
    admin: &Admin,
    source: &Source,
    survey: &Survey,
    from: &Candidate,
    transfer: &Transfer<'_>,
) -> anyhow::Result<()> {
    let node = transfer.target;
    let volumes = &transfer.volumes;
    let is_withheld =
        |volume: &LocalVolume| lacks_data(survey, volume) && volumes.iter().all(|own| own.path != volume.path);
    // The whole archive would give the node an outdated copy of a claim that is elsewhere.
    let (Some(host), false) = (survey.host_of(node), survey.volumes_of(node).any(is_withheld)) else {
        return transfer::run(admin, source, survey, transfer);
    };
    let progress = step(format!("Restoring the volumes of {node}"));
    let written: anyhow::Result<Written> = admin.retrying(|| {
        let mut archive = source.archive(from, &from.backup.volumes_object(node), &progress)?;
        admin.call(host, Request::WriteVolumes { node: node.to_owned() }, &mut archive)
    });
    let written = written.map_err(|error| transfer::unusable(node, from, &error))?;
    transfer::adopt(admin, survey, volumes, node, &written)?;
    progress.done(format!("Restored {} volume(s) of {node}", written.restored.len()));
    Ok(())
}
