//! Has a node remove data that it keeps aside.

use super::{Run, Transient, legacy};
use crate::offsite::survey::NodeFacts;
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use kubus_api::kept_data::{self, Entry};
use kubus_api::volume_operation::{PurgeSpec, PurgeStatus};
use kubus_host::{Admin, Request};
use std::time::{Duration, Instant};

/// How long one attempt waits for the node, before it leaves its place to other jobs.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

struct Observed {
    node: Node,
    is_ready: bool,
    kept: Option<Entry>,
}

fn observe(admin: &Admin, spec: &PurgeSpec) -> anyhow::Result<Observed> {
    let node = admin.all::<Node>().get(&spec.node)?;
    let mut all = kept_data::entries(&node.metadata);
    let is_ready = NodeFacts::from_node(&node).is_ready;
    Ok(Observed { node, is_ready, kept: all.remove(&spec.volume_uid) })
}

pub fn execute(run: &Run<'_>) -> anyhow::Result<()> {
    let operation = run.operation();
    let spec = operation.spec.purge.context("spec.purge is missing")?;
    run.authorize("patch", "nodes", "", &spec.node)?;
    let observed = observe(&run.job.admin, &spec)?;
    let kept = observed.kept.filter(|kept| kept.claim.is_empty() || operation.spec.claims == [kept.claim.as_str()]);
    let volume = operation.status.purge.map(|status| status.volume).or(kept.map(|kept| kept.volume));
    let volume = volume.with_context(|| format!("{} keeps no such volume; see: kubus volume deleted -A", spec.node))?;
    let name = if volume.is_empty() { &spec.volume_uid } else { &volume };
    if operation.spec.dry_run {
        return run.report(format!("{name} would be purged from {}", spec.node));
    }
    run.save(|status| status.purge = Some(PurgeStatus { volume: volume.clone() }))?;
    ensure_deleted(&run.job.admin, &volume)?;
    if !observed.is_ready || !remove_files(run, &spec)? {
        bail!(Transient(format!("node {} has not purged {name} yet", spec.node)));
    }
    // The files also leave the deleted ones if an undo has come first.
    ensure_deleted(&run.job.admin, &volume)
}

fn ensure_deleted(admin: &Admin, volume: &str) -> anyhow::Result<()> {
    // Old copies and snapshots name none, and the record of a deleted claim may be damaged.
    if volume.is_empty() {
        return Ok(());
    }
    let found = admin.all::<PersistentVolume>().get_opt(volume)?;
    let is_deleted = found.is_none_or(|found| found.metadata.deletion_timestamp.is_some());
    ensure!(is_deleted, "{volume} has been brought back; to purge it, first delete its claim again");
    Ok(())
}

/// Returns whether they are gone.
fn remove_files(run: &Run<'_>, spec: &PurgeSpec) -> anyhow::Result<bool> {
    let admin = &run.job.admin;
    let host = admin.hosts()?.into_iter().find(|host| host.has_node(&spec.node));
    let began = Instant::now();
    while began.elapsed() < ATTEMPT_TIMEOUT {
        run.job.check()?;
        let Observed { node, kept, .. } = observe(admin, spec)?;
        let request = Request::PurgeVolume { node: spec.node.clone(), uid: spec.volume_uid.clone() };
        let has_files: bool = match host.as_ref().map(|host| admin.call(host, request, &mut std::io::empty())) {
            Some(response) => response?,
            None => legacy::purge(&run.job.controller, &node, &spec.volume_uid, kept.is_some())?,
        };
        if !has_files && kept.is_none() {
            return Ok(true);
        }
        run.job.sleep(POLL_INTERVAL)?;
    }
    Ok(false)
}
