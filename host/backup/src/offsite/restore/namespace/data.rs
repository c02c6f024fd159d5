//! Creates claims and fills their volumes. A claim names its volume from the start, and the volume's directory appears
//! only with all of its data, so a pod can only wait.

use super::claim_plan::{ClaimAction, ClaimStep};
use super::contents::is_bound;
use super::marks::{RESTORED_FROM, RESTORING, STARTED};
use super::objects::fail_with;
use super::placement::Place;
use super::target::{Author, claims_path};
use super::unpack;
use crate::mapping::{label, name};
use crate::offsite::restic::{self, Restore};
use crate::offsite::restore::choice::Candidate;
use crate::offsite::restore::source::Source;
use crate::offsite::restore::{beside, facts, reservation, transfer};
use crate::offsite::survey::{LocalVolume, Presence, Survey, VOLUMES_PATH};
use anyhow::{Context, ensure};
use kubus_host::archive::{Selection, Written};
use kubus_host::{Admin, Request, step};
use kubus_proto::json::text;
use kubus_proto::quantity::Quantity;
use kubus_proto::request::Method;
use kubus_proto::sized_volumes::{FORMAT, SIZED_SUFFIX};
use serde_json::{Value, json};
use std::io::Read;

/// With a namespace, a UID and a suffix, this much of a claim's name fits into a directory's name.
const NAME_LIMIT_BYTES: usize = 140;

pub struct Restorer<'a> {
    pub admin: &'a Admin,
    pub controller: &'a Admin,
    pub author: &'a Author,
    pub source: &'a Source,
    pub from: &'a Candidate,
    pub survey: &'a Survey,
}

fn collection(claim: &Value) -> String {
    claims_path(text(&claim["metadata"]["namespace"]))
}

/// Gives a claim a volume like `spec`, whose directory does not exist yet.
pub fn create_volume(
    admin: &Admin,
    controller: &Admin,
    survey: &Survey,
    claim: &Value,
    spec: &Value,
    place: &Place,
) -> anyhow::Result<()> {
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|key| text(&claim["metadata"][key]));
    let suffix = if place.format.is_some() { SIZED_SUFFIX } else { "" };
    let directory = format!("{namespace}_{}_{uid}{suffix}", name.get(..NAME_LIMIT_BYTES).unwrap_or(name));
    let mut volume = beside::new_volume(admin, survey, spec, &place.node, &directory)?;
    volume["metadata"]["name"] = claim["spec"]["volumeName"].clone();
    if let Some(format) = place.format {
        volume["metadata"]["annotations"][FORMAT] = json!(format.name());
        volume["spec"]["capacity"]["storage"] = json!(Quantity::from_bytes(place.bytes.try_into()?).to_string());
    }
    volume["spec"]["storageClassName"] = json!(place.class);
    volume["spec"]["claimRef"] =
        json!({"apiVersion": "v1", "kind": claim["kind"], "namespace": namespace, "name": name, "uid": uid});
    controller.api(Method::Post, VOLUMES_PATH, &volume).map(drop)
}

