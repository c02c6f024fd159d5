//! Creates a namespace's claims, and fills their volumes from the backup.

use super::claim_plan::{ClaimAction, ClaimStep};
use super::contents::volume_object;
use super::marks::{RESTORED_FROM, RESTORING};
use super::objects::fail_with;
use super::unpack;
use super::volumes::Volumes;
use crate::mapping::{Object, label};
use crate::offsite::restic::{self, Restore};
use crate::offsite::restore::choice::Candidate;
use crate::offsite::restore::source::Source;
use crate::offsite::restore::transfer;
use crate::offsite::survey::{LocalVolume, Presence};
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kubus_client::{HasMetadata, Patch};
use kubus_host::archive::{Selection, Written};
use kubus_host::{Admin, Request, step};
use serde_json::json;
use std::io::Read;

pub struct Restorer<'a> {
    pub volumes: Volumes<'a>,
    pub source: &'a Source,
    pub from: &'a Candidate,
}

impl Restorer<'_> {
    /// A claim that fails delays no other.
    pub fn run(&self, steps: &[ClaimStep<'_>]) -> anyhow::Result<()> {
        // All names are taken first, before a StatefulSet that still exists can create empty claims.
        let claims: Vec<_> =
            steps.iter().map(|step| self.volumes.claim(step.existing, &step.mapped, step.data.is_some())).collect();
        let mut failures = Vec::new();
        for (step, claim) in steps.iter().zip(claims) {
            let result = claim.and_then(|claim| self.restore(step, &claim));
            failures.extend(result.err().map(|error| format!("{}: {error:#}", label(&step.mapped))));
        }
        fail_with(&failures)
    }

    fn restore(&self, step: &ClaimStep<'_>, claim: &Object) -> anyhow::Result<()> {
        let Some((original, holder)) = step.data else { return Ok(()) };
        match &step.action {
            ClaimAction::Keep | ClaimAction::Done | ClaimAction::CreateEmpty => return Ok(()),
            ClaimAction::Create(place) => self.volumes.create(claim, &volume_object(original).json()["spec"], place)?,
            ClaimAction::Fill | ClaimAction::Replace => {}
        }
        self.volumes.while_reserved(claim, |admin, volume, presence| {
            let has_data = presence != Presence::Lost;
            if !has_data || matches!(step.action, ClaimAction::Replace) {
                self.download(admin, original, holder, volume, has_data)?;
            }
            unpack::run(admin, self.volumes.controller, volume)
        })?;
        let annotations = json!({RESTORING: null, RESTORED_FROM: step.mapped.annotation(RESTORED_FROM)});
        let patch = json!({"metadata": {"uid": claim.uid(), "annotations": annotations}});
        let claims = self.volumes.controller.namespaced::<PersistentVolumeClaim>(claim.namespace());
        claims.patch(claim.name(), Patch::Merge(&patch)).map(drop)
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
        let host = self.volumes.host(node)?;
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
