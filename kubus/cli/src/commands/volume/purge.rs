//! `kubus volume deleted` and `kubus volume purge`

use super::objects::{belongs_to, claim_of, list, local_volumes, reclaim_policy};
use crate::commands::dry_run::DryRunArgs;
use crate::commands::operation;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::printer::tabwriter::TabWriter;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use kubus_api::kept_data::{self, Entry, Kind};
use kubus_api::volume_operation::{OperationType, PurgeSpec, VolumeOperation, VolumeOperationSpec};
use kubus_client::{HasMetadata, Patch};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// Where the operations are created, since the namespace of a deleted claim may be gone too.
const NAMESPACE: &str = "kube-system";
/// How long a purge waits for deletions that are under way, and then for the next volume to go.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long a node may take to list what the previous command has set aside.
const LISTING_DELAY: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Which claims a command is about.
pub struct Selection<'a> {
    /// `None` for all.
    pub namespace: Option<&'a str>,
    /// Empty for all.
    pub claims: &'a [String],
}

impl Selection<'_> {
    fn includes(&self, namespace: &str, claim: &str) -> bool {
        self.namespace.is_none_or(|wanted| wanted == namespace)
            && (self.claims.is_empty() || self.claims.iter().any(|wanted| wanted == claim))
    }
}

/// Data that a node keeps aside.
struct Kept {
    kind: Kind,
    namespace: String,
    claim: String,
    /// A deleted claim's PersistentVolume, or else the ID.
    volume: String,
    node: String,
    until: String,
    uid: String,
}

async fn kept(selection: &Selection<'_>, context: &Context) -> Result<Vec<Kept>> {
    let mut all = Vec::new();
    for node in list::<Node>("", context).await? {
        for (uid, Entry { kind, namespace, claim, volume, until, .. }) in kept_data::entries(&node.metadata) {
            let node = node.name().to_owned();
            let volume = if volume.is_empty() { uid.clone() } else { volume };
            let until = until.unwrap_or_else(|| "<purge>".to_owned());
            all.push(Kept { kind, namespace, claim, volume, node, until, uid });
        }
    }
    all.retain(|kept| selection.includes(&kept.namespace, &kept.claim));
    all.sort_by(|a, b| (&a.namespace, &a.claim, &a.until).cmp(&(&b.namespace, &b.claim, &b.until)));
    Ok(all)
}

pub async fn print(selection: &Selection<'_>, context: &Context) -> Result<()> {
    let all = kept(selection, context).await?;
    if all.is_empty() {
        context.console.error_line("No deleted volumes found");
        return Ok(());
    }
    let mut table = TabWriter::for_tables();
    table.write("NAMESPACE\tCLAIM\tVOLUME\tNODE\tKEPT UNTIL\tKIND\n");
    for Kept { namespace, claim, volume, node, until, kind, .. } in all {
        table.write(&format!("{namespace}\t{claim}\t{volume}\t{node}\t{until}\t{kind:?}\n"));
    }
    context.console.print(&table.flush());
    Ok(())
}

/// The volumes of deleted claims that their nodes have yet to move aside.
async fn being_deleted(selection: &Selection<'_>, context: &Context) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for volume in local_volumes(context).await? {
        let (namespace, name) = claim_of(&volume);
        if reclaim_policy(&volume) != Some("Delete") || name.is_empty() || !selection.includes(namespace, name) {
            continue;
        }
        let claim = context.api::<PersistentVolumeClaim>(namespace).get_opt(name).await?;
        if claim.is_none_or(|claim| !belongs_to(&volume, &claim) || claim.metadata.deletion_timestamp.is_some()) {
            names.push(volume.name().to_owned());
        }
    }
    Ok(names)
}

/// Returns the volumes that are still being deleted at the timeout.
async fn wait_for_deletions(selection: &Selection<'_>, context: &Context) -> Result<Vec<String>> {
    let start = Instant::now();
    let mut has_reported = false;
    loop {
        let names = being_deleted(selection, context).await?;
        if names.is_empty() || start.elapsed() > TIMEOUT {
            return Ok(names);
        }
        if !has_reported && start.elapsed() > 4 * POLL_INTERVAL {
            context.console.error_line(&format!("Waiting for the deletion of {}", names.join(", ")));
            has_reported = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub async fn run(selection: &Selection<'_>, dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let stuck = wait_for_deletions(selection, context).await?;
    tokio::time::sleep(LISTING_DELAY).await;
    let not_purged = |name| CliError::message(format!("{name} is still being deleted; see: kubus why pv/{name}"));
    let mut errors: Vec<CliError> = stuck.into_iter().map(not_purged).collect();
    let all = kept(selection, context).await?;
    for claim in selection.claims.iter().filter(|claim| all.iter().all(|kept| kept.claim != **claim)) {
        let message =
            format!("no node keeps deleted data or an old copy of the claim {claim:?}; see: kubus volume deleted -A");
        errors.push(CliError::message(message));
    }
    let mut operations = Vec::new();
    for kept in &all {
        operations.push(request(kept, dry_run, context).await?);
    }
    let mut deadline = Instant::now() + TIMEOUT;
    for (kept, started) in all.iter().zip(operations) {
        if let Some(started) = started
            && let Err(error) = finish(kept, &started, deadline, context).await
        {
            errors.push(error);
            continue;
        }
        deadline = Instant::now() + TIMEOUT;
        let Kept { kind, namespace, claim, volume, node, .. } = kept;
        let prefix = match kind {
            Kind::DeletedClaim => "",
            Kind::OldCopy => "old copy ",
            Kind::DeletedSnapshot => "deleted snapshot ",
        };
        context.console.line(&dry_run.message(&format!("{prefix}{volume} of {namespace}/{claim} purged from {node}")));
    }
    if all.is_empty() && errors.is_empty() {
        context.console.error_line("No deleted volumes found");
    }
    CliError::all(errors)
}

/// Starts the operation, unless this is a dry run.
async fn request(kept: &Kept, dry_run: &DryRunArgs, context: &Context) -> Result<Option<VolumeOperation>> {
    if dry_run.is_dry() {
        if !dry_run.is_client() {
            // The permission that the controller would check.
            dry_run.applied_to(context.api::<Node>("")).patch(&kept.node, Patch::Merge(&json!({}))).await?;
        }
        return Ok(None);
    }
    // A volume whose record is damaged names no claim.
    let claim = if kept.claim.is_empty() { &kept.uid } else { &kept.claim };
    let spec = VolumeOperationSpec {
        r#type: OperationType::Purge,
        claims: vec![claim.clone()],
        purge: Some(PurgeSpec { node: kept.node.clone(), volume_uid: kept.uid.clone() }),
        ..Default::default()
    };
    operation::start(spec.into_operation(NAMESPACE), context).await.map(Some)
}

async fn finish(kept: &Kept, started: &VolumeOperation, deadline: Instant, context: &Context) -> Result<()> {
    let Kept { node, volume, .. } = kept;
    let began = Instant::now();
    let mut has_reported = false;
    let is_done = |current: &VolumeOperation| {
        let is_finished = current.status.phase.is_finished();
        if !is_finished && Instant::now() > deadline {
            crate::fail!("node {node} has not purged {volume} yet; the request stays until it has");
        }
        if began.elapsed() > 4 * POLL_INTERVAL && !std::mem::replace(&mut has_reported, true) {
            context.console.error_line(&format!("Waiting for the nodes to purge {volume}"));
        }
        Ok(is_finished)
    };
    operation::outcome(&operation::follow(started, context, is_done).await?)
}
