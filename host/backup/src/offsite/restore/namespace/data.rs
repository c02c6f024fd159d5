//! Creates a namespace's claims, and has them filled like any other claim: by VolumeOperations, or with the recovery key
//! if the cluster cannot read their data.

use super::claim_plan::{ClaimAction, ClaimStep};
use super::marks::{RESTORED_FROM, RESTORING};
use super::objects::fail_with;
use super::target::{Author, VOLUMES, claims_path};
use super::{NamespaceArgs, volumes};
use crate::mapping::{Object, label};
use crate::offsite::restore::fit;
use crate::offsite::restore::origin::{Origin, Sources};
use crate::offsite::restore::source::{Source, Store};
use crate::offsite::restore::transfer::{self, Transfer};
use crate::offsite::survey::{Presence, Survey};
use anyhow::{Context, bail};
use kubus_api::volume_operation::{OperationType, VolumeOperation, VolumeOperationSpec};
use kubus_api::volume_restore::RestoreSpec;
use kubus_client::{HasMetadata, Patch};
use kubus_host::Admin;
use serde_json::json;

/// Starts all operations, or follows those that are under way, and returns the result of each.
pub type RunOperations = Box<dyn Fn(Vec<VolumeOperation>) -> Vec<anyhow::Result<()>> + Send>;

pub struct Restorer<'a> {
    pub author: &'a Author,
    pub run_operations: &'a RunOperations,
    pub admin: Option<&'a Admin>,
    pub args: &'a NamespaceArgs,
}

impl Restorer<'_> {
    /// A claim that fails delays no other.
    pub fn run(&self, steps: &[ClaimStep<'_>]) -> anyhow::Result<()> {
        // All names are taken first, before a StatefulSet that still exists can create empty claims.
        let create =
            |step: &ClaimStep<'_>| volumes::claim(self.author, step.existing, &step.mapped, step.source.is_some());
        let claims: Vec<_> = steps.iter().map(create).collect();
        let mut results = Vec::new();
        let mut delegated = Vec::new();
        let mut operations = Vec::new();
        for (step, claim) in steps.iter().zip(claims) {
            let result = claim.and_then(|claim| {
                if let Some(operation) = self.begin(step, &claim)? {
                    operations.push(operation);
                    delegated.push((step, claim));
                }
                Ok(())
            });
            results.push((step, result));
        }
        for ((step, claim), result) in delegated.into_iter().zip((self.run_operations)(operations)) {
            results.push((step, result.and_then(|()| self.mark_restored(step, &claim))));
        }
        let failure = |(step, result): (&ClaimStep<'_>, anyhow::Result<()>)| {
            result.err().map(|error| format!("{}: {error:#}", label(&step.mapped)))
        };
        fail_with(&results.into_iter().filter_map(failure).collect::<Vec<_>>())
    }

    /// Returns the operation that fills the claim, if one is needed.
    fn begin(&self, step: &ClaimStep<'_>, claim: &Object) -> anyhow::Result<Option<VolumeOperation>> {
        let Some(source) = &step.source else { return Ok(None) };
        match &step.action {
            ClaimAction::Keep | ClaimAction::Done | ClaimAction::CreateEmpty => return Ok(None),
            ClaimAction::Create(place) => {
                let volume = volumes::new_volume(self.author, claim, source.volume.object.clone(), place)?;
                self.author.at::<Object>(VOLUMES).create(&volume)?;
            }
            ClaimAction::Fill | ClaimAction::Replace => {}
        }
        let overwrite = matches!(step.action, ClaimAction::Replace);
        if step.needs_key {
            self.fill_with_key(source, claim, overwrite)?;
            return self.mark_restored(step, claim).map(|()| None);
        }
        let operation = operation(source, claim, overwrite);
        // Its data would pass for that of this restore.
        let is_rival = |other: &VolumeOperation| {
            !other.status.phase.is_finished()
                && other.spec.locked_claims().any(|name| name == claim.name())
                && other.spec.restore.is_some()
                && other.spec.restore != operation.spec.restore
        };
        let path = format!("/apis/{}/namespaces/{}/volumeoperations", kubus_api::API_VERSION, claim.namespace());
        if let Some(rival) = self.author.at::<VolumeOperation>(&path).list()?.into_iter().find(is_rival) {
            bail!("volumeoperation/{} restores it from another source; wait for that, or delete it", rival.name());
        }
        Ok(Some(operation))
    }

    fn fill_with_key(&self, source: &Sources<'_>, claim: &Object, overwrite: bool) -> anyhow::Result<()> {
        let admin = self.admin.context("run this on a control plane")?;
        let bucket = Source::new(Store::Direct(self.args.bucket.open(&admin.home)?.into()), &self.args.key)?;
        volumes::while_reserved(admin, &Survey::of_all_nodes(admin)?, claim, |admin, survey, volume| {
            if !overwrite && survey.presence(volume) == Presence::Present {
                return fit::unpack(admin, &admin.as_controller()?, volume.name(), &volume.node);
            }
            let from_volume = Some(source.volume.directory());
            let planned = Transfer { origin: source.chosen, target: &volume.node, volumes: vec![volume], from_volume };
            transfer::run(admin, &bucket, survey, &planned)
        })
    }

    fn mark_restored(&self, step: &ClaimStep<'_>, claim: &Object) -> anyhow::Result<()> {
        let annotations = json!({RESTORING: null, RESTORED_FROM: step.mapped.annotation(RESTORED_FROM)});
        let patch = json!({"metadata": {"uid": claim.uid(), "annotations": annotations}});
        self.author.at::<Object>(&claims_path(claim.namespace())).patch(claim.name(), Patch::Merge(&patch)).map(drop)
    }
}

/// A repeated command makes the same request, and so finds the operation of an interrupted one.
fn operation(source: &Sources<'_>, claim: &Object, overwrite: bool) -> VolumeOperation {
    let restore = RestoreSpec {
        claim_uid: Some(claim.uid().to_owned()),
        from_volume: Some(source.volume.directory().to_owned()),
        // Without a backup's name, the controller takes the newest source too.
        backup: if let Origin::Backup { from, .. } = source.chosen { Some(from.backup.name()) } else { None },
        overwrite,
        skip_if_present: !overwrite,
        ..RestoreSpec::default()
    };
    let claims = vec![claim.name().to_owned()];
    let spec =
        VolumeOperationSpec { r#type: OperationType::Restore, claims, restore: Some(restore), ..Default::default() };
    spec.into_operation(claim.namespace())
}
