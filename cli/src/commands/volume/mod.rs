//! `kubus volume`: lists, moves and restores local volumes, purges the deleted ones that nodes keep, and gives up the data of a lost one.

mod list;
mod moving;
mod restore;

pub(super) use moving::{Destination, move_claims_of};

use super::dry_run::DryRunArgs;
use crate::context::{Context, PatchKind, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::grammar::GlobalArgs;
use crate::printer::tabwriter::TabWriter;
use crate::selection::{CHUNK_SIZE, list_all};
use clap::Subcommand;
use kubus_proto::internal::json::{items, text};
use kubus_proto::internal::local_data::{DELETED_VOLUMES, PURGE_PREFIX};
use kubus_proto::internal::sort::SharedSort;
use kubus_proto::kinds::{node, persistent_volume, persistent_volume_claim};
use kubus_proto::storage::{CREATE_DIRECTORY, LOCAL_FINALIZER};
use kubus_proto::{KindRow, Reason};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a purge waits for deletions that are under way, and then for the nodes.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// List the local claims with their nodes, usage and newest backups
    List {
        /// List those of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Move local claims to another node, and restart their pods there; run it on a control plane
    Move {
        /// Names of the claims
        #[arg(value_name = "CLAIM", required = true)]
        claims: Vec<String>,
        /// Node that they go to
        #[arg(long, value_name = "NODE")]
        to_node: String,
        /// Also delete pods that no controller creates again
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        dry_run: DryRunArgs,
    },
    /// Restore a local claim from its off-site backups, in place or as a new claim; run it on a control plane
    Restore(restore::RestoreArgs),
    /// List the deleted local volumes that nodes keep for `kubus undo`
    Deleted {
        /// List those of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Remove the data of deleted claims for good
    Purge {
        /// Names of the deleted claims
        #[arg(value_name = "CLAIM", required_unless_present = "all", conflicts_with_all = ["all", "all_namespaces"])]
        claims: Vec<String>,
        /// Purge every deleted claim of the namespace
        #[arg(long)]
        all: bool,
        /// With --all: of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
        #[command(flatten)]
        dry_run: DryRunArgs,
    },
    /// Let the pods of a claim whose directory is lost start on an empty one
    StartEmpty {
        /// Name of the claim
        claim: String,
        #[command(flatten)]
        dry_run: DryRunArgs,
    },
}

/// Which deleted claims a command is about.
struct Selection<'a> {
    /// `None` for all.
    namespace: Option<&'a str>,
    /// Empty for all.
    claims: &'a [String],
}

impl Selection<'_> {
    fn includes(&self, namespace: &str, claim: &str) -> bool {
        self.namespace.is_none_or(|wanted| wanted == namespace)
            && (self.claims.is_empty() || self.claims.iter().any(|wanted| wanted == claim))
    }
}

/// A deleted volume that a node keeps.
struct Kept {
    namespace: String,
    claim: String,
    volume: String,
    node: String,
    until: String,
    /// The annotation that requests its purge.
    request: String,
}

pub(crate) async fn run(command: Command, global: &GlobalArgs, context: &Context) -> Result<()> {
    let namespace = |is_all: bool| (!is_all).then(|| context.namespace());
    match command {
        Command::List { all_namespaces } => list::run(namespace(all_namespaces), context).await,
        Command::Move { claims, to_node, force, dry_run } => {
            let destination = Destination { home: global.home()?, node: &to_node, force, dry_run: &dry_run };
            moving::move_claims(&claims, destination, context).await
        }
        Command::Restore(args) => restore::run(args, global.home()?, context).await,
        Command::Deleted { all_namespaces } => {
            print(&Selection { namespace: namespace(all_namespaces), claims: &[] }, context).await
        }
        Command::Purge { claims, all, all_namespaces, dry_run } => {
            if claims.iter().any(String::is_empty) || claims.is_empty() && !all {
                fail!("name the deleted claims to purge, or pass --all");
            }
            purge(&Selection { namespace: namespace(all_namespaces), claims: &claims }, &dry_run, context).await
        }
        Command::StartEmpty { claim, dry_run } => start_empty(&claim, &dry_run, context).await,
    }
}

async fn list(row: &'static KindRow, context: &Context) -> Result<Vec<Value>> {
    Ok(list_all(context, row, "", Query::new(), CHUNK_SIZE).await?.items)
}

async fn find(row: &KindRow, namespace: &str, name: &str, context: &Context) -> Result<Option<Value>> {
    match context.get(row, namespace, name).await {
        Err(error) if error.is(Reason::NotFound) => Ok(None),
        found => found.map(Some),
    }
}

async fn kept(selection: &Selection<'_>, context: &Context) -> Result<Vec<Kept>> {
    let mut all = Vec::new();
    for node in list(&node::ROW, context).await? {
        let listing = text(&node["metadata"]["annotations"][DELETED_VOLUMES]);
        for (uid, entry) in serde_json::from_str::<BTreeMap<String, Value>>(listing).unwrap_or_default() {
            let [namespace, claim, volume, until] =
                ["namespace", "claim", "volume", "until"].map(|key| text(&entry[key]).to_owned());
            let node = text(&node["metadata"]["name"]).to_owned();
            all.push(Kept { namespace, claim, volume, node, until, request: format!("{PURGE_PREFIX}{uid}") });
        }
    }
    all.retain(|kept| selection.includes(&kept.namespace, &kept.claim));
    all.shared_sort_by(|a, b| (&a.namespace, &a.claim, &a.until).cmp(&(&b.namespace, &b.claim, &b.until)));
    Ok(all)
}

