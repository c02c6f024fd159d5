//! `kubus scale`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_scale/>.

use super::change::ChangeArgs;
use super::record::RecordArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::FileArgs;
use crate::printer::full_name;
use crate::selection::{Selected, Selection, SelectorArgs, select};
use crate::watching::{parse_duration, wait_until};
use clap::Args;
use serde_json::{Value, json};
use std::time::Duration;

/// Default field manager of this command.
const MANAGER: &str = "kubectl";

/// Set the replica count of a workload, or the parallelism of a Job
#[derive(Args, Clone, Debug)]
pub struct ScaleArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// Desired number of replicas
    #[arg(long, value_name = "N", required = true, allow_negative_numbers = true)]
    replicas: i64,
    /// Precondition: the current number of replicas must be N
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    current_replicas: Option<i64>,
    /// Precondition: the object must have this resourceVersion
    #[arg(long, value_name = "VERSION")]
    resource_version: Option<String>,
    /// Wait up to this long for the new replica count, e.g. 30s
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    timeout: Option<Duration>,
    /// Select all objects of the given type in the namespace
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    #[command(flatten)]
    record: RecordArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub async fn run(args: ScaleArgs, context: &Context) -> Result<()> {
    if args.replicas < 0 {
        fail!("The --replicas=COUNT flag is required, and COUNT must be greater than or equal to 0");
    }
    let selection = Selection {
        words: &args.resources,
        files: &args.files,
        selectors: &args.selectors,
        all: args.all,
        all_namespaces: false,
    };
    let (objects, mut errors) = select(context, &selection).await?;
    if objects.is_empty() && errors.is_empty() {
        fail!("no objects passed to scale");
    }
    for selected in objects {
        if let Err(error) = scale(&args, &selected, context).await {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

async fn scale(args: &ScaleArgs, selected: &Selected, context: &Context) -> Result<()> {
    let (row, name) = (selected.row, selected.name());
    // Jobs have no scale subresource. As in older kubectl and its documentation, set their parallelism.
    let is_job = (row.group, row.kind) == ("batch", "Job");
    let (part, field) = if is_job { ("", "parallelism") } else { ("scale", "replicas") };
    if !is_job && row.subresource("scale").is_none() {
        fail!("cannot scale {}: the server has no scale subresource for it", full_name(row, name));
    }
    let replicas = selected.object["spec"][field].as_i64().unwrap_or(1);
    if let Some(expected) = args.current_replicas.filter(|expected| *expected >= 0 && *expected != replicas) {
        fail!("Expected replicas to be {expected}, was {replicas}");
    }
    let version = selected.object["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    if let Some(expected) = args.resource_version.as_deref().filter(|expected| *expected != version) {
        fail!("Expected resource version to be {expected}, was {version}");
    }
    let mut patch = json!({"spec": {field: args.replicas}});
    if args.current_replicas.is_some() || args.resource_version.is_some() {
        // What was checked must still hold when the patch arrives.
        patch["metadata"] = json!({"resourceVersion": version});
    }
    let target = Target::object(row, &selected.object);
    if !args.change.dry_run.is_client() {
        context.patch(&target.subresource(part), PatchKind::Merge, &patch, args.change.query(MANAGER)).await?;
        args.record.store(row, &selected.object, args.change.query(MANAGER), context).await?;
    }
    let is_stored = !args.change.dry_run.is_dry();
    if let Some(timeout) = args.timeout.filter(|timeout| !timeout.is_zero() && is_stored) {
        let text = format!("timed out waiting for {name:?} to be synced");
        let is_synced = |object: &Value| {
            let count = |key: &str| object["status"][key].as_i64().unwrap_or(0);
            // A Job's completed pods are not replaced.
            if is_job {
                count("active") + count("succeeded") >= args.replicas
            } else {
                count("replicas") == args.replicas
            }
        };
        let wanted = |object: Option<&Value>| Ok(object.is_some_and(is_synced));
        wait_until(context, row, selected.namespace(), name, Some(timeout), &text, wanted).await?;
    }
    let object = if args.change.prints_objects() && !args.change.dry_run.is_client() {
        context.get(row, selected.namespace(), name).await?
    } else {
        selected.object.clone()
    };
    args.change.report(row, &object, "scaled", context)
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn of_a_job_the_pods_at_a_time_are_scaled() {
        let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "a", "namespace": "default"},
            "spec": {"completions": 5, "parallelism": 2}, "status": {"active": 2, "succeeded": 1}});
        let server = FakeServer::with(&[job]);
        for (line, out, err) in [
            ("scale job a --replicas 3 --timeout=1s", "job.batch/a scaled\n", ""),
            ("scale job a --replicas=4 --current-replicas=2", "", "error: Expected replicas to be 2, was 3\n"),
            ("get job a -o jsonpath={.spec}", "{\"completions\":5,\"parallelism\":3}", ""),
        ] {
            let outcome = server.run(line).await;
            assert_eq!((outcome.out.as_str(), outcome.err.as_str()), (out, err), "{line}");
        }
    }
}
