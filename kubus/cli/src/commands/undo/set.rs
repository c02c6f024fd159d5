//! `kubus undo` of a change set: a commit, a deleted namespace, or a namespace's changes since a time.

use super::UndoArgs;
use crate::commands::history;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::printer::Output;
use kubus_proto::history::{Change, Operation, UNDO_SET_PATH};
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, Reason, typed};
use serde::Deserialize;
use serde_json::{Value, json};

/// Which changes to take back.
pub(super) enum Scope<'a> {
    /// The commit that includes this resourceVersion.
    Commit(u64),
    /// Those in the current namespace since this resourceVersion or RFC 3339 time.
    Since(String),
    /// The deletion of this namespace.
    Deleted(&'a str),
}

/// What the undo changed, or would change.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Undone {
    items: Vec<Change>,
    resource_version: String,
    /// The Namespace, if its deletion was undone.
    namespace: Value,
    /// The claims, volumes and snapshots whose data goes.
    data_loss: Vec<String>,
}

/// Takes back the set, or previews that.
pub(super) async fn run(scope: Scope<'_>, args: &UndoArgs, context: &Context) -> Result<()> {
    let (mut query, mut arguments) = match &scope {
        Scope::Commit(revision) => (Query::new().with("commit", revision), format!("--commit {revision}")),
        // A duration would mean a later time when the preview is confirmed.
        Scope::Since(since) => (
            Query::new().with("namespace", context.namespace()).with("since", since),
            format!("-n {} --since {since}", context.namespace()),
        ),
        Scope::Deleted(name) => {
            (Query::new().with("namespace", name).with("deleted", true), format!("namespace/{name}"))
        }
    };
    let unchanged_since = args.unchanged_since.map(|revision| revision.to_string()).unwrap_or_default();
    if args.force {
        arguments.push_str(" --force");
    }
    if args.keep_data {
        query = query.with("keepData", true);
        arguments.push_str(" --keep-data");
    }
    let query = args.write_query(query.with("unchangedSince", unchanged_since));
    let Undone { items, resource_version, namespace, data_loss } = send(query, context).await?;
    let (output, dry_run) = (args.change.output.parse()?, &args.change.dry_run);
    match output {
        Output::Name => items.iter().for_each(|change| context.console.line(&history::object_name(change))),
        Output::Table { wide } => {
            let in_several = items.iter().map(|change| &change.namespace).filter(|name| !name.is_empty());
            let in_several = in_several.collect::<std::collections::BTreeSet<_>>().len() > 1;
            for change in &items {
                context.console.line(&dry_run.message(&line(change, in_several)));
                if dry_run.is_dry() || wide {
                    context.console.print(&history::diff(&change.diff, wide));
                }
            }
            if items.is_empty() {
                context.console.error_line("Nothing to undo.");
            } else if dry_run.is_dry() && !data_loss.is_empty() {
                let command = format!("kubus undo {arguments} --unchanged-since {resource_version} --delete-data");
                context.console.error_line(&format!("To make these changes and delete that data, run: {command}"));
            } else if dry_run.is_dry() {
                let command = format!("kubus undo {arguments} --unchanged-since {resource_version}");
                context.console.error_line(&format!("To make these changes, run: {command}"));
            }
        }
        _ if matches!(scope, Scope::Deleted(_)) => args.change.print(namespace, context)?,
        _ => {
            let mut set = json!({"items": items, "resourceVersion": resource_version});
            if !data_loss.is_empty() {
                set["dataLoss"] = json!(data_loss);
            }
            context.console.print(&output.render(&set)?);
        }
    }
    Ok(())
}

async fn send(query: String, context: &Context) -> Result<Undone> {
    let mut request = ApiRequest::new(Method::Post, UNDO_SET_PATH);
    request.query = query;
    let response = match context.send(request).await {
        // This error is printed from its causes, without the API server's message.
        Err(error) if error.is(Reason::Invalid) => {
            return Err(CliError::Many(vec![error, CliError::message("Nothing was undone.")]));
        }
        response => response?,
    };
    typed::decode(&response.body)
        .map_err(|error| CliError::message(format!("cannot decode the API server's response: {error}")))
}

fn line(change: &Change, names_namespace: bool) -> String {
    let done = match change.operation {
        Operation::Create => "restored",
        Operation::Update => "reverted",
        Operation::Delete => "deleted",
    };
    let line = format!("{} {done}", history::object_name(change));
    if names_namespace && !change.namespace.is_empty() { format!("{line} in {}", change.namespace) } else { line }
}
