//! `kubus drain`: <https://kubernetes.io/docs/tasks/administer-cluster/safely-drain-node/>.

mod claims;
mod filter;

use super::cordon::{self, CordonArgs};
use super::dry_run::DryRunArgs;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::selection::{ChunkArgs, SelectorArgs, list_all};
use crate::watching::{parse_duration, wait_until};
use clap::Args;
use filter::{Pods, sort_pods};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kubus_backup::evacuation::{Group, Hindrance, Route};
use kubus_client::{BusError, stored};
use kubus_proto::kinds::{node, pod};
use kubus_proto::path::ResourcePath;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, codec};
use serde_json::{Value, json};
use std::time::Duration;

/// Maximum concurrent evictions.
const EVICTIONS_AT_ONCE: usize = 16;
/// Delay before retrying an eviction that a PodDisruptionBudget rejected.
const BUDGET_PAUSE: Duration = Duration::from_secs(5);
/// Maximum attempts without a timeout, which take more than a day.
const BUDGET_ATTEMPT_LIMIT: usize = 20_000;

/// Cordon nodes and evict their pods, e.g. before maintenance; their local claims move along
#[derive(Args, Clone, Debug)]
pub struct DrainArgs {
    /// Names of the nodes
    #[arg(value_name = "NODE")]
    nodes: Vec<String>,
    /// Also delete pods that no controller manages
    #[arg(long)]
    force: bool,
    /// Skip DaemonSet pods instead of failing
    #[arg(long)]
    ignore_daemonsets: bool,
    /// Also evict pods with emptyDir volumes, whose data is lost
    #[arg(long, alias = "delete-local-data")]
    delete_emptydir_data: bool,
    /// Delete pods instead of evicting them, which bypasses PodDisruptionBudgets
    #[arg(long)]
    disable_eviction: bool,
    /// Termination grace period in seconds; -1 uses each pod's own
    #[arg(long, value_name = "SECONDS", default_value_t = -1, allow_negative_numbers = true)]
    grace_period: i64,
    /// Timeout, e.g. 5m; 0 waits forever
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
    /// Do not wait for pods whose deletion is overdue by more than this many seconds; 0 waits for all
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    skip_wait_for_delete_timeout: u32,
    /// Evict only pods that match this label selector
    #[arg(long, value_name = "SELECTOR")]
    pod_selector: Option<String>,
    /// Move the pods' local claims to this node [default: their standbys, or else a suitable node]
    #[arg(long, value_name = "NODE")]
    move_volumes_to: Option<String>,
    /// Leave the local claims on the node; their pods stop, and wait until you uncordon it
    #[arg(long, conflicts_with = "move_volumes_to")]
    keep_volumes: bool,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    chunks: ChunkArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
}

/// Runs the command.
pub async fn run(args: DrainArgs, context: &Context) -> Result<()> {
    let mut names: Vec<String> =
        args.nodes.iter().map(|name| name.rsplit('/').next().unwrap_or(name).to_owned()).collect();
    if !args.selectors.is_empty() {
        let nodes = list_all(context, &node::ROW, "", args.selectors.query()?, args.chunks.chunk_size).await?.items;
        names.extend(nodes.iter().filter_map(|node| node["metadata"]["name"].as_str().map(str::to_owned)));
    }
    if names.is_empty() {
        fail!("USAGE: drain NODE [flags]");
    }
    if let Some(target) = args.move_volumes_to.as_ref().filter(|target| names.contains(target)) {
        fail!("--move-volumes-to: {target} is being drained");
    }
    cordon::run(CordonArgs::of(&names, &args.dry_run), true, context).await?;
    let mut errors = Vec::new();
    for name in &names {
        match within_timeout(&args, Box::pin(drain(&args, name, context))).await {
            Ok(kept) if kept.is_empty() => context.console.line(&args.dry_run.message(&format!("node/{name} drained"))),
            Ok(kept) => context.console.line(&args.dry_run.message(&format!(
                "node/{name} keeps the claim {}, whose pods wait until you run: kubus uncordon {name}",
                claims::titles(&kept)
            ))),
            Err(error) => {
                context.console.error_line(&format!("error: unable to drain node {name:?} due to error: {error}"));
                errors.push(error);
            }
        }
    }
    CliError::all(errors)
}

async fn within_timeout<T>(args: &DrainArgs, work: impl Future<Output = Result<T>>) -> Result<T> {
    let Some(timeout) = args.timeout.filter(|timeout| !timeout.is_zero()) else { return work.await };
    let late = |_| CliError::message(format!("drain did not complete within {}s", timeout.as_secs()));
    tokio::time::timeout(timeout, work).await.map_err(late)?
}

