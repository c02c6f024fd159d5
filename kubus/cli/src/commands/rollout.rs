//! `kubus rollout`: <https://kubernetes.io/docs/concepts/workloads/controllers/deployment/>.

pub(crate) mod history;
mod status;
mod undone;

use super::change::ChangeArgs;
use crate::context::{Context, PatchKind, Target};
use crate::error::{CliError, Result};
use crate::fail;
use crate::manifest::FileArgs;
use crate::printer::OutputArgs;
use crate::selection::{Selected, Selection, SelectorArgs, select};
use crate::watching::parse_duration;
use clap::{Args, Subcommand};
use kubus_proto::kinds::deployment;
use kubus_proto::time::timestamp;
use serde_json::{Value, json};
use std::time::Duration;

/// Field manager of rollouts.
const MANAGER: &str = "kubectl-rollout";
/// Kinds whose pods are replaced when their template changes.
const ROLLED_OUT: [&str; 3] = ["DaemonSet", "Deployment", "StatefulSet"];

/// Manage rollouts of Deployments, DaemonSets and StatefulSets
#[derive(Args, Clone, Debug)]
pub struct RolloutArgs {
    #[command(subcommand)]
    what: RolloutCommand,
}

/// The workloads that a subcommand acts on.
#[derive(Args, Clone, Debug)]
struct WhichArgs {
    /// TYPE NAME or TYPE/NAME
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    #[command(flatten)]
    selectors: SelectorArgs,
}

#[derive(Subcommand, Clone, Debug)]
enum RolloutCommand {
    /// Show the progress of a rollout until it finishes
    Status {
        #[command(flatten)]
        which: WhichArgs,
        /// Wait for the rollout to finish
        #[arg(short = 'w', long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
        watch: bool,
        /// Timeout, e.g. 30s; 0 waits forever
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        timeout: Option<Duration>,
        /// Fail if the Deployment's latest revision is not N; 0 follows the latest
        #[arg(long, value_name = "N", default_value_t = 0)]
        revision: u64,
    },
    /// List the revisions of a workload
    History {
        #[command(flatten)]
        which: WhichArgs,
        /// Show the pod template of this revision
        #[arg(long, value_name = "N", default_value_t = 0)]
        revision: i64,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Roll back to an earlier revision
    Undo {
        #[command(flatten)]
        which: WhichArgs,
        /// Revision to roll back to; 0 is the previous one
        #[arg(long, value_name = "N", default_value_t = 0)]
        to_revision: i64,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Replace all pods of a workload with a new rollout
    Restart {
        #[command(flatten)]
        which: WhichArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Pause a Deployment, so that template changes start no rollout
    Pause {
        #[command(flatten)]
        which: WhichArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
    /// Resume a paused Deployment
    Resume {
        #[command(flatten)]
        which: WhichArgs,
        #[command(flatten)]
        change: ChangeArgs,
    },
}

/// Runs the command.
pub async fn run(args: RolloutArgs, context: &Context) -> Result<()> {
    let which = match &args.what {
        RolloutCommand::Status { which, .. }
        | RolloutCommand::History { which, .. }
        | RolloutCommand::Undo { which, .. }
        | RolloutCommand::Restart { which, .. }
        | RolloutCommand::Pause { which, .. }
        | RolloutCommand::Resume { which, .. } => which,
    };
    let selection = Selection {
        words: &which.resources,
        files: &which.files,
        selectors: &which.selectors,
        // A type without names selects all of its objects.
        all: which.selectors.is_empty() && matches!(which.resources.as_slice(), [kind] if !kind.contains('/')),
        all_namespaces: false,
    };
    let (objects, mut errors) = select(context, &selection).await?;
    for selected in objects {
        if let Err(error) = one(&args.what, &selected, context).await {
            errors.push(error);
        }
    }
    CliError::all(errors)
}

async fn one(command: &RolloutCommand, selected: &Selected, context: &Context) -> Result<()> {
    let is_deployment = std::ptr::eq(selected.row, &raw const deployment::ROW);
    let (about, name) = (selected.row.qualified(), selected.name());
    if !ROLLED_OUT.contains(&selected.row.kind) {
        fail!("{about} {name:?}: only Deployments, DaemonSets and StatefulSets have rollouts");
    }
    match command {
        RolloutCommand::Pause { .. } if !is_deployment => fail!("{about} {name:?} pausing is not supported"),
        RolloutCommand::Resume { .. } if !is_deployment => fail!("{about} {name:?} resuming is not supported"),
        _ => {}
    }
    match command {
        RolloutCommand::Status { watch, timeout, revision, .. } => {
            status::run(selected, *watch, *timeout, *revision, context).await
        }
        RolloutCommand::History { revision, output, .. } => history::show(selected, *revision, output, context).await,
        RolloutCommand::Undo { to_revision, change, .. } => {
            history::undo(selected, *to_revision, change, context).await
        }
        RolloutCommand::Restart { change, .. } => {
            if is_paused(&selected.object) {
                fail!(
                    "{} {:?} can't restart paused deployment (run rollout resume first)",
                    selected.row.qualified(),
                    selected.name()
                );
            }
            let now = timestamp(context.now());
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": now});
            let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
            send(change, selected, &patch, "restarted", context).await
        }
        RolloutCommand::Pause { .. } if is_paused(&selected.object) => {
            fail!("{} {:?} is already paused", selected.row.qualified(), selected.name())
        }
        RolloutCommand::Pause { change, .. } => {
            send(change, selected, &json!({"spec": {"paused": true}}), "paused", context).await
        }
        RolloutCommand::Resume { .. } if !is_paused(&selected.object) => {
            fail!("{} {:?} is not paused", selected.row.qualified(), selected.name())
        }
        RolloutCommand::Resume { change, .. } => {
            send(change, selected, &json!({"spec": {"paused": null}}), "resumed", context).await
        }
    }
}

fn is_paused(object: &Value) -> bool {
    object["spec"]["paused"] == true
}

async fn send(change: &ChangeArgs, selected: &Selected, patch: &Value, done: &str, context: &Context) -> Result<()> {
    let target = Target::object(selected.row, &selected.object);
    let mut object = selected.object.clone();
    if change.dry_run.is_client() {
        json_patch::merge(&mut object, patch);
    } else {
        object = context.patch(&target, PatchKind::Strategic, patch, change.query(MANAGER)).await?;
    }
    change.report(selected.row, &object, done, context)
}
