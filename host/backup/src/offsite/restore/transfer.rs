//! Transfers volumes with the recovery key, and lets their objects and pods follow restored data.

use super::choice::Candidate;
use super::facts::has_data;
use super::fit;
use super::origin::Origin;
use super::source::Source;
use crate::offsite::copies;
use crate::offsite::local_volume::node_of;
use crate::offsite::restic::{self, Restore};
use crate::offsite::survey::{LocalVolume, Presence, Survey, directory_of};
use crate::volume_move::repoint;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use kubus_client::{HasMetadata, Unless};
use kubus_host::archive::{Selection, Written};
use kubus_host::{Admin, Host, Request, Step, step, summary};
use kubus_proto::Reason;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The volumes that one archive or old copy returns to one node.
pub struct Transfer<'a> {
    pub origin: Origin<'a>,
    pub target: &'a str,
    pub volumes: Vec<&'a LocalVolume>,
    /// The directory of another volume, whose data the only volume gets.
    pub from_volume: Option<&'a str>,
}

/// Plans a volume's transfer, so that each archive is downloaded once.
pub fn add<'a>(transfers: &mut Vec<Transfer<'a>>, origin: Origin<'a>, target: &'a str, volume: &'a LocalVolume) {
    let is_same = |other: &Transfer<'_>| {
        other.target == target
            && matches!(origin, Origin::Backup { from, holder } if other.origin.is_archive(from, holder))
    };
    match transfers.iter().position(is_same) {
        Some(index) => transfers[index].volumes.push(volume),
        None => transfers.push(Transfer { origin, target, volumes: vec![volume], from_volume: None }),
    }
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

/// Fills the volumes on the target, and only then points their objects at it.
pub fn run(admin: &Admin, source: &Source, survey: &Survey, transfer: &Transfer<'_>) -> anyhow::Result<()> {
    let target = transfer.target;
    let volumes = &transfer.volumes;
    let host = survey.host_of(target).with_context(|| format!("no host with the node {target} responds"))?;
    transfer.origin.check_target(survey, target)?;
    let progress = step(format!("Restoring {} volume(s) on {target}", volumes.len()));
    let mut written = Written::default();
    let mut fills = Vec::new();
    for volume in volumes {
        let stored_as = transfer.from_volume.unwrap_or(volume.directory());
        let fill = Fill { volume, stored_as, has_data: has_data(survey, volume) };
        fill.check_idle(admin)?;
        fills.push(fill);
    }
    let (result, holder) = match transfer.origin {
        Origin::Backup { from, holder } => {
            let download = Download { source, from, holder, host, node: target };
            let result = download.run(admin, &fills, &progress, &mut written);
            (result.map_err(|error| unusable(holder, from, &error)), holder)
        }
        Origin::OldCopy { node, copy } => {
            for Fill { volume, has_data, .. } in &fills {
                ensure!(!has_data, "{} may still be in use on {}; see: kubus status", volume.claim(), volume.node);
                written.directory = return_old_copy(admin, host, node, volume.directory(), &copy.id())?;
                written.restored.push(volume.directory().to_owned());
            }
            (Ok(()), node)
        }
    };
    // One volume that fails keeps none of the others from its pods.
    adopt(admin, survey, volumes, target, &written)?;
    written.replaced.iter().for_each(|path| eprintln!("{}", earlier_contents(path, target)));
    result?;
    for fill in fills.iter().filter(|fill| fill.stored_as != fill.volume.directory()) {
        fit::unpack(admin, &admin.as_controller()?, fill.volume.name(), target)?;
    }
    progress.done(format!("Restored {} volume(s) of {holder} on {target}", written.restored.len()));
    Ok(())
}

/// Returns the directory of the node's volumes.
pub fn return_old_copy(admin: &Admin, host: &Host, node: &str, directory: &str, id: &str) -> anyhow::Result<PathBuf> {
    let request = Request::ReturnOldCopy { node: node.to_owned(), directory: directory.to_owned(), id: id.to_owned() };
    admin.call(host, request, &mut io::empty())
}

/// A volume that gets a backup's data, in place of any that the node has.
struct Fill<'a> {
    volume: &'a LocalVolume,
    /// The name of its directory in the backup.
    stored_as: &'a str,
    has_data: bool,
}

impl Fill<'_> {
    fn check_idle(&self, admin: &Admin) -> anyhow::Result<()> {
        ensure!(!self.has_data || self.volume.pods(admin)?.is_empty(), "a pod has begun to use it");
        Ok(())
    }
}

/// The way from the archive of `holder` to `node`.
struct Download<'a> {
    source: &'a Source,
    from: &'a Candidate,
    holder: &'a str,
    host: &'a Host,
    node: &'a str,
}

