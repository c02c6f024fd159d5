//! Transfers volumes with the recovery key, and lets their objects and pods follow restored data.

use super::choice::Candidate;
use super::facts::has_data;
use super::source::Source;
use crate::offsite::copies;
use crate::offsite::local_volume::node_of;
use crate::offsite::restic::{self, Restore};
use crate::offsite::survey::{LocalVolume, Presence, Survey, directory_of};
use crate::volume_move::repoint;
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kubus_client::{HasMetadata, Unless};
use kubus_host::archive::{Selection, Written};
use kubus_host::{Admin, Host, Request, Step, step, summary};
use kubus_proto::Reason;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The volumes that one archive returns to one node.
pub struct Transfer<'a> {
    pub from: &'a Candidate,
    /// The node whose archive it is.
    pub holder: &'a str,
    pub target: &'a str,
    pub volumes: Vec<&'a LocalVolume>,
}

/// The error of a transfer of the archive of `node`.
pub fn unusable(node: &str, from: &Candidate, error: &anyhow::Error) -> anyhow::Error {
    if Admin::lacks_room(error) {
        return anyhow::anyhow!("cannot restore the volumes of {node}: {error:#}");
    }
    anyhow::anyhow!(
        "cannot restore the volumes of {node} from {}: {error:#}. If this repeats, the archive is damaged; take an earlier \
         one with: kubus backup restore --key FILE --volumes-of {node} --backup NAME",
        from.backup.name()
    )
}

/// Unpacks the volumes on the target, and only then points their objects at it.
pub fn run(admin: &Admin, source: &Source, survey: &Survey, transfer: &Transfer<'_>) -> anyhow::Result<()> {
    let Transfer { from, holder, target, volumes } = transfer;
    let host = survey.host_of(target).with_context(|| format!("no host with the node {target} responds"))?;
    let progress = step(format!("Restoring {} volume(s) on {target}", volumes.len()));
    let names = volumes.iter().map(|volume| volume.directory().to_owned()).collect();
    let selection = Selection { names, is_listed: from.manifest().is_some(), sources: Default::default() };
    let line = format!("{}\n", json!(selection));
    let written = if from.is_incremental() {
        restore_snapshots(admin, source, survey, host, transfer, &progress)
    } else {
        admin.retrying(|| {
            let archive = source.archive(from, &from.backup.volumes_object(holder), &progress)?;
            admin.call(
                host,
                Request::RestoreVolumes { node: (*target).to_owned() },
                &mut line.as_bytes().chain(archive),
            )
        })
    };
    let written = written.map_err(|error| unusable(holder, from, &error))?;
    adopt(admin, survey, volumes, target, &written)?;
    progress.done(format!("Restored {} volume(s) of {holder} on {target}", written.restored.len()));
    written.replaced.iter().for_each(|path| eprintln!("{}", earlier_contents(path, target)));
    let is_absent = |volume: &&&LocalVolume| written.restored.iter().all(|name| name != volume.directory());
    let absent: Vec<String> = volumes.iter().filter(is_absent).map(|volume| volume.claim()).collect();
    ensure!(absent.is_empty(), "the backup {} does not have the data of {}", from.backup.name(), summary(&absent));
    Ok(())
}

/// Restores the volumes of an incremental backup, in place of those that the target has. One that fails keeps none of
/// the others from its pods.
pub fn restore_snapshots(
    admin: &Admin,
    source: &Source,
    survey: &Survey,
    host: &Host,
    transfer: &Transfer<'_>,
    progress: &Step,
) -> anyhow::Result<Written> {
    let node = transfer.target;
    let contents = source.contents(transfer.from, transfer.holder, progress)?;
    let mut written = Written::default();
    let mut failures = Vec::new();
    let mut kind = io::ErrorKind::Other;
    for volume in &transfer.volumes {
        let Some(stored) = contents.get(volume.directory()) else { continue };
        // A pod may have started during the download.
        let is_idle = || {
            ensure!(!has_data(survey, volume) || volume.pods(admin)?.is_empty(), "a pod has begun to use it");
            Ok(())
        };
        let restore =
            Restore { stored, host, node, directory: volume.directory(), btrfs_bytes: restic::btrfs_bytes(volume) };
        match restic::restore(admin, source.bucket(), &restore, progress, is_idle) {
            Ok(restored) => {
                written.directory = restored.root;
                written.restored.push(volume.directory().to_owned());
                written.replaced.extend(restored.replaced);
                written
                    .warnings
                    .extend(restored.warnings.iter().map(|warning| format!("{}: {warning}", volume.claim())));
            }
            Err(error) => {
                if Admin::lacks_room(&error) {
                    kind = io::ErrorKind::StorageFull;
                }
                failures.push(format!("{}: {error:#}", volume.claim()));
            }
        }
    }
    if !failures.is_empty() {
        adopt(admin, survey, &transfer.volumes, node, &written)?;
        bail!(io::Error::new(kind, summary(&failures)));
    }
    Ok(written)
}

