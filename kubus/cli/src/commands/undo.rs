//! `kubus undo`: reverts a change to any object or a whole change set, or restores a deleted object. kubectl has no equivalent.

mod set;

use super::change::ChangeArgs;
use super::history;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use crate::resource_args::ResourceArgs;
use clap::Args;
use kubus_proto::history::UNDO_PATH;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, KindRow, Reason, codec, kinds};
use set::Scope;

/// Revert a change to an object, a commit or a namespace, or restore what was deleted
#[derive(Args, Clone, Debug)]
pub struct UndoArgs {
    /// TYPE/NAME... or TYPE NAME...
    #[arg(value_name = "RESOURCE", required_unless_present_any = ["commit", "since"])]
    resources: Vec<String>,
    /// Go back to the version at this resourceVersion or time, or this long ago, such as 1h
    #[arg(long, value_name = "WHEN")]
    to: Option<String>,
    /// Take back the whole commit, such as an atomic apply, that includes the change with this resourceVersion
    #[arg(long, value_name = "RESOURCEVERSION", conflicts_with_all = ["resources", "to", "since", "contents"])]
    commit: Option<u64>,
    /// Take back all changes in the namespace since this resourceVersion or time, or this long ago, such as 1h
    #[arg(long, value_name = "WHEN", conflicts_with_all = ["resources", "to", "contents"])]
    since: Option<String>,
    /// Proceed even if a CRD no longer has some of the fields, a kubeconfig could then reach the hosts or, with --commit, its objects were changed later
    #[arg(long)]
    force: bool,
    /// Restore a deleted namespace with its objects; with =false, restore it empty [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", conflicts_with = "to")]
    contents: Option<bool>,
    /// Fail if a user changed the objects of the set after this resourceVersion, which --dry-run prints
    #[arg(long, value_name = "RESOURCEVERSION", conflicts_with = "to")]
    unchanged_since: Option<u64>,
    /// Proceed even if this deletes claims, volumes or snapshots, or sets a policy that deletes them
    #[arg(long)]
    delete_data: bool,
    /// With --commit or --since: leave the objects whose deletion would delete data, and take back the rest
    #[arg(long, conflicts_with_all = ["resources", "delete_data"])]
    keep_data: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

impl UndoArgs {
    /// Completes the query of an undo. Only the server knows the result, so it also does a client dry run.
    fn write_query(&self, query: Query) -> String {
        query
            .with("dryRun", if self.change.dry_run.is_dry() { "All" } else { "" })
            .with("deleteData", if self.delete_data { "true" } else { "" })
            .with("force", if self.force { "true" } else { "" })
            .with("fieldManager", self.change.field_manager.as_deref().unwrap_or_default())
            .into_string()
    }
}

/// Runs the command.
pub async fn run(args: UndoArgs, context: &Context) -> Result<()> {
    args.change.output.parse()?;
    if let Some(revision) = args.commit {
        return set::run(Scope::Commit(revision), &args, context).await;
    }
    if let Some(since) = &args.since {
        return set::run(Scope::Since(history::point("--since", since, context)?), &args, context).await;
    }
    let to = args.to.as_deref().map(|text| history::point("--to", text, context)).transpose()?;
    let named = ResourceArgs::parse(&args.resources, context).await?;
    if named.has_kinds() {
        fail!("resource(s) were provided, but no name was specified");
    }
    if args.contents.is_some() && !named.args.iter().all(|one| is_namespace(one.row)) {
        fail!("--contents applies only to namespaces");
    }
    let mut errors = Vec::new();
    for one in named.args {
        let name = one.name.unwrap_or_default();
        errors.extend(undo(one.row, &name, to.as_deref().unwrap_or_default(), &args, context).await.err());
    }
    CliError::all(errors)
}

fn is_namespace(row: &KindRow) -> bool {
    row.resource_key() == kinds::namespace::ROW.resource_key()
}

async fn undo(row: &KindRow, name: &str, to: &str, args: &UndoArgs, context: &Context) -> Result<()> {
    if is_namespace(row) && to.is_empty() && args.contents != Some(false) {
        let is_set = args.contents.is_some() || args.unchanged_since.is_some();
        if is_set || context.get(row, "", name).await.is_err_and(|error| error.is(Reason::NotFound)) {
            return set::run(Scope::Deleted(name), args, context).await;
        }
    }
    if args.unchanged_since.is_some() {
        fail!("--unchanged-since applies only to --commit, --since, or a deleted namespace with its contents");
    }
    let mut request = ApiRequest::new(Method::Post, UNDO_PATH);
    request.query = args.write_query(history::address(row, context.namespace(), name).with("to", to));
    let response = context.send(request).await?;
    let object = codec::decode(&response.body)
        .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))?;
    args.change.report(row, &object, if response.code == 201 { "restored" } else { "reverted" }, context)
}
