//! `kubus apply`: <https://kubernetes.io/docs/tasks/manage-kubernetes-objects/declarative-config/>.

mod annotation;
mod atomic;
pub mod client_side;
mod guard;
mod last_applied;
mod migration;
pub(crate) mod server_side;
mod undo_rights;
mod wait;

pub use last_applied::{LAST_APPLIED, keep_last_applied, with_last_applied, without_last_applied};

use super::change::ChangeArgs;
use super::dry_run::DryRun;
use super::prune::{self, Named};
use super::record::RecordArgs;
use super::removal::RemovalArgs;
use crate::context::{APPLY_MANAGER, Context, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs, Manifest};
use clap::Args;
use kubus_api::release_guard::ReleaseGuard;
use kubus_proto::selector::Selector;
use serde_json::{Value, json};

const TIMEOUT_HELP: &str = "Time to wait for deletions, and with --wait for health (10m unless given); 0 waits forever";

/// Create or update resources to match manifests
#[derive(Args, Clone, Debug)]
#[command(args_conflicts_with_subcommands = true, mut_arg("timeout", |flag| flag.help(TIMEOUT_HELP)))]
pub struct ApplyArgs {
    #[command(subcommand)]
    what: Option<annotation::AnnotationCommand>,
    #[command(flatten)]
    files: FileArgs,
    /// Use only objects that match this label selector
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Apply and prune all objects in one commit, or change nothing; at most 500 objects and 3 MiB
    #[arg(long)]
    atomic: bool,
    /// With --prune: consider all applied objects, regardless of their labels
    #[arg(long)]
    all: bool,
    /// Delete previously applied objects that are missing from the manifests; needs -l or --all
    #[arg(long)]
    prune: bool,
    /// Kinds that --prune may delete, as GROUP/VERSION/KIND. By default those of kubectl: workloads, Services,
    /// Endpoints, Ingresses, ConfigMaps, Secrets, claims, PersistentVolumes and Namespaces
    #[arg(long, value_name = "KIND")]
    prune_allowlist: Vec<String>,
    /// Use server-side apply: the API server merges the changes and tracks field ownership
    #[arg(long)]
    server_side: bool,
    /// With --server-side: take ownership of fields that other managers own
    #[arg(long)]
    force_conflicts: bool,
    /// With --server-side: apply to this subresource, e.g. status
    #[arg(long, value_name = "NAME", default_value = "")]
    subresource: String,
    /// Overwrite fields that were changed on the live object since the last apply
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    overwrite: bool,
    /// Wait until the applied objects are healthy and deleted ones are gone; explain a failure
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    guard: guard::GuardArgs,
    #[command(flatten)]
    removal: RemovalArgs,
    #[command(flatten)]
    record: RecordArgs,
    /// Handling of unknown fields: strict, warn or ignore
    #[arg(long, num_args = 0..=1, require_equals = true, default_value = "strict", default_missing_value = "strict")]
    validate: String,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The result of applying one object.
pub struct Applied {
    object: Value,
    done: &'static str,
}

/// An object with its kind.
type Member = (&'static kubus_proto::KindRow, Value);

/// What one run of the command has written.
#[derive(Default)]
struct Release {
    applied: Vec<Member>,
    pruned: Vec<Member>,
    /// A resourceVersion of the commit, if it was atomic and changed one of `applied`.
    commit: Option<String>,
    /// The guard that was created in that commit.
    guard: Option<ReleaseGuard>,
}

/// Converts a `--validate` value to the `fieldValidation` parameter.
pub(super) fn field_validation(validate: &str) -> Result<&'static str> {
    match validate {
        "strict" | "true" => Ok("Strict"),
        "warn" => Ok("Warn"),
        "ignore" | "false" => Ok("Ignore"),
        other => fail!("invalid - validate option {other:?}"),
    }
}

/// The default field manager.
pub fn manager(server_side: bool) -> &'static str {
    if server_side { server_side::MANAGER } else { APPLY_MANAGER }
}

/// Runs the command.
pub async fn run(mut args: ApplyArgs, context: &Context) -> Result<()> {
    if let Some(command) = args.what {
        return annotation::run(command, context).await;
    }
    args.atomic |= args.guard.is_on();
    args.wait |= args.guard.is_on();
    check(&args)?;
    let selector = Selector::parse(args.selector.as_deref().unwrap_or_default())
        .map_err(|error| CliError::message(error.to_string()))?;
    let pruned = if args.prune { prune::rows(&args.prune_allowlist, context).await? } else { Vec::new() };
    let (mut manifests, mut errors) = match args.atomic {
        true => manifest::read_with_crds(&args.files, context).await?,
        false => manifest::read(&args.files, context).await?,
    };
    manifests.iter_mut().for_each(|manifest| args.record.annotate(&mut manifest.object));
    let mut named = Named::default();
    named.namespaces.extend(context.explicit_namespace.clone());
    let mut objects = Vec::new();
    let is_selected = |manifest: &Manifest| selector.matches(&manifest.row.selectable(&manifest.object).labels);
    let selected: Vec<&Manifest> = manifests.iter().filter(|manifest| is_selected(manifest)).collect();
    if selected.is_empty() && errors.is_empty() {
        fail!("no objects passed to apply");
    }
    if args.atomic {
        CliError::all(errors)?;
        args.guard.check_access(&selected, context).await?;
        let release = atomic::run(&args, &selected, &pruned, context).await?;
        return Box::pin(wait::run(&args, &release, context)).await;
    }
    let mut release = Release::default();
    for manifest in selected {
        match apply(&args, manifest, context).await {
            Ok(Applied { object, done }) => {
                named.add(&object);
                warn_if_deleting(&object, context);
                release.applied.extend(args.wait.then(|| (manifest.row, object.clone())));
                if args.change.prints_objects() {
                    objects.push(object);
                } else {
                    args.change.report(manifest.row, &object, done, context)?;
                }
            }
            Err(error) => errors.push(error),
        }
    }
    CliError::all(errors)?;
    print_objects(&args, objects, context)?;
    if args.prune {
        release.pruned = delete_left_over(&args, &pruned, &named, context).await?;
    }
    Box::pin(wait::run(&args, &release, context)).await
}

