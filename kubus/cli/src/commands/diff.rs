//! `kubus diff`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_diff/>.

mod directories;
mod mask;

use super::apply::client_side::difference;
use super::apply::server_side::Request;
use super::apply::{manager, warn_if_deleting, without_last_applied};
use super::prune::{self, Named};
use crate::context::{Context, Query, Target};
use crate::error::{CliError, Result};
use crate::manifest::{self, FileArgs, Manifest};
use crate::{fail, merge};
use clap::Args;
use directories::Directories;
use futures::{StreamExt, TryStreamExt};
use kubus_proto::selector::Selector;
use kubus_proto::{KindRow, Reason};
use serde_json::{Value, json};

/// Attempts for an object that is modified concurrently, before comparing without optimistic locking.
const CONFLICT_LIMIT: usize = 4;
/// Exit code for errors; 1 means that there are differences.
const FAILED: i32 = 2;

/// Show what apply would change; exits with 1 if there are differences
#[derive(Args, Clone, Debug)]
pub struct DiffArgs {
    #[command(flatten)]
    files: FileArgs,
    /// Use only objects that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR", default_value = "")]
    selector: String,
    /// Compare with the result of a server-side apply
    #[arg(long)]
    server_side: bool,
    /// With --server-side: take ownership of fields that other managers own
    #[arg(long)]
    force_conflicts: bool,
    /// Field manager name to use for the dry run
    #[arg(long, value_name = "NAME")]
    field_manager: Option<String>,
    /// Include the objects that apply --prune would delete
    #[arg(long)]
    prune: bool,
    /// Kinds that --prune may delete, as GROUP/VERSION/KIND
    #[arg(long, value_name = "KIND")]
    prune_allowlist: Vec<String>,
    /// Include managedFields in the diff
    #[arg(long)]
    show_managed_fields: bool,
    /// Show Secret values instead of masking them
    #[arg(long)]
    show_secrets: bool,
    /// Number of objects to compare in parallel
    #[arg(long, value_name = "N", default_value_t = 1)]
    concurrency: usize,
}

/// Runs the command. Its exit code is 0 without differences, 1 with some, and greater where it failed.
pub async fn run(args: DiffArgs, context: &Context) -> Result<()> {
    match compare(&args, context).await {
        Err(CliError::Exit(code)) => Err(CliError::Exit(code)),
        Err(error) => {
            context.console.error_line(&error.to_string());
            Err(CliError::Exit(FAILED))
        }
        Ok(()) => Ok(()),
    }
}

async fn compare(args: &DiffArgs, context: &Context) -> Result<()> {
    if args.files.is_empty() {
        fail!("must specify one of -f and -k");
    }
    if args.force_conflicts && !args.server_side {
        fail!("--force-conflicts only works with --server-side");
    }
    let selector = Selector::parse(&args.selector).map_err(|error| CliError::message(error.to_string()))?;
    let pruned = if args.prune { prune::rows(&args.prune_allowlist, context).await? } else { Vec::new() };
    let (mut manifests, errors) = manifest::read(&args.files, context).await?;
    CliError::all(errors)?;
    manifests.retain(|manifest| selector.matches(&manifest.row.selectable(&manifest.object).labels));
    let directories = Directories::create()?;
    let compared = manifests.iter().map(|manifest| Box::pin(one(args, manifest, &directories, context)));
    let live: Vec<Option<Value>> =
        futures::stream::iter(compared).buffered(args.concurrency.max(1)).try_collect().await?;
    if args.prune {
        let mut named = Named::default();
        named.namespaces.extend(context.explicit_namespace.clone());
        live.iter().flatten().for_each(|object| named.add(object));
        for (row, object) in prune::left_over(&pruned, &named, &args.selector, context).await? {
            write(args, &directories, row, Some(object), None)?;
        }
    }
    directories.compare(context)
}