async fn print(selection: &Selection<'_>, context: &Context) -> Result<()> {
    let all = kept(selection, context).await?;
    if all.is_empty() {
        context.console.error_line("No deleted volumes found");
        return Ok(());
    }
    let mut table = TabWriter::for_tables();
    table.write("NAMESPACE\tCLAIM\tVOLUME\tNODE\tKEPT UNTIL\n");
    for Kept { namespace, claim, volume, node, until, .. } in all {
        table.write(&format!("{namespace}\t{claim}\t{volume}\t{node}\t{until}\n"));
    }
    context.console.print(&table.flush());
    Ok(())
}

/// The volumes of deleted claims that their nodes have yet to move aside.
async fn being_deleted(selection: &Selection<'_>, context: &Context) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for volume in list(&persistent_volume::ROW, context).await? {
        let reference = &volume["spec"]["claimRef"];
        let [namespace, name] = ["namespace", "name"].map(|key| text(&reference[key]));
        if volume["spec"]["persistentVolumeReclaimPolicy"] != "Delete"
            || !is_provisioned(&volume)
            || name.is_empty()
            || !selection.includes(namespace, name)
        {
            continue;
        }
        let claim = find(&persistent_volume_claim::ROW, namespace, name, context).await?.unwrap_or_default();
        if claim["metadata"]["uid"] != reference["uid"] || claim["metadata"]["deletionTimestamp"].is_string() {
            names.push(text(&volume["metadata"]["name"]).to_owned());
        }
    }
    Ok(names)
}

/// Polls `pending` until it names nothing. Returns what it still names at the timeout.
async fn wait(what: &str, context: &Context, pending: impl AsyncFn() -> Result<Vec<String>>) -> Result<Vec<String>> {
    let start = Instant::now();
    let mut has_reported = false;
    loop {
        let names = pending().await?;
        if names.is_empty() || start.elapsed() > TIMEOUT {
            return Ok(names);
        }
        if !has_reported && start.elapsed() > 4 * POLL_INTERVAL {
            context.console.error_line(&format!("Waiting for {what} {}", names.join(", ")));
            has_reported = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn purge(selection: &Selection<'_>, dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let stuck = wait("the deletion of", context, async || being_deleted(selection, context).await).await?;
    let not_purged = |name| CliError::message(format!("{name} is still being deleted; see: kubus why pv/{name}"));
    let mut errors: Vec<CliError> = stuck.into_iter().map(not_purged).collect();
    let all = kept(selection, context).await?;
    for claim in selection.claims.iter().filter(|claim| all.iter().all(|kept| kept.claim != **claim)) {
        let message = format!("no node keeps a deleted volume of the claim {claim:?}; see: kubus volume deleted -A");
        errors.push(CliError::message(message));
    }
    for kept in all.iter().filter(|_| !dry_run.is_client()) {
        let patch = json!({"metadata": {"annotations": {kept.request.as_str(): "true"}}});
        context.patch(&Target::of(&node::ROW, "", &kept.node), PatchKind::Merge, &patch, dry_run.query()).await?;
    }
    let unfinished = async || {
        let nodes = list(&node::ROW, context).await?;
        let is_done = |kept: &Kept| {
            let node = nodes.iter().find(|node| node["metadata"]["name"] == kept.node.as_str());
            dry_run.is_dry() || node.is_some_and(|node| node["metadata"]["annotations"][&kept.request].is_null())
        };
        Ok(all.iter().filter(|kept| !is_done(kept)).map(|kept| kept.volume.clone()).collect())
    };
    let unfinished = wait("the nodes to purge", context, unfinished).await?;
    for Kept { namespace, claim, volume, node, .. } in &all {
        if unfinished.contains(volume) {
            let message = format!("node {node} has not purged {volume} yet; the request stays until it has");
            errors.push(CliError::message(message));
        } else {
            context.console.line(&dry_run.message(&format!("{volume} of {namespace}/{claim} purged from {node}")));
        }
    }
    if all.is_empty() && errors.is_empty() {
        context.console.error_line("No deleted volumes found");
    }
    CliError::all(errors)
}

fn is_provisioned(volume: &Value) -> bool {
    items(&volume["metadata"]["finalizers"]).any(|name| name == LOCAL_FINALIZER)
}

async fn start_empty(name: &str, dry_run: &DryRunArgs, context: &Context) -> Result<()> {
    let claim = context.get(&persistent_volume_claim::ROW, context.namespace(), name).await?;
    let otherwise = "to start empty, delete the claim and create it again";
    if claim["status"]["phase"] != "Bound" {
        fail!("the claim {name:?} is not bound; {otherwise}");
    }
    let volume_name = text(&claim["spec"]["volumeName"]);
    let volume = context.get(&persistent_volume::ROW, "", volume_name).await?;
    if volume["spec"]["claimRef"]["uid"] != claim["metadata"]["uid"] {
        fail!("the volume {volume_name} belongs to another claim; {otherwise}");
    }
    if !is_provisioned(&volume) && volume["spec"]["local"].is_null() {
        fail!("the volume {volume_name} is not a local one; {otherwise}");
    }
    let host = (persistent_volume::ROW.scope)(&volume);
    if host.is_empty() {
        fail!("the volume {volume_name} is not tied to one node; create its directory yourself");
    }
    if find(&node::ROW, "", &host, context).await?.is_none() {
        fail!("the node {host} of the volume no longer exists; {otherwise}");
    }
    if !dry_run.is_client() {
        let patch = json!({"metadata": {"uid": volume["metadata"]["uid"], "annotations": {CREATE_DIRECTORY: "empty"}}});
        context
            .patch(&Target::object(&persistent_volume::ROW, &volume), PatchKind::Merge, &patch, dry_run.query())
            .await?;
    }
    let result = format!("persistentvolumeclaim/{name} gets an empty directory on {host}, unless it still has its own");
    context.console.line(&dry_run.message(&result));
    Ok(())
}
