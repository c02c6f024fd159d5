//! Decides what happens to each claim of a namespace. Pure.

use super::NamespaceArgs;
use super::contents::{Contents, is_bound};
use super::marks::{self, DATA_REPLACED, RESTORED_FROM, RESTORING};
use super::placement::{Place, Placement, class_of};
use super::target::{Target, claims_path, pods_path};
use crate::mapping::{Mapping, name};
use crate::offsite::survey::{LocalVolume, Presence, uses_claim};
use crate::volume_move::capacity_bytes;
use anyhow::{Context, bail, ensure};
use kubus_api::recreate::{is_terminating, remove};
use kubus_host::summary;
use kubus_proto::json::text;
use kubus_proto::sized_volumes::SIZED_SUFFIX;
use serde_json::Value;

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
    pub original: &'a Value,
    pub mapped: Value,
    pub existing: Option<&'a Value>,
    /// Its volume in the backup, and the node whose archive has that.
    pub data: Option<(&'a LocalVolume, &'a str)>,
    pub action: ClaimAction,
    pub notes: Vec<String>,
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

    fn existing(&self, original: &Value) -> Option<&'a Value> {
        self.target.get(&claims_path(self.args.target()), self.args.new_claim.as_deref().unwrap_or(name(original)))
    }

    fn live_volume(&self, claim: &Value) -> Option<&'a LocalVolume> {
        self.target.survey.volumes.iter().find(|volume| is_bound(volume, claim))
    }

    /// An error refuses the whole restore.
    pub fn plan(&mut self, original: &'a Value, mapping: &Mapping) -> anyhow::Result<ClaimStep<'a>> {
        let claim = name(original);
        let existing = self.existing(original);
        ensure!(!existing.is_some_and(is_terminating), "it is being deleted; stop its pods, and run this again");
        let is_emptied = self.args.empty_claim.iter().any(|empty| empty == claim);
        let data = self.contents.data_of(original).filter(|_| !is_emptied);
        let result = mapping.map(original)?;
        let mut notes = result.notes;
        let mut mapped = result.object;
        mapped["metadata"]["name"] = self.args.new_claim.as_deref().unwrap_or(claim).into();
        [RESTORING, RESTORED_FROM].into_iter().for_each(|key| remove(&mut mapped, &["metadata", "annotations", key]));
        remove(&mut mapped, &["spec", "volumeName"]);
        if data.is_some() || is_emptied {
            ["dataSource", "dataSourceRef", "selector"].into_iter().for_each(|key| remove(&mut mapped, &["spec", key]));
        }
        if let Some((volume, _)) = data {
            let origin = format!("{}/{}/{claim}", self.contents.from.backup.name(), self.args.source);
            mapped["metadata"]["annotations"][RESTORED_FROM] = origin.into();
            if existing.is_none() && !mapping.is_copy() && self.args.new_claim.is_none() {
                notes.extend(self.check_newer_data(volume)?);
            }
        }
        if self.args.new_claim.is_none() {
            let warning =
                |other| format!("Warning: its pod also used the claim {other}, which is not restored with it");
            notes.extend(self.contents.companions.iter().map(warning));
        }
        let action = match (existing, data) {
            (None, Some((volume, holder))) => ClaimAction::Create(self.placement.place(&mapped, volume, holder)?),
            (Some(existing), Some((volume, holder))) => self.for_existing(existing, &mapped, volume, holder)?,
            (Some(existing), None) => {
                ensure!(
                    !marks::is_unfinished(existing),
                    "it waits for the data of an earlier restore; first delete it"
                );
                ClaimAction::Done
            }
            (None, None) => {
                let is_unused = self.contents.volume_of(original).is_some_and(|volume| !volume.is_used());
                ensure!(
                    is_emptied || is_unused || text(&original["spec"]["volumeName"]).is_empty(),
                    "the backup does not have its data; choose another backup, create the claim yourself, or pass --empty-claim {claim}"
                );
                notes.extend(class_of(&mapped, self.target).err().map(|error| format!("Warning: {error}")));
                ClaimAction::CreateEmpty
            }
        };
        Ok(ClaimStep { original, mapped, existing, data, action, notes })
    }

    /// A node may have kept a deleted claim's data. The backup's takes its place only if the user has chosen a backup.
    fn check_newer_data(&self, volume: &LocalVolume) -> anyhow::Result<Option<String>> {
        // A claim that was restored or created again since the backup has another UID after this prefix.
        let prefix = format!("{}_", volume.claim().replace('/', "_"));
        for (node, listing) in &self.target.survey.listings {
            let mut directories = listing.names.iter().chain(&listing.deleted);
            if let Some(kept) = directories.find(|kept| *kept == volume.directory() || kept.starts_with(&prefix)) {
                let age = if kept == volume.directory() { "is newer" } else { "may be newer" };
                let undone = match self.target.namespace {
                    Value::Null => format!("namespace/{}", self.args.source),
                    _ => format!("pvc/{} -n {}", text(&volume.object["spec"]["claimRef"]["name"]), self.args.source),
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
        existing: &Value,
        mapped: &Value,
        original: &LocalVolume,
        holder: &str,
    ) -> anyhow::Result<ClaimAction> {
        let is_unfinished = marks::is_unfinished(existing) && marks::origin(existing).1 == marks::origin(mapped).1;
        let is_from_backup = marks::origin(existing) == marks::origin(mapped);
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
        if is_from_backup && self.args.claim.is_none() && marks::stage(&self.target.namespace) == DATA_REPLACED {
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
        let is_same =
            volume.directory() == original.directory() || marks::origin(existing).1 == marks::origin(mapped).1;
        if !is_same || is_unfinished || self.args.claim.is_some() {
            bail!("a claim of this name has other data; --overwrite replaces that with the backup's");
        }
        Ok(ClaimAction::Keep)
    }

    fn check_replacement(&self, volume: &LocalVolume, original: &LocalVolume) -> anyhow::Result<()> {
        let is_smaller =
            volume.directory().ends_with(SIZED_SUFFIX) && capacity_bytes(volume) < capacity_bytes(original);
        ensure!(
            !is_smaller && volume.object["spec"]["volumeMode"] == original.object["spec"]["volumeMode"],
            "it is smaller than in the backup, or has another volumeMode; first delete it"
        );
        let is_user =
            |pod: &&Value| uses_claim(pod, volume) && !matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed");
        let pods: Vec<String> =
            self.target.list(&pods_path(self.args.target())).filter(is_user).map(|pod| name(pod).to_owned()).collect();
        ensure!(pods.is_empty(), "first stop the pods that use it: {}", summary(&pods));
        Ok(())
    }
}
