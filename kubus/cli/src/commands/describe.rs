//! `kubus describe`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_describe/>.

use crate::context::Context;
use crate::error::{CliError, Result};
use crate::manifest::FileArgs;
use crate::resource_args::ResourceArgs;
use crate::selection::{ChunkArgs, Selected, Selection, SelectorArgs, list_all, select_in_chunks};
use crate::{describe, fail};
use clap::Args;
use kubus_proto::Reason;

/// Show the details and events of resources
#[derive(Args, Clone, Debug)]
pub struct DescribeArgs {
    /// TYPE [NAME...] or TYPE/NAME...; NAME may be a prefix
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Select objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Include the object's events
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    show_events: bool,
    #[command(flatten)]
    chunks: ChunkArgs,
}

/// Runs the command.
pub async fn run(args: DescribeArgs, context: &Context) -> Result<()> {
    let named = ResourceArgs::parse(&args.resources, context).await?;
    if named.is_empty() && args.files.is_empty() {
        fail!(
            "You must specify the type of resource to describe. Use \"kubus api-resources\" for a complete list of supported resources."
        );
    }
    let selection = Selection {
        words: &args.resources,
        files: &args.files,
        selectors: &args.selectors,
        // A type without names selects all of its objects.
        all: named.has_kinds(),
        all_namespaces: args.all_namespaces,
    };
    let chunk_size = args.chunks.chunk_size;
    let (mut objects, mut errors) = select_in_chunks(context, &selection, chunk_size).await?;
    if let Some(found) = by_prefix(&named, &objects, &errors, chunk_size, context).await? {
        (objects, errors) = (found, Vec::new());
    }
    if objects.is_empty() && errors.is_empty() {
        context.console.error_line(&format!("No resources found in {} namespace.", context.namespace()));
    }
    for (i, selected) in objects.iter().enumerate() {
        match describe::describe(selected.row, &selected.object, args.show_events, context).await {
            Ok(text) if i == 0 => context.console.print(&text),
            // Descriptions are two empty lines apart.
            Ok(text) => context.console.print(&format!("\n\n{text}")),
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)
}

/// Finds objects by name prefix, when a single name was given and no object has it.
async fn by_prefix(
    named: &ResourceArgs,
    found: &[Selected],
    errors: &[CliError],
    chunk_size: usize,
    context: &Context,
) -> Result<Option<Vec<Selected>>> {
    let ([arg], true) = (named.args.as_slice(), found.is_empty()) else { return Ok(None) };
    let (Some(prefix), [error]) = (&arg.name, errors) else { return Ok(None) };
    if !error.is(Reason::NotFound) {
        return Ok(None);
    }
    let namespace = context.namespace_of(arg.row);
    let list = list_all(context, arg.row, &namespace, crate::context::Query::new(), chunk_size).await?;
    let matching: Vec<Selected> = list
        .items
        .into_iter()
        .filter(|object| object["metadata"]["name"].as_str().is_some_and(|name| name.starts_with(prefix.as_str())))
        .map(|object| Selected { row: arg.row, object })
        .collect();
    Ok((!matching.is_empty()).then_some(matching))
}
