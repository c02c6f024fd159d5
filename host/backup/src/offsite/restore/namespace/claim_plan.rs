//! Decides what happens to each claim of a namespace. Pure.

use super::NamespaceArgs;
use super::contents::{Contents, is_bound, volume_object};
use super::marks::{DATA_REPLACED, Marks, RESTORED_FROM, RESTORING};
use super::placement::{Place, Placement, class_of};
use super::target::{Target, claims_path, pods_path};
use crate::mapping::{Mapping, Object};
use crate::offsite::restore::origin::{self, Copies, Origin, Sources};
use crate::offsite::survey::{LocalVolume, Presence, uses_claim};
use crate::volume_move::capacity_bytes;
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use kubus_client::HasMetadata;
use kubus_host::summary;
use kubus_proto::pod::is_finished;
use kubus_proto::sized_volumes::{FORMAT, Format, SIZED_SUFFIX};

#[derive(Debug)]
pub enum ClaimAction {
    /// It stays as it is, with other data than the backup's.
    Keep,
    /// An earlier run has given it this backup's data, or there is none to give.
    Done,
    /// Create it for the provisioner.
    CreateEmpty,
    /// Create it unless an earlier run has, give it this volume, and fill that.
    Create(Place),
    /// Give the data to the volume of an earlier run, unless that has it.
    Fill,
    /// Set its volume's data aside for the backup's.
    Replace,
}

pub struct ClaimStep<'a> {
    pub original: &'a Object,
    pub mapped: Object,
    pub existing: Option<&'a Object>,
    /// Its volume in the backup, and where that one's data is.
    pub source: Option<Sources<'a>>,
    /// Whether the cluster cannot read that data without the recovery key.
    pub needs_key: bool,
    pub action: ClaimAction,
    pub notes: Vec<String>,
}

/// The name of a directory has the UID of its first claim, also after an undo.
fn is_same_volume(live: &LocalVolume, original: &LocalVolume) -> bool {
    live.directory() == original.directory()
}

pub struct ClaimPlanner<'a> {
    contents: &'a Contents,
    target: &'a Target,
    args: &'a NamespaceArgs,
    placement: Placement<'a>,
}

impl<'a> ClaimPlanner<'a> {
    pub fn new(contents: &'a Contents, target: &'a Target, args: &'a NamespaceArgs) -> Self {
        let mut planner = Self { contents, target, args, placement: Placement::new(target, args.to_node.as_deref()) };
        for claim in &contents.claims {
            let volume = planner.existing(claim).and_then(|existing| planner.live_volume(existing));
            if let Some(((_, earlier), volume)) = contents.data_of(claim).zip(volume) {
                planner.placement.follow(earlier, &volume.node);
            }
        }
        planner
    }