/// Points the volumes whose directories `target` now has at those, and lets their pods follow.
pub fn adopt(
    admin: &Admin,
    survey: &Survey,
    volumes: &[&LocalVolume],
    target: &str,
    written: &Written,
) -> anyhow::Result<()> {
    let controller = admin.as_controller()?;
    let is_written =
        |volume: &&&LocalVolume| written.restored.iter().chain(&written.kept).any(|name| name == volume.directory());
    written.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
    let mut notes = BTreeSet::new();
    for volume in volumes.iter().filter(is_written) {
        admin.check_stop()?;
        repoint(&controller, volume, hostname(survey, target), &written.directory)?;
        notes.extend(release_pods(admin, volume, target)?);
        notes.extend(set_earlier_aside(admin, survey, volume, target));
        notes.extend(departure_notes(survey, volume, target));
    }
    notes.iter().rev().for_each(|note| eprintln!("{note}"));
    Ok(())
}

/// The label that volumes select a node by.
pub fn hostname<'a>(survey: &'a Survey, node: &'a str) -> &'a str {
    survey.nodes.get(node).map_or(node, |node| &node.hostname)
}

/// The directory of a node's local volumes, as its agent spells it.
pub fn volumes_directory(admin: &Admin, node: &str) -> anyhow::Result<PathBuf> {
    directory_of(&admin.all::<Node>().get(node)?)
}

pub fn earlier_contents(path: &Path, node: &str) -> String {
    format!(
        "The earlier contents are kept in {} on {node} until they expire; see: kubus volume deleted -A",
        path.display()
    )
}

/// Sets aside the data of a volume that was overwritten on another node. Returns a line for the user.
pub fn set_earlier_aside(admin: &Admin, survey: &Survey, volume: &LocalVolume, target: &str) -> Option<String> {
    if volume.node == target || survey.presence(volume) != Presence::Present {
        return None;
    }
    // The restore has succeeded, and `kubus status` reports a copy that stays.
    copies::set_aside(admin, survey, volume.directory(), &volume.node)
        .unwrap_or_else(|error| Some(format!("Warning: {} has not set its copy aside: {error:#}", volume.node)))
}

/// What the user should know about the node that a volume has left.
pub fn departure_notes(survey: &Survey, volume: &LocalVolume, target: &str) -> Vec<String> {
    let node = &volume.node;
    let mut notes = Vec::new();
    if node != target && survey.presence(volume) == Presence::Unreachable {
        let path = volume.path.display();
        notes.push(format!("If {node} still has the earlier contents of {}, they stay in {path}", volume.claim()));
    }
    if node != target && survey.nodes.contains_key(node) && survey.host_of(node).is_none() {
        notes.push(format!(
            "Next:  kubus delete node {node}    # if it is gone for good; its pods then start on {target}"
        ));
    }
    notes
}

/// Finishes restores that were interrupted between a volume's directory and its object.
pub fn correct_paths(admin: &Admin, survey: &Survey, volumes: &[&LocalVolume]) -> anyhow::Result<()> {
    let controller = admin.as_controller()?;
    for volume in volumes.iter().filter(|volume| survey.presence(volume) == Presence::Present) {
        if let (Some(listing), Some(node)) = (survey.listings.get(&volume.node), survey.nodes.get(&volume.node))
            && volume.path != listing.directory.join(volume.directory())
        {
            repoint(&controller, volume, &node.hostname, &listing.directory)?;
        }
    }
    Ok(())
}

/// Deletes the pods that wait for the volume on another node, if their controllers create them again. Returns what the
/// user has to do about the others.
pub fn release_pods(admin: &Admin, volume: &LocalVolume, target: &str) -> anyhow::Result<Vec<String>> {
    let mut notes = Vec::new();
    for pod in volume.pods(admin)?.iter().filter(|pod| node_of(pod) != Some(target)) {
        let namespace = pod.namespace();
        let name = pod.name();
        if crate::volume_move::is_managed(pod) {
            admin.namespaced::<Pod>(namespace).delete(name).unless(Reason::NotFound)?;
        } else {
            let node = node_of(pod).unwrap_or_default();
            notes.push(format!("Next:  create the pod {namespace}/{name} again, because it is bound to {node}"));
        }
    }
    Ok(notes)
}
