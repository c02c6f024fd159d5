//! Creates a namespace's claims, and fills their volumes from the backup.

use super::claim_plan::{ClaimAction, ClaimStep};
use super::contents::{Contents, volume_object};
use super::marks::{RESTORED_FROM, RESTORING};
use super::objects::fail_with;
use super::unpack;
use super::volumes::Volumes;
use crate::mapping::{Object, label};
use crate::offsite::restore::source::Source;
use crate::offsite::restore::transfer::{self, Download, Fill};
use crate::offsite::survey::{LocalVolume, Presence};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kubus_client::{HasMetadata, Patch};
use kubus_host::archive::Written;
use kubus_host::{Admin, step};
use serde_json::json;

pub struct Restorer<'a> {
    pub volumes: Volumes<'a>,
    pub source: &'a Source,
    pub contents: &'a Contents,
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
        let host = self.volumes.host(node)?;
        let progress = step(format!("Restoring {} on {node}", volume.claim()));
        let fill = Fill { volume, stored_as: original.directory(), has_data };
        fill.check_idle(admin)?;
        let download = Download { source: self.source, from: self.contents.backup_of(original), holder, host, node };
        let mut written = Written::default();
        download.run(admin, &[fill], &progress, &mut written)?;
        progress.done(format!("Restored {} on {node}", volume.claim()));
        written.warnings.iter().for_each(|warning| eprintln!("Warning: {warning}"));
        written.replaced.iter().for_each(|path| eprintln!("{}", transfer::earlier_contents(path, node)));
        Ok(())
    }
}