/// Writes the live and merged versions of an object, and returns the live one.
async fn one(
    args: &DiffArgs,
    manifest: &Manifest,
    directories: &Directories,
    context: &Context,
) -> Result<Option<Value>> {
    let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
    let target = Target::of(manifest.row, &namespace, manifest.name()).in_version_of(&manifest.object);
    let mut tries = 1;
    loop {
        let live = match context.get_as(&target).await {
            Ok(object) => Some(object),
            Err(error) if error.is(Reason::NotFound) => None,
            Err(error) => return Err(error),
        };
        match merged(args, manifest, &namespace, live.as_ref(), tries < CONFLICT_LIMIT, context).await {
            Err(error) if error.is(Reason::Conflict) && tries < CONFLICT_LIMIT => tries += 1,
            Err(error) => return Err(error),
            Ok(merged) => {
                if let Some(live) = &live {
                    warn_if_deleting(live, context);
                }
                write(args, directories, manifest.row, live.clone(), Some(merged))?;
                return Ok(live);
            }
        }
    }
}

/// The result of applying the manifest, from a server-side dry run.
async fn merged(
    args: &DiffArgs,
    manifest: &Manifest,
    namespace: &str,
    live: Option<&Value>,
    is_locked: bool,
    context: &Context,
) -> Result<Value> {
    let row = manifest.row;
    let manager = args.field_manager.as_deref().unwrap_or(manager(args.server_side));
    let query = Query::new().with("dryRun", "All");
    if args.server_side {
        let request = Request { manager, is_forced: args.force_conflicts, subresource: "", query };
        let (target, wanted) = request.wanted(manifest, namespace);
        return request.send(&target, &wanted, manager, context).await;
    }
    let query = query.with("fieldManager", manager);
    let mut modified = without_last_applied(&manifest.object, namespace);
    let Some(live) = live else { return context.create(row, namespace, &modified, query).await };
    if modified["metadata"]["annotations"].is_null() && live["metadata"]["annotations"].is_object() {
        // Set empty annotations as apply would; otherwise those of other writers would appear as removed.
        modified["metadata"]["annotations"] = json!({});
    }
    let mut patch = difference(row, &modified, live);
    if patch.as_object().is_some_and(serde_json::Map::is_empty) {
        return Ok(live.clone());
    }
    if is_locked {
        patch["metadata"]["resourceVersion"] = json!(live["metadata"]["resourceVersion"]);
    }
    let target = Target::of(row, namespace, manifest.name()).in_version_of(&manifest.object);
    context.patch(&target, merge::language(row), &patch, query).await
}

/// Writes both versions of an object into the directories that are compared.
fn write(
    args: &DiffArgs,
    directories: &Directories,
    row: &KindRow,
    mut live: Option<Value>,
    mut merged: Option<Value>,
) -> Result<()> {
    if row.kind == "Secret" && row.group.is_empty() && !args.show_secrets {
        mask::hide_values(live.as_mut(), merged.as_mut());
    }
    for object in [&mut live, &mut merged].into_iter().flatten().filter(|_| !args.show_managed_fields) {
        crate::printer::without_managed_fields(object);
    }
    directories.write(row, live.as_ref(), merged.as_ref())
}

#[cfg(test)]
mod tests {
    use crate::fake::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn what_would_change_is_shown_and_told_by_the_exit_code() {
        let secret = |value: &str| {
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "namespace": "default"},
                "data": {"k": value, "same": "x"}})
        };
        let server = FakeServer::with(&[secret("b2xk")]);
        for (words, input, parts, code) in [
            (vec![], secret("b2xk"), vec![], 0),
            (
                vec![],
                secret("bmV3"),
                vec!["/v1.Secret.default.a", "-  k: '*** (before)'\n+  k: '*** (after)'\n   same: '***'\n"],
                1,
            ),
            (vec!["--show-secrets"], secret("bmV3"), vec!["-  k: b2xk\n+  k: bmV3\n"], 1),
            (vec!["--prune", "--prune-allowlist=x"], secret("x"), vec![], 2),
        ] {
            let words: Vec<&str> = ["diff", "-f", "-"].into_iter().chain(words).collect();
            let outcome = server.run_with_input(&words, &input.to_string()).await;
            assert_eq!(outcome.code, code, "{words:?}: {outcome:?}");
            assert_eq!(
                (outcome.out.is_empty(), outcome.err.is_empty()),
                (code != 1, code != 2),
                "{words:?}: {outcome:?}"
            );
            for part in parts {
                assert!(outcome.out.contains(part), "{words:?}: {part} in {outcome:?}");
            }
        }
        assert_eq!(server.run("diff --no-such-flag").await.code, 2);
        assert!(server.requests().iter().all(|request| request.starts_with("GET") || request.contains("dryRun=All")));
    }
}
