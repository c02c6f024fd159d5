//! `kubus cluster-info`: prints the control plane's addresses and the Raft leader.

mod dump;

use crate::connection::{self, Client};
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::grammar::GlobalArgs;
use clap::{Args, Subcommand};
use kubus_proto::server_status::{STATUS_PATH, ServerStatus};
use kubus_proto::{Reason, codec};

/// Show the control plane's addresses and its current leader
#[derive(Args, Clone, Debug)]
pub struct ClusterInfoArgs {
    #[command(subcommand)]
    what: Option<ClusterInfoCommand>,
}

#[derive(Subcommand, Clone, Debug)]
enum ClusterInfoCommand {
    Dump(dump::DumpArgs),
}

/// Runs the command.
pub async fn run(args: ClusterInfoArgs, global: &GlobalArgs, context: &Context) -> Result<()> {
    if let Some(ClusterInfoCommand::Dump(args)) = args.what {
        return dump::run(&args, context).await;
    }
    let servers = match connection::client(context)? {
        Some(Client::Https(server)) => server.url().to_owned(),
        Some(Client::Nats { caller, .. }) => caller.credentials.servers.join(", "),
        None => global.credentials()?.servers.join(", "),
    };
    match context.get_path(STATUS_PATH, Query::new(), codec::JSON).await {
        Ok(status) => print_status(status, &servers, context)?,
        // The status is for administrators, and only Kubus has it.
        Err(error) if error.is(Reason::Forbidden) || error.is(Reason::NotFound) => {
            context.console.line(&format!("Kubernetes control plane is running at {servers}"));
        }
        Err(error) => return Err(error),
    }
    context.console.line("\nTo further debug and diagnose cluster problems, use 'kubus cluster-info dump'.");
    Ok(())
}

fn print_status(status: serde_json::Value, servers: &str, context: &Context) -> Result<()> {
    let status: ServerStatus = serde_json::from_value(status)
        .map_err(|error| CliError::message(format!("cannot decode the API server's status: {error}")))?;
    let leader = match status.leader {
        Some(leader) => format!("API server {leader} of {} is the leader", status.members.len()),
        None => "no leader elected".to_owned(),
    };
    context
        .console
        .line(&format!("Kubus control plane is running at {servers} ({leader}, revision {})", status.revision));
    if !status.read_only.is_empty() {
        context.console.line(&format!("It is rejecting writes: {}", status.read_only));
    }
    Ok(())
}