/// Returns the claims that stay on the node although their pods have left.
async fn drain(args: &DrainArgs, node: &str, context: &Context) -> Result<Vec<Group>> {
    let selectors =
        SelectorArgs { selector: args.pod_selector.clone(), field_selector: Some(format!("spec.nodeName={node}")) };
    let mut found = list_all(context, &pod::ROW, "", selectors.query()?, args.chunks.chunk_size).await?.items;
    found.retain(|pod| !is_stuck(pod, args.skip_wait_for_delete_timeout, context.now()));
    let Pods { evicted, warnings, refused } =
        sort_pods(found, args.force, args.ignore_daemonsets, args.delete_emptydir_data);
    if !refused.is_empty() {
        fail!("{}", refused.join(", "));
    }
    for warning in warnings {
        context.console.error_line(&format!("Warning: {warning}"));
    }
    let pods = evicted.iter().map(stored::from_value::<Pod>).collect::<Result<Vec<_>, _>>().map_err(BusError::from)?;
    let is_kept = |group: &Group| args.keep_volumes || group.route == Route::Stay(Hindrance::OnlyNode);
    let (kept, leaving): (Vec<Group>, Vec<Group>) =
        claims::plan(args, node, &pods, context).await?.into_iter().partition(is_kept);
    let mut errors = Vec::new();
    let mut others: Vec<&Value> = evicted.iter().collect();
    // A move evicts its pods with their own grace periods. With these flags, they have to be gone before it.
    if args.disable_eviction || args.grace_period >= 0 {
        let is_moving = |pod: &&Value| leaving.iter().any(|group| group.route.target().is_some() && is_in(group, pod));
        let moving;
        (moving, others) = others.into_iter().partition(is_moving);
        errors = remove_all(args, moving, context).await;
    }
    let (moved, failed) = claims::move_all(args, node, leaving, context).await;
    // The successors of the other pods could take the room that these have on only one node.
    for group in moved.iter().filter(|_| !args.dry_run.is_dry()) {
        errors.extend(claims::check_successors(group, context).await.err());
    }
    // The pods of claims that stay could start nowhere else.
    others.retain(|pod| !failed.iter().any(|(group, _)| is_in(group, pod)));
    errors.extend(remove_all(args, others, context).await);
    errors.extend(failed.into_iter().map(|(_, error)| error));
    CliError::all(errors).map(|()| kept)
}

fn is_in(group: &Group, pod: &Value) -> bool {
    group.has_pod(pod["metadata"]["uid"].as_str().unwrap_or_default())
}

async fn remove_all(args: &DrainArgs, pods: Vec<&Value>, context: &Context) -> Vec<CliError> {
    let work = stream::iter(pods).map(|pod| remove(args, pod, context));
    let ended: Vec<Result<()>> = work.buffer_unordered(EVICTIONS_AT_ONCE).collect().await;
    ended.into_iter().filter_map(Result::err).collect()
}

/// Whether a pod's deletion is overdue by more than `limit_seconds`, so that the drain skips it; 0 waits for all.
fn is_stuck(pod: &Value, limit_seconds: u32, now: Timestamp) -> bool {
    let due = pod["metadata"]["deletionTimestamp"].as_str().and_then(|time| time.parse::<Timestamp>().ok());
    limit_seconds > 0 && due.is_some_and(|due| now.duration_since(due).as_secs() > i64::from(limit_seconds))
}

/// Evicts one pod and waits until it is gone.
async fn remove(args: &DrainArgs, pod: &Value, context: &Context) -> Result<()> {
    let text = |key: &str| pod["metadata"][key].as_str().unwrap_or_default();
    let (namespace, name, uid) = (text("namespace"), text("name"), text("uid"));
    let verb = if args.disable_eviction { "deleting" } else { "evicting" };
    context.console.line(&args.dry_run.message(&format!("{verb} pod {namespace}/{name}")));
    if args.dry_run.is_client() {
        return Ok(());
    }
    let mut options = json!({"preconditions": {"uid": uid}});
    if args.grace_period >= 0 {
        options["gracePeriodSeconds"] = json!(args.grace_period);
    }
    for _ in 0..BUDGET_ATTEMPT_LIMIT {
        match ask(args, namespace, name, &options, context).await {
            Ok(()) => break,
            // The pod was already deleted or replaced.
            Err(error) if error.is(Reason::NotFound) || error.is(Reason::Conflict) => return Ok(()),
            Err(error) if error.is(Reason::TooManyRequests) => {
                context.console.error_line(&format!(
                    "error when evicting pods/{name:?} -n {namespace:?} (will retry after 5s): {error}"
                ));
                tokio::time::sleep(BUDGET_PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    if args.dry_run.query().into_string().is_empty() {
        let gone = |object: Option<&Value>| Ok(object.is_none_or(|now| now["metadata"]["uid"] != uid));
        wait_until(context, &pod::ROW, namespace, name, None, "timed out waiting for the pod to terminate", gone)
            .await?;
        context.console.line(&format!("pod/{name} {}", if args.disable_eviction { "deleted" } else { "evicted" }));
    }
    Ok(())
}

async fn ask(args: &DrainArgs, namespace: &str, name: &str, options: &Value, context: &Context) -> Result<()> {
    let query: Query = args.dry_run.query();
    if args.disable_eviction {
        let target = crate::context::Target::of(&pod::ROW, namespace, name);
        return context.delete(&target, options, query).await.map(drop);
    }
    eviction(namespace, name, options, query, context).await
}

async fn eviction(namespace: &str, name: &str, options: &Value, query: Query, context: &Context) -> Result<()> {
    let body = json!({"apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"name": name, "namespace": namespace}, "deleteOptions": options});
    let mut request = ApiRequest::new(Method::Post, ResourcePath::of(&pod::ROW, namespace, name, "eviction"));
    request.query = query.into_string();
    request.content_type = codec::JSON.to_owned();
    request.body = codec::encode(&body).map_err(|error| CliError::message(error.to_string()))?.into();
    context.send(request).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_whose_end_is_overdue_are_not_waited_for() {
        let now = "2022-09-28T09:17:09Z".parse().expect("a time");
        let pod = |deleted: Value| json!({"metadata": {"name": "p", "deletionTimestamp": deleted}});
        for (deleted, limit_seconds, expected) in [
            (json!("2022-09-28T09:16:09Z"), 59, true),
            (json!("2022-09-28T09:16:09Z"), 60, false),
            (json!("2022-09-28T09:16:09Z"), 0, false),
            (json!("2022-09-28T09:18:09Z"), 1, false),
            (Value::Null, 1, false),
        ] {
            assert_eq!(is_stuck(&pod(deleted.clone()), limit_seconds, now), expected, "{deleted} {limit_seconds}");
        }
    }
}
