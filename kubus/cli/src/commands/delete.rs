//! `kubus delete`: <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_delete/>.

use super::dry_run::DryRunArgs;
use super::raw;
use super::removal::{RemovalArgs, report_deletion, wait_until_gone};
use crate::context::{Context, EMPTY_NAME, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs};
use crate::printer::full_name;
use crate::resource_args::ResourceArgs;
use crate::selection::{CHUNK_SIZE, SelectorArgs, list_all};
use clap::Args;
use kubus_proto::request::Method;
use kubus_proto::{KindRow, Reason};
use serde_json::Value;

/// Delete resources by name, manifest or selector
#[derive(Args, Clone, Debug)]
pub struct DeleteArgs {
    /// TYPE NAME... or TYPE/NAME...
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
    /// Select all objects of the given types in the namespace
    #[arg(long)]
    all: bool,
    /// Select objects from all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Use a grace period of one second
    #[arg(long, conflicts_with = "grace_period")]
    now: bool,
    #[command(flatten)]
    removal: RemovalArgs,
    /// Wait until the objects are gone, including their finalizers [default: true, unless --force]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    wait: Option<bool>,
    /// Ask for confirmation before deleting
    #[arg(short = 'i', long)]
    interactive: bool,
    /// Send a DELETE request to this API path
    #[arg(long, value_name = "PATH")]
    raw: Option<String>,
    /// Succeed even if an object does not exist
    #[arg(long)]
    ignore_not_found: bool,
    /// Output format: name
    #[arg(short = 'o', long, value_name = "FORMAT")]
    output: Option<String>,
    #[command(flatten)]
    dry_run: DryRunArgs,
}

/// Something to delete.
struct Deletion {
    row: &'static KindRow,
    namespace: String,
    name: String,
    source: String,
}

/// Runs the command.
pub async fn run(mut args: DeleteArgs, context: &Context) -> Result<()> {
    if let Some(address) = &args.raw {
        return by_address(&args, address, context).await;
    }
    if args.output.as_deref().is_some_and(|output| output != "name") {
        fail!("unexpected -o output mode: {}. We only support '-o name'", args.output.unwrap_or_default());
    }
    if args.now {
        args.removal.grace_period = 1;
    }
    let options = args.removal.options(context)?;
    let is_forced = options["gracePeriodSeconds"] == 0;
    let mut errors = Vec::new();
    let deletions = find(&args, context, &mut errors).await?;
    if is_forced {
        context.console.error_line(
            "Warning: Immediate deletion does not wait for confirmation that the running resource has been \
             terminated. The resource may continue to run on the cluster indefinitely.",
        );
    }
    let nothing = deletions.is_empty() && errors.is_empty();
    if args.interactive && !nothing && !confirmed(&deletions, context)? {
        return Ok(());
    }
    // A listed object may have been deleted with its owner by now; only named objects must exist.
    let ignore_not_found = args.ignore_not_found || args.all || !args.selectors.is_empty();
    let mut going = Vec::new();
    for object in deletions {
        match delete(&args, &object, &options, context).await {
            Ok(uid) => going.push((object, uid)),
            Err(error) if ignore_not_found && error.is(Reason::NotFound) => {}
            Err(error) => errors.push(error.about_source("deleting", &object.source)),
        }
    }
    if nothing {
        context.console.line("No resources found");
    }
    if args.wait.unwrap_or(!is_forced) && !args.dry_run.is_dry() {
        for (Deletion { row, namespace, name, .. }, uid) in going {
            let object = (row, namespace.as_str(), name.as_str());
            if let Err(error) = wait_until_gone(context, object, uid.as_deref(), args.removal.limit()).await {
                errors.push(error);
            }
        }
    }
    CliError::all(errors)
}

/// `--raw`, with optional DeleteOptions from a file.
async fn by_address(args: &DeleteArgs, address: &str, context: &Context) -> Result<()> {
    if !args.resources.is_empty() {
        fail!("--raw and resource arguments are mutually exclusive");
    }
    match args.files.is_empty() {
        true => raw::send(Method::Delete, address, None, context).await,
        false => raw::send_file(Method::Delete, address, &args.files, args.output.is_some(), context).await,
    }
}

/// Shows what would be deleted and asks for a `y`.
fn confirmed(deletions: &[Deletion], context: &Context) -> Result<bool> {
    context.console.line(&format!("You are about to delete the following {} resource(s):", deletions.len()));
    deletions.iter().for_each(|object| context.console.line(&full_name(object.row, &object.name)));
    context.console.print("Do you want to continue? (y/N): ");
    let is_confirmed = matches!(context.console.read_line()?.trim(), "y" | "Y");
    if !is_confirmed {
        context.console.line("deletion is cancelled");
    }
    Ok(is_confirmed)
}

async fn find(args: &DeleteArgs, context: &Context, errors: &mut Vec<CliError>) -> Result<Vec<Deletion>> {
    let mut deletions = Vec::new();
    if !args.files.is_empty() {
        if !args.resources.is_empty() {
            fail!("when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well");
        }
        let (manifests, wrong) = manifest::read(&args.files, context).await?;
        errors.extend(wrong);
        for manifest in manifests {
            if !args.selectors.selects(manifest.row, &manifest.object)? {
                continue;
            }
            let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
            let name = manifest.name().to_owned();
            if name.is_empty() {
                errors.push(CliError::message(format!("{EMPTY_NAME} in {:?}", manifest.source)));
                continue;
            }
            deletions.push(Deletion { row: manifest.row, namespace, name, source: manifest.source });
        }
        return Ok(deletions);
    }
    let named = ResourceArgs::parse(&args.resources, context).await?;
    if named.is_empty() {
        fail!(
            "You must provide one or more resources by argument or filename.\nExample resource specifications \
               include:\n   '-f rsrc.yaml'\n   '--filename=rsrc.json'\n   '<resource> <name>'\n   '<resource>'"
        );
    }
    if named.has_names() && (args.all || !args.selectors.is_empty()) {
        fail!("name cannot be provided when a selector is specified");
    }
    if named.has_kinds() && !args.all && args.selectors.is_empty() {
        fail!("resource(s) were provided, but no name was specified");
    }
    for arg in named.args {
        let namespace = if args.all_namespaces { String::new() } else { context.namespace_of(arg.row) };
        match arg.name {
            Some(name) => deletions.push(Deletion { row: arg.row, namespace, name, source: String::new() }),
            None => {
                let list = list_all(context, arg.row, &namespace, args.selectors.query()?, CHUNK_SIZE).await?;
                deletions.extend(list.items.iter().map(|object| Deletion {
                    row: arg.row,
                    namespace: object["metadata"]["namespace"].as_str().unwrap_or_default().to_owned(),
                    name: object["metadata"]["name"].as_str().unwrap_or_default().to_owned(),
                    source: String::new(),
                }));
            }
        }
    }
    Ok(deletions)
}

/// Deletes one object, reports it, and returns its UID.
async fn delete(args: &DeleteArgs, object: &Deletion, options: &Value, context: &Context) -> Result<Option<String>> {
    let Deletion { row, namespace, name, .. } = object;
    let answer = if args.dry_run.is_client() {
        context.get(row, namespace, name).await?
    } else {
        context.delete(&Target::of(row, namespace, name), options, args.dry_run.query()).await?
    };
    let target = Target::of(row, namespace, name);
    report_deletion(&target, options["gracePeriodSeconds"] == 0, &args.dry_run, args.output.as_deref(), context);
    let uid = answer["metadata"]["uid"].as_str().or_else(|| answer["details"]["uid"].as_str());
    Ok(uid.map(str::to_owned))
}
