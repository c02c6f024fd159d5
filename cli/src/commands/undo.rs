//! `kubus undo`: reverts a change to any object, or restores a deleted one. kubectl has no equivalent.

use super::change::ChangeArgs;
use super::history;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::resource_args::ResourceArgs;
use clap::Args;
use kubus_proto::history::UNDO_PATH;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, KindRow, codec};

/// Revert the last change to an object, or restore a deleted one
#[derive(Args, Clone, Debug)]
pub struct UndoArgs {
    /// TYPE/NAME... or TYPE NAME...
    #[arg(value_name = "RESOURCE", required = true)]
    resources: Vec<String>,
    /// Go back to the version at this resourceVersion or time, or this long ago, such as 1h
    #[arg(long, value_name = "WHEN")]
    to: Option<String>,
    #[command(flatten)]
    change: ChangeArgs,
}

/// Runs the command.
pub async fn run(args: UndoArgs, context: &Context) -> Result<()> {
    args.change.output.parse()?;
    let to = args.to.as_deref().map(|text| history::point("--to", text, context)).transpose()?;
    let named = ResourceArgs::parse(&args.resources, context).await?;
    if named.has_kinds() {
        fail!("resource(s) were provided, but no name was specified");
    }
    let mut errors = Vec::new();
    for one in named.args {
        let name = one.name.unwrap_or_default();
        errors.extend(undo(one.row, &name, to.as_deref().unwrap_or_default(), &args.change, context).await.err());
    }
    CliError::all(errors)
}

async fn undo(row: &KindRow, name: &str, to: &str, change: &ChangeArgs, context: &Context) -> Result<()> {
    let mut request = ApiRequest::new(Method::Post, UNDO_PATH);
    // Only the server knows the result, so it also does a client dry run.
    request.query = history::address(row, context.namespace(), name)
        .with("to", to)
        .with("dryRun", if change.dry_run.is_dry() { "All" } else { "" })
        .with("fieldManager", change.field_manager.as_deref().unwrap_or_default())
        .into_string();
    let response = context.send(request).await?;
    let object = codec::decode(&response.body)
        .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))?;
    change.report(row, &object, if response.code == 201 { "restored" } else { "reverted" }, context)
}