impl Restorer<'_> {
    /// A claim that fails delays no other.
    pub fn run(&self, steps: &[ClaimStep<'_>]) -> anyhow::Result<()> {
        // All names are taken first, before a StatefulSet that still exists can create empty claims.
        let claims: Vec<_> = steps.iter().map(|step| self.claim(step)).collect();
        let mut failures = Vec::new();
        for (step, claim) in steps.iter().zip(claims) {
            let result = claim.and_then(|claim| self.restore(step, &claim));
            failures.extend(result.err().map(|error| format!("{}: {error:#}", label(&step.mapped))));
        }
        fail_with(&failures)
    }

    fn claim(&self, step: &ClaimStep<'_>) -> anyhow::Result<Value> {
        if let Some(existing) = step.existing {
            return Ok(existing.clone());
        }
        let mut claim = step.mapped.clone();
        if step.data.is_some() {
            claim["spec"]["volumeName"] = json!(format!("pvc-{}", uuid::Uuid::new_v4()));
            claim["metadata"]["annotations"][RESTORING] = json!(STARTED);
        }
        self.author.write(Method::Post, &collection(&claim), &claim)
    }

    fn restore(&self, step: &ClaimStep<'_>, claim: &Value) -> anyhow::Result<()> {
        let Some((original, holder)) = step.data else { return Ok(()) };
        match &step.action {
            ClaimAction::Keep | ClaimAction::Done | ClaimAction::CreateEmpty => return Ok(()),
            ClaimAction::Create(place) => {
                create_volume(self.admin, self.controller, self.survey, claim, &original.object["spec"], place)?
            }
            ClaimAction::Fill | ClaimAction::Replace => {}
        }
        let find = |survey: &Survey| survey.volumes.iter().find(|volume| is_bound(volume, claim)).cloned();
        let volume = find(&Survey::of_objects(self.admin)?).context("it was deleted meanwhile")?;
        reservation::during(self.admin, &[&volume], |admin| {
            // Another operation, or another run of this command, may have had the claim first.
            let survey = facts::refresh(admin, self.survey, &volume.node)?;
            ensure!(
                find(&survey).is_some_and(|current| current.node == volume.node),
                "it was moved or deleted meanwhile"
            );
            let has_data = survey.presence(&volume) != Presence::Lost;
            if !has_data || matches!(step.action, ClaimAction::Replace) {
                self.download(admin, original, holder, &volume, has_data)?;
            }
            unpack::run(admin, self.controller, &volume)
        })?;
        let annotations =
            json!({RESTORING: null, RESTORED_FROM: step.mapped["metadata"]["annotations"][RESTORED_FROM]});
        let patch = json!({"metadata": {"uid": claim["metadata"]["uid"], "annotations": annotations}});
        self.controller.api(Method::Patch, &format!("{}/{}", collection(claim), name(claim)), &patch).map(drop)
    }

    fn download(
        &self,
        admin: &Admin,
        original: &LocalVolume,
        holder: &str,
        volume: &LocalVolume,
        has_data: bool,
    ) -> anyhow::Result<()> {
        let node = &volume.node;
        let directory = volume.directory();
        let host = self.survey.host_of(node).with_context(|| format!("no host with the node {node} responds"))?;
        let progress = step(format!("Restoring {} on {node}", volume.claim()));
        let check_idle = || {
            ensure!(!has_data || volume.pods(admin)?.is_empty(), "a pod has begun to use it");
            Ok(())
        };
        check_idle()?;
        let (replaced, warnings) = if self.from.is_incremental() {
            let contents = self.source.contents(self.from, holder, &progress)?;
            let stored = contents.get(original.directory()).context("the backup does not have its data")?;
            let restore = Restore { stored, host, node, directory, btrfs_bytes: restic::btrfs_bytes(volume) };
            let restored = restic::restore(admin, self.source.bucket(), &restore, &progress, check_idle)?;
            (Vec::from_iter(restored.replaced), restored.warnings)
        } else {
            // A release that does not know `sources` finds no such name in the archive, and changes nothing.
            let selection = Selection {
                names: [directory.to_owned()].into(),
                sources: [(directory.to_owned(), original.directory().to_owned())].into(),
                is_listed: self.from.manifest().is_some(),
            };
            let line = format!("{}\n", json!(selection));
            let written: Written = admin.retrying(|| {
                let archive = self.source.archive(self.from, &self.from.backup.volumes_object(holder), &progress)?;
                admin.call(host, Request::RestoreVolumes { node: node.clone() }, &mut line.as_bytes().chain(archive))
            })?;
            ensure!(written.restored == [directory], "the backup does not have its data, or {node} needs an upgrade");
            (written.replaced, written.warnings)
        };
        progress.done(format!("Restored {} on {node}", volume.claim()));
        warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        replaced.iter().for_each(|path| eprintln!("{}", transfer::earlier_contents(path, node)));
        Ok(())
    }
}