    fn existing(&self, original: &Object) -> Option<&'a Object> {
        self.target.get(&claims_path(self.args.target()), self.args.new_claim.as_deref().unwrap_or(original.name()))
    }

    fn live_volume(&self, claim: &Object) -> Option<&'a LocalVolume> {
        self.target.survey.volumes.iter().find(|volume| is_bound(volume, claim))
    }

    /// An error refuses the whole restore.
    pub fn plan(&mut self, original: &'a Object, mapping: &Mapping) -> anyhow::Result<ClaimStep<'a>> {
        let claim = original.name();
        let existing = self.existing(original);
        ensure!(
            !existing.is_some_and(Object::is_terminating),
            "it is being deleted; stop its pods, and run this again"
        );
        let is_emptied = self.args.empty_claim.iter().any(|empty| empty == claim);
        let data = self.contents.data_of(original).filter(|_| !is_emptied);
        let result = mapping.map(original)?;
        let mut notes = result.notes;
        let mut mapped = result.object;
        mapped.edit(|json| json["metadata"]["name"] = self.args.new_claim.as_deref().unwrap_or(claim).into());
        mapped.remove(&["metadata", "annotations"], &[RESTORING, RESTORED_FROM]);
        mapped.remove(&["spec"], &["volumeName"]);
        if data.is_some() || is_emptied {
            mapped.remove(&["spec"], &["dataSource", "dataSourceRef", "selector"]);
        }
        let mut source = None;
        let mut needs_key = false;
        if let Some((volume, holder)) = data {
            let from = self.contents.backup_of(volume);
            // A claim that stays as it is gets no data.
            let may_be_filled =
                self.args.overwrite || existing.is_none_or(|claim| self.is_lost_original(claim, volume));
            if may_be_filled && from.is_inconsistent(volume) && self.args.backup.is_none() {
                return Err(from.refuse_inconsistent(volume, None));
            }
            needs_key = self.args.bucket.is_given()
                || from.snapshot_of(volume).is_none()
                || from.signer() != self.target.signer.as_deref();
            // An old copy is moved, and so can return only to the claim that it is of.
            let is_same_claim = !mapping.is_copy() && self.args.new_claim.is_none();
            let takes_newest = is_same_claim && !self.args.names_backup() && !self.args.overwrite && !needs_key;
            let copies = if takes_newest { Copies::All } else { Copies::Ignored };
            let sources = origin::choose(volume, &self.target.survey, Ok((from, holder)), copies)?;
            if matches!(sources.chosen, Origin::Backup { .. }) && from.rank() < self.contents.from.rank() {
                notes.push(format!("Warning: the backup lacks it, so its data is from {}", from.backup.name()));
            }
            source = Some(sources);
            let origin = format!("{}/{}/{claim}", self.contents.from.backup.name(), self.args.source);
            mapped.annotate(RESTORED_FROM, &origin);
            if existing.is_none() && is_same_claim {
                notes.extend(self.check_newer_data(claim, volume)?);
            }
        }
        if self.args.new_claim.is_none() {
            let warning =
                |other| format!("Warning: its pod also used the claim {other}, which is not restored with it");
            notes.extend(self.contents.companions.iter().map(warning));
        }
        let holder = source.as_ref().map(|source| (source.volume, source.chosen.node()));
        let action = match (existing, holder) {
            (None, Some((volume, holder))) => ClaimAction::Create(self.placement.place(&mapped, volume, holder)?),
            (Some(existing), Some((volume, _))) if !needs_key && self.is_lost_original(existing, volume) => {
                ClaimAction::Fill
            }
            (Some(existing), Some((volume, holder))) => self.for_existing(existing, &mapped, volume, holder)?,
            (Some(existing), None) => {
                ensure!(
                    !Marks::of(existing).is_unfinished(),
                    "it waits for the data of an earlier restore; first delete it"
                );
                ClaimAction::Done
            }
            (None, None) => {
                let is_unused = self.contents.volume_of(original).is_some_and(|volume| !volume.is_used());
                ensure!(
                    is_emptied || is_unused || original.volume_name().is_empty(),
                    "the backup does not have its data; choose another backup, create the claim yourself, or pass --empty-claim {claim}"
                );
                notes.extend(class_of(&mapped, self.target).err().map(|error| format!("Warning: {error}")));
                ClaimAction::CreateEmpty
            }
        };
        let target = match &action {
            ClaimAction::Create(place) => Some((&place.node, place.format.map(Format::name))),
            ClaimAction::Fill | ClaimAction::Replace => {
                existing.and_then(|claim| self.live_volume(claim)).map(|live| (&live.node, live.annotation(FORMAT)))
            }
            ClaimAction::Keep | ClaimAction::Done | ClaimAction::CreateEmpty => None,
        };
        if let Some((source, (node, format))) = source.as_ref().zip(target) {
            ensure!(
                !needs_key || !self.target.is_remote,
                "its data is in a full backup of release 0.5.0 or earlier, or in another cluster's backup; run this on a \
                 control plane, without a kubeconfig"
            );
            source.chosen.check_target(&self.target.survey, node)?;
            if let Origin::OldCopy { node: holder, copy } = source.chosen {
                let fits = !copy.name.ends_with(SIZED_SUFFIX) || format == source.volume.annotation(FORMAT);
                ensure!(
                    holder == node && fits,
                    "{holder} keeps an old copy that is newer than any backup; use it on that node and in its own \
                     format, or take the backup with --backup {}",
                    self.contents.from.backup.name()
                );
            }
        }
        Ok(ClaimStep { original, mapped, existing, source, needs_key, action, notes })
    }

    /// Whether it is the backup's own claim, has lost its data, and is to get the newest that there is.
    fn is_lost_original(&self, existing: &Object, original: &LocalVolume) -> bool {
        let is_lost =
            |live: &LocalVolume| is_same_volume(live, original) && self.target.survey.presence(live) == Presence::Lost;
        !self.args.names_backup() && !self.args.overwrite && self.live_volume(existing).is_some_and(is_lost)
    }

    /// A node may have kept a deleted claim's data. The backup's takes its place only if the user has chosen a backup.
    fn check_newer_data(&self, claim: &str, volume: &LocalVolume) -> anyhow::Result<Option<String>> {
        // A claim that was restored or created again since the backup has another UID after this prefix.
        let prefix = format!("{}_", volume.claim().replace('/', "_"));
        for (node, listing) in &self.target.survey.listings {
            let mut directories = listing.names.iter().chain(&listing.deleted);
            if let Some(kept) = directories.find(|kept| *kept == volume.directory() || kept.starts_with(&prefix)) {
                let age = if kept == volume.directory() { "is newer" } else { "may be newer" };
                let undone = match self.target.namespace {
                    None => format!("namespace/{}", self.args.source),
                    Some(_) => format!("pvc/{claim} -n {}", self.args.source),
                };
                ensure!(
                    self.args.names_backup() || self.target.earlier_backup(self.args).is_some(),
                    "{node} still has its data, which {age}; bring that back with `kubus undo {undone}`, or take the backup's with --at {:.0} or --backup {}",
                    self.contents.latest_time(),
                    self.contents.from.backup.name()
                );
                return Ok(Some(format!("Warning: {node} still has data that {age}, and is not used")));
            }
        }
        Ok(None)
    }

    fn for_existing(
        &mut self,
        existing: &Object,
        mapped: &Object,
        original: &LocalVolume,
        holder: &str,
    ) -> anyhow::Result<ClaimAction> {
        let is_unfinished =
            Marks::of(existing).is_unfinished() && Marks::of(existing).origin.1 == Marks::of(mapped).origin.1;
        let is_from_backup = Marks::of(existing).origin == Marks::of(mapped).origin;
        let volume = self.live_volume(existing);
        if is_unfinished && volume.is_none() {
            return Ok(ClaimAction::Create(self.placement.place(existing, original, holder)?));
        }
        let volume = volume.context("a claim of this name exists, and has no local volume; first delete it")?;
        let node = &volume.node;
        let presence = self.target.survey.presence(volume);
        let responds = matches!(presence, Presence::Present | Presence::Lost);
        if is_unfinished && (is_from_backup || presence == Presence::Lost) {
            ensure!(
                responds && self.args.to_node.iter().all(|wanted| wanted == node),
                "an earlier run has put it on {node}; continue on that node, or first delete the claim"
            );
            return Ok(ClaimAction::Fill);
        }
        if is_from_backup && self.args.claim.is_none() && self.target.marks().stage == DATA_REPLACED {
            return Ok(ClaimAction::Done);
        }
        if self.args.overwrite {
            ensure!(responds, "no host with its node {node} responds");
            self.check_replacement(volume, original)?;
            return Ok(ClaimAction::Replace);
        }
        ensure!(presence != Presence::Lost, "it exists, and has no data on {node}; --overwrite gives it the backup's");
        if is_from_backup {
            return Ok(ClaimAction::Done);
        }
        let is_same = is_same_volume(volume, original) || Marks::of(existing).origin.1 == Marks::of(mapped).origin.1;
        if !is_same || is_unfinished || self.args.claim.is_some() {
            bail!("a claim of this name has other data; --overwrite replaces that with the backup's");
        }
        Ok(ClaimAction::Keep)
    }

    fn check_replacement(&self, volume: &LocalVolume, original: &LocalVolume) -> anyhow::Result<()> {
        let is_smaller = volume.annotation(FORMAT).is_some() && capacity_bytes(volume) < capacity_bytes(original);
        ensure!(
            !is_smaller && volume_object(volume).is_block() == volume_object(original).is_block(),
            "it is smaller than in the backup, or has another volumeMode; first delete it"
        );
        let is_user = |pod: &&Object| uses_claim(pod.json(), volume) && !pod.typed::<Pod>().is_some_and(is_finished);
        let pods: Vec<String> =
            self.target.list(&pods_path(self.args.target())).filter(is_user).map(|pod| pod.name().to_owned()).collect();
        ensure!(pods.is_empty(), "first stop the pods that use it: {}", summary(&pods));
        Ok(())
    }
}
