//! `kubus auth`: `whoami`, `can-i` and `reconcile`.
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_auth/>

mod can_i;
mod reconcile;
mod who_am_i;

use crate::context::{Context, Query};
use crate::error::Result;
use clap::{Args, Subcommand};
use kubus_proto::KindRow;
use serde_json::{Value, json};

/// Inspect authentication and authorization, and reconcile RBAC objects
#[derive(Args, Clone, Debug)]
pub struct AuthArgs {
    #[command(subcommand)]
    what: AuthCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum AuthCommand {
    CanI(can_i::CanIArgs),
    Whoami(who_am_i::WhoAmIArgs),
    Reconcile(reconcile::ReconcileArgs),
}

/// Runs the command.
pub async fn run(args: AuthArgs, context: &Context) -> Result<()> {
    match args.what {
        AuthCommand::CanI(args) => can_i::run(args, context).await,
        AuthCommand::Whoami(args) => who_am_i::run(args, context).await,
        AuthCommand::Reconcile(args) => reconcile::run(args, context).await,
    }
}

/// Creates a review object, such as a SelfSubjectAccessReview, and returns the response.
pub(super) async fn review(row: &KindRow, spec: Value, context: &Context) -> Result<Value> {
    let mut question = json!({"apiVersion": row.api_version(), "kind": row.kind, "metadata": {}});
    if !spec.is_null() {
        question["spec"] = spec;
    }
    context.create(row, "", &question, Query::new()).await
}

#[cfg(test)]
mod tests;