impl Download<'_> {
    /// After an error too, `written` has the volumes that are in place.
    fn run(&self, admin: &Admin, fills: &[Fill<'_>], progress: &Step, written: &mut Written) -> anyhow::Result<()> {
        if self.from.is_incremental() {
            self.snapshots(admin, fills, progress, written)?;
        } else {
            *written = self.archive(admin, fills, progress)?;
            ensure!(written.refused.is_empty(), summary(&written.refused));
        }
        let is_absent = |fill: &&Fill<'_>| written.restored.iter().all(|name| name != fill.volume.directory());
        let absent: Vec<String> = fills.iter().filter(is_absent).map(|fill| fill.volume.claim()).collect();
        ensure!(absent.is_empty(), "the backup does not have the data of {}", summary(&absent));
        Ok(())
    }

    fn archive(&self, admin: &Admin, fills: &[Fill<'_>], progress: &Step) -> anyhow::Result<Written> {
        let name = |fill: &Fill<'_>| fill.volume.directory().to_owned();
        let selection = Selection {
            names: fills.iter().map(name).collect(),
            sources: fills.iter().map(|fill| (name(fill), fill.stored_as.to_owned())).collect(),
            is_listed: self.from.manifest().is_some(),
        };
        let line = format!("{}\n", json!(selection));
        admin.retrying(|| {
            let archive = self.source.archive(self.from, &self.from.backup.volumes_object(self.holder), progress)?;
            let request = Request::RestoreVolumes { node: self.node.to_owned() };
            admin.call(self.host, request, &mut line.as_bytes().chain(archive))
        })
    }

    fn snapshots(
        &self,
        admin: &Admin,
        fills: &[Fill<'_>],
        progress: &Step,
        written: &mut Written,
    ) -> anyhow::Result<()> {
        let Self { source, from, holder, host, node } = *self;
        let contents = source.contents(from, holder, progress)?;
        let mut failures = Vec::new();
        let mut kind = io::ErrorKind::Other;
        for fill in fills {
            let Some(stored) = contents.get(fill.stored_as) else { continue };
            let claim = fill.volume.claim();
            let directory = fill.volume.directory();
            let restore = Restore { stored, host, node, directory, btrfs_bytes: restic::btrfs_bytes(fill.volume) };
            // A pod may have started during the download.
            match restic::restore(admin, source.bucket()?, &restore, progress, || fill.check_idle(admin)) {
                Ok(restored) => {
                    written.directory = restored.root;
                    written.restored.push(directory.to_owned());
                    written.replaced.extend(restored.replaced);
                    written.warnings.extend(restored.warnings.iter().map(|warning| format!("{claim}: {warning}")));
                }
                Err(error) => {
                    if Admin::lacks_room(&error) {
                        kind = io::ErrorKind::StorageFull;
                    }
                    failures.push(format!("{claim}: {error:#}"));
                }
            }
        }
        ensure!(failures.is_empty(), io::Error::new(kind, summary(&failures)));
        Ok(())
    }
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
        notes.extend(switch(admin, &controller, survey, volume, target, &written.directory, true)?);
    }
    notes.iter().rev().for_each(|note| eprintln!("{note}"));
    ensure!(written.refused.is_empty(), summary(&written.refused));
    Ok(())
}

/// The last step of every restore in place: points a volume at its data in the `directory` of `target`, and lets its
/// pods follow. With `discards`, another node sets its copy aside. It may be repeated, and returns lines for the user.
pub fn switch(
    admin: &Admin,
    controller: &Admin,
    survey: &Survey,
    volume: &LocalVolume,
    target: &str,
    directory: &Path,
    discards: bool,
) -> anyhow::Result<Vec<String>> {
    repoint(controller, volume, hostname(survey, target), directory)?;
    let mut notes = release_pods(admin, volume, target)?;
    if discards {
        notes.extend(set_earlier_aside(admin, survey, volume, target));
    }
    notes.extend(departure_notes(survey, volume, target));
    Ok(notes)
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
fn set_earlier_aside(admin: &Admin, survey: &Survey, volume: &LocalVolume, target: &str) -> Option<String> {
    if volume.node == target || survey.presence(volume) != Presence::Present {
        return None;
    }
    // The restore has succeeded, and `kubus status` reports a copy that stays.
    copies::set_aside(admin, survey, volume.directory(), &volume.node)
        .unwrap_or_else(|error| Some(format!("Warning: {} has not set its copy aside: {error:#}", volume.node)))
}

/// What the user should know about the node that a volume has left.
fn departure_notes(survey: &Survey, volume: &LocalVolume, target: &str) -> Vec<String> {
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