/// Prints one object as itself, and several as a List.
fn print_objects(args: &ApplyArgs, mut objects: Vec<Value>, context: &Context) -> Result<()> {
    match objects.len() {
        0 => Ok(()),
        1 => args.change.print(objects.remove(0), context),
        _ => args.change.print(json!({"apiVersion": "v1", "kind": "List", "metadata": {}, "items": objects}), context),
    }
}

/// Refuses flags that contradict each other.
fn check(args: &ApplyArgs) -> Result<()> {
    let (dry_run, selector) = (args.change.dry_run.dry_run, args.selector.as_deref().unwrap_or_default().trim());
    for (is_wrong, text) in [
        (args.files.is_empty(), "must specify one of -f and -k"),
        (args.force_conflicts && !args.server_side, "--force-conflicts only works with --server-side"),
        (
            dry_run == DryRun::Client && args.server_side,
            "--dry-run=client doesn't work with --server-side (did you mean --dry-run=server instead?)",
        ),
        (args.server_side && args.removal.force, "--force cannot be used with --server-side"),
        (!args.subresource.is_empty() && !args.server_side, "--subresource can only be specified for --server-side"),
        (dry_run == DryRun::Server && args.removal.force, "--dry-run=server cannot be used with --force"),
        (args.all && !selector.is_empty(), "cannot set --all and --selector at the same time"),
        (
            args.prune && !args.all && selector.is_empty(),
            "all resources selected for prune without explicitly passing --all. To prune all resources, pass the --all \
             flag. If you did not mean to prune all resources, specify a label selector",
        ),
        (args.guard.is_on() && args.removal.force, "--force cannot be used with --undo-on-failure"),
        (args.guard.is_on() && !args.subresource.is_empty(), "--subresource cannot be used with --undo-on-failure"),
        (args.atomic && args.removal.force, "--force cannot be used with --atomic, because a deletion can take time"),
        (args.atomic && dry_run == DryRun::Client, "--dry-run=client doesn't work with --atomic; use --dry-run=server"),
        (args.prune && args.removal.force, "--force cannot be used with --prune"),
        (
            args.prune && args.server_side,
            "--prune is in alpha and doesn't currently work on objects created by server-side apply",
        ),
    ] {
        if is_wrong {
            fail!("{text}");
        }
    }
    Ok(())
}

/// The namespace to apply a manifest in. Fails if the manifest has no name.
fn namespace_of(manifest: &Manifest, context: &Context) -> Result<String> {
    if manifest.name().is_empty() {
        if let Some(prefix) = manifest.object["metadata"]["generateName"].as_str() {
            fail!("from {prefix}: cannot use generate name with apply");
        }
        let source = &manifest.source;
        fail!("error when retrieving current configuration of: {source:?}: resource name may not be empty");
    }
    manifest.namespace(context.explicit_namespace.as_deref())
}

fn server_side_request(args: &ApplyArgs, query: Query) -> Result<server_side::Request<'_>> {
    Ok(server_side::Request {
        manager: args.change.field_manager.as_deref().unwrap_or(server_side::MANAGER),
        is_forced: args.force_conflicts,
        subresource: &args.subresource,
        query: query.with("fieldValidation", field_validation(&args.validate)?),
    })
}

async fn apply(args: &ApplyArgs, manifest: &Manifest, context: &Context) -> Result<Applied> {
    let namespace = namespace_of(manifest, context)?;
    if args.server_side {
        let request = server_side_request(args, args.change.dry_run.query())?;
        let object = server_side::apply(manifest, &namespace, &request, context).await?;
        return Ok(Applied { object, done: "serverside-applied" });
    }
    client_side::apply(args, manifest, &namespace, context).await
}

/// Warns that changes to an object that is being deleted will be lost.
pub fn warn_if_deleting(object: &Value, context: &Context) {
    if !object["metadata"]["deletionTimestamp"].is_null() {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        context
            .console
            .error_line(&format!("Warning: Detected changes to resource {name} which is currently being deleted."));
    }
}

async fn delete_left_over(
    args: &ApplyArgs,
    rows: &[&'static kubus_proto::KindRow],
    named: &Named,
    context: &Context,
) -> Result<Vec<Member>> {
    let selector = args.selector.as_deref().unwrap_or_default();
    let options = args.removal.options_to_recreate(context)?;
    let left_over = prune::left_over(rows, named, selector, context).await?;
    for (row, object) in &left_over {
        let target = Target::object(row, object);
        if !args.change.dry_run.is_client() {
            context.delete(&target, &options, args.change.dry_run.query()).await?;
        }
        if args.change.prints_objects() {
            args.change.print(object.clone(), context)?;
        } else {
            args.change.report(row, object, "pruned", context)?;
        }
    }
    Ok(left_over)
}

#[cfg(test)]
mod tests;
