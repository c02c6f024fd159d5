//! `kubus auth reconcile`: updates roles and bindings by comparing their permissions and subjects, not their text.

mod plan;

use crate::commands::dry_run::{DryRun, DryRunArgs};
use crate::context::{Context, Query, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::{self, FileArgs, Manifest};
use crate::printer::{OutputArgs, full_name};
use clap::Args;
use kubus_proto::kinds::{cluster_role, cluster_role_binding, namespace, role, role_binding};
use kubus_proto::{KindRow, Reason};
use plan::{Operation, Plan};
use serde_json::json;

/// Maximum attempts for an object that is created or deleted concurrently.
const ATTEMPT_LIMIT: usize = 3;

/// Create or update RBAC roles and bindings so that they grant what the manifests specify
#[derive(Args, Clone, Debug)]
pub(super) struct ReconcileArgs {
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Remove permissions that the manifests do not list
    #[arg(long)]
    remove_extra_permissions: bool,
    /// Remove subjects that the manifests do not list
    #[arg(long)]
    remove_extra_subjects: bool,
}

/// Runs the command.
pub(super) async fn run(args: ReconcileArgs, context: &Context) -> Result<()> {
    if args.files.is_empty() {
        fail!("must specify one of -f and -k");
    }
    if args.dry_run.dry_run == DryRun::Server {
        fail!("--dry-run=server for command reconcile is not supported yet");
    }
    let (manifests, mut errors) = manifest::read(&args.files, context).await?;
    for manifest in manifests.iter().filter(|manifest| is_reconciled(manifest.row)) {
        if let Err(error) = reconcile(manifest, &args, context).await {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

fn is_reconciled(row: &KindRow) -> bool {
    [&role::ROW, &cluster_role::ROW, &role_binding::ROW, &cluster_role_binding::ROW]
        .iter()
        .any(|r| std::ptr::eq(*r, row))
}

async fn reconcile(manifest: &Manifest, args: &ReconcileArgs, context: &Context) -> Result<()> {
    let (row, wanted) = (manifest.row, &manifest.object);
    if wanted["apiVersion"] != row.api_version() {
        fail!(
            "only rbac.authorization.k8s.io/v1 is supported: not {}",
            wanted["apiVersion"].as_str().unwrap_or_default()
        );
    }
    let namespace = manifest.namespace(context.explicit_namespace.as_deref())?;
    let removes =
        if row.kind.ends_with("Binding") { args.remove_extra_subjects } else { args.remove_extra_permissions };
    for _ in 0..ATTEMPT_LIMIT {
        let existing = match context.get(row, &namespace, manifest.name()).await {
            Ok(existing) => Some(existing),
            Err(error) if error.is(Reason::NotFound) => None,
            Err(error) => return Err(error),
        };
        let mut plan = plan::plan(row, existing.as_ref(), wanted, removes);
        if !args.dry_run.is_client() && !plan.protected {
            match execute(&plan, row, &namespace, context).await {
                Ok(stored) => plan.object = stored,
                // Another client created or deleted it meanwhile.
                Err(error) if error.is(Reason::AlreadyExists) || error.is(Reason::NotFound) => continue,
                Err(error) => return Err(error),
            }
        }
        return report(plan, row, args, context);
    }
    fail!("exceeded maximum attempts")
}

async fn execute(plan: &Plan, row: &KindRow, namespace: &str, context: &Context) -> Result<serde_json::Value> {
    let target = Target::object(row, &plan.object);
    let target = Target { namespace, ..target };
    match plan.operation {
        Operation::Nothing => return Ok(plan.object.clone()),
        Operation::Update => return context.replace(&target, &plan.object).await,
        Operation::Recreate => {
            context.delete(&target, &json!({}), Query::new()).await?;
        }
        Operation::Create if !namespace.is_empty() => {
            let home = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
            match context.create(&namespace::ROW, "", &home, Query::new()).await {
                // A user who may not create namespaces may still create objects in an existing one.
                Err(error) if !(error.is(Reason::AlreadyExists) || error.is(Reason::Forbidden)) => return Err(error),
                _ => {}
            }
        }
        Operation::Create => {}
    }
    context.create(row, namespace, &plan.object, Query::new()).await
}

fn report(plan: Plan, row: &KindRow, args: &ReconcileArgs, context: &Context) -> Result<()> {
    let output = args.output.parse()?;
    if output.is_table() {
        let name = plan.object["metadata"]["name"].as_str().unwrap_or_default();
        context.console.line(&args.dry_run.message(&format!("{} reconciled", full_name(row, name))));
    } else {
        context.console.print(&output.render(&args.output.shown(plan.object))?);
    }
    let Some(operation) = plan.operation.name() else { return Ok(()) };
    let caveat =
        if plan.protected { ", but object opted out (rbac.authorization.kubernetes.io/autoupdate: false)" } else { "" };
    let mut lines = vec![format!("\treconciliation required {operation}{caveat}")];
    for (title, texts) in plan.differences {
        lines.push(format!("\t{title}:"));
        lines.extend(texts.iter().map(|text| format!("\t\t{text}")));
    }
    context.console.error_line(&lines.join("\n"));
    Ok(())
}
