//! The command's part of restoring claims on a control plane: it transfers the data that needs the recovery key, and
//! leaves the rest to the controller.

use super::choice::{self, Proof};
use super::origin::{self, Origin};
use super::plan::{self, Action};
use super::source::Source;
use super::transfer::{self, Transfer};
use super::{RestoreArgs, facts, legacy, reservation};
use crate::offsite::signing;
use crate::offsite::survey::{LocalVolume, Survey};
use anyhow::{Context, bail, ensure};
use jiff::Timestamp;
use kubus_api::volume_operation::VolumeOperation;
use kubus_client::Unless;
use kubus_host::{Admin, Progress};
use kubus_proto::Reason;
use std::collections::BTreeSet;

/// What the command has not restored itself.
#[derive(Debug, Default)]
pub struct Remainder {
    /// The claims for the controller, as `NAMESPACE/NAME`.
    pub claims: Vec<String>,
    pub failures: Vec<String>,
}

pub fn run(admin: &Admin, args: &RestoreArgs) -> anyhow::Result<Remainder> {
    let source = Source::open(args, &admin.home)?;
    if !args.dry_run {
        legacy::finish_relocation(admin)?;
    }
    let operations = admin.all::<VolumeOperation>().list().unless(Reason::NotFound)?;
    // No operation runs before the cluster's own restore has finished, or before an upgrade has installed the kind.
    let has_controller = operations.is_some() && !Progress::is_running(&admin.home);
    let operations = operations.unwrap_or_default();
    let survey = Survey::take_settled(admin)?;
    let own_signer = signing::signer(admin)?;
    let signer = args.signer.clone().or(own_signer.clone());
    let can_delegate = has_controller && !args.bucket.is_given() && signer == own_signer;
    let named = args.backup.as_deref().map(|name| choice::named(&source.candidates, name)).transpose()?;
    if let Some(named) = named {
        // An unsigned backup of release 0.3.0 is used only if it is named.
        let is_exempt = matches!(named.proof, Proof::Unsigned) && args.signer.is_none();
        named.check(signer.as_deref().filter(|_| !is_exempt))?;
    }
    let mut transfers: Vec<Transfer<'_>> = Vec::new();
    let mut intact = Vec::new();
    let mut remainder = Remainder::default();
    for volume in selected(&survey, args)? {
        let backup = choice::for_volume(volume, named, args.at, &source.candidates, signer.as_deref());
        let target = args.to_node.as_deref().unwrap_or(&volume.node);
        let sources = origin::for_request(&args.restore_spec(), volume, &survey, backup, target);
        let needs_no_key = sources.as_ref().is_ok_and(|sources| match sources.chosen {
            Origin::Backup { from, .. } => from.snapshot_of(volume).is_some(),
            Origin::OldCopy { .. } => true,
        });
        if facts::has_data(&survey, volume) && !args.overwrite && !reservation::is_reserved(volume, &operations) {
            intact.push(volume);
        }
        if can_delegate && needs_no_key && volume.is_bound() {
            remainder.claims.push(volume.claim());
            continue;
        }
        match is_needed(admin, args, &survey, volume, target)
            .and_then(|is_needed| is_needed.then_some(sources).transpose())
        {
            Ok(Some(sources)) => {
                sources.describe(target, Timestamp::now()).iter().for_each(|line| eprintln!("{line}"));
                transfer::add(&mut transfers, sources.chosen, target, volume);
            }
            Ok(None) => {}
            Err(error) => remainder.fail(&volume.claim(), &format!("{error:#}")),
        }
    }
    if remainder.claims.is_empty() {
        choice::warnings(&source.candidates, Timestamp::now()).for_each(|warning| eprintln!("{warning}"));
    }
    if args.dry_run {
        return Ok(remainder);
    }
    transfer::correct_paths(admin, &survey, &intact)?;
    for planned in &transfers {
        for volumes in reservation::batches(&planned.volumes) {
            let batch = Transfer { volumes, ..*planned };
            let work = |admin: &Admin| execute(admin, args, &source, &survey, &batch);
            let result = if has_controller { reservation::during(admin, &batch.volumes, work) } else { work(admin) };
            remainder.failures.extend(result.err().map(|error| format!("{error:#}")));
        }
    }
    Ok(remainder)
}

impl Remainder {
    /// Records why a claim was not restored.
    pub fn fail(&mut self, claim: &str, error: &str) {
        self.failures.push(if error.starts_with(claim) { error.to_owned() } else { format!("{claim}: {error}") });
    }
}

/// Applies the controller's checks. False for a claim that is left alone.
fn is_needed(
    admin: &Admin,
    args: &RestoreArgs,
    survey: &Survey,
    volume: &LocalVolume,
    target: &str,
) -> anyhow::Result<bool> {
    match plan::next(&args.restore_spec(), None, &facts::read(admin, survey, volume, target)?)? {
        Action::Wait(reason) => bail!(reason),
        Action::Skip(reason) => {
            eprintln!("{reason}");
            Ok(false)
        }
        _ => Ok(true),
    }
}

/// Checks the plan again, since other operations may have had the claims meanwhile, and transfers the data.
fn execute(
    admin: &Admin,
    args: &RestoreArgs,
    source: &Source,
    earlier: &Survey,
    batch: &Transfer<'_>,
) -> anyhow::Result<()> {
    let survey = facts::refresh(admin, earlier, batch.target)?;
    let mut volumes = Vec::new();
    for planned in &batch.volumes {
        let is_same =
            |volume: &&LocalVolume| volume.name() == planned.name() && volume.claim_key() == planned.claim_key();
        let volume = survey.volumes.iter().find(is_same).filter(|volume| volume.node == planned.node);
        let volume =
            volume.with_context(|| format!("{} was moved or deleted meanwhile; run this again", planned.claim()))?;
        if is_needed(admin, args, &survey, volume, batch.target).with_context(|| volume.claim())? {
            volumes.push(volume);
        }
    }
    if volumes.is_empty() { Ok(()) } else { transfer::run(admin, source, &survey, &Transfer { volumes, ..*batch }) }
}

/// The volumes that the flags name.
fn selected<'a>(survey: &'a Survey, args: &'a RestoreArgs) -> anyhow::Result<Vec<&'a LocalVolume>> {
    if let Some(node) = &args.volumes_of {
        let volumes: Vec<_> = survey.volumes_of(node).collect();
        ensure!(!volumes.is_empty(), "--volumes-of: no local volume is on a node {node:?}; see: kubus get pv");
        return Ok(volumes);
    }
    let find = |claim: &String| {
        survey
            .volumes
            .iter()
            .find(|volume| volume.claim() == *claim)
            .with_context(|| format!("--claim: {claim} has no local volume{}", choice::IF_RECREATED))
    };
    args.claim.iter().collect::<BTreeSet<_>>().into_iter().map(find).collect()
}
