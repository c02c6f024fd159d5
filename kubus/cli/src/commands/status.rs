//! `kubus status` through a kubeconfig. On one of the cluster's hosts, the command checks that host instead.

use crate::context::{Context, Query};
use crate::error::Result;
use crate::grammar::Operation;
use crate::invocation::Invocation;
use crate::{fail, release};
use kubus_api::backups::{BackupLedger, UPLOADS_LEDGER};
use kubus_api::host::ClusterHost;
use kubus_api::problems::checker::{ELECTION_POLL_INTERVAL, ELECTION_TIMEOUT};
use kubus_api::problems::{PROBLEMS_PATH, ProblemList};
use kubus_host::{Home, HostCommand, Overview, is_run_by_root};
use kubus_proto::Reason;
use kubus_proto::join::MEMBERS_PATH;
use serde::de::DeserializeOwned;
use std::time::Instant;

/// Whether the command is `status`, and either a flag selects its cluster or only a kubeconfig has one.
pub(crate) fn is_remote(invocation: &Invocation, context: &Context) -> bool {
    let global = &invocation.cli.global;
    let is_host = || global.home().map(Home::at).is_ok_and(|home| home.spec().exists() && !is_run_by_root(&home));
    let has_kubeconfig = || context.server.connection().is_ok_and(|connection| connection.is_some());
    matches!(invocation.cli.command, Operation::Host(HostCommand::Status))
        && (invocation.flags.first_of_connection(global).is_some() || (!is_host() && has_kubeconfig()))
}

pub(crate) async fn run(context: &Context) -> Result<()> {
    context.console.line(&format!("kubus {}\n", release::version()));
    let mut problems = Vec::new();
    if let Err(error) = check(&mut problems, context).await {
        if problems.is_empty() {
            fail!("the cluster's state is unknown; run `kubus status` on a control plane. {error}");
        }
        problems.push(format!("its state is unknown; run `kubus status` on a control plane. {error}"));
    }
    if !problems.is_empty() {
        fail!("the cluster is not healthy:\n  {}", problems.join("\n  "));
    }
    Ok(())
}

async fn check(problems: &mut Vec<String>, context: &Context) -> Result<()> {
    let members = context.get_typed(MEMBERS_PATH, Query::new()).await?;
    let hosts: serde_json::Value = last_known(&ClusterHost::collection_path(""), context).await?;
    let overview = Overview::new(members, &hosts, last_known("/api/v1/nodes", context).await?);
    overview.lines().iter().for_each(|line| context.console.line(line));
    problems.extend(overview.problems());
    // Without a leader, each further read would wait for its deadline.
    if !overview.members.iter().any(|member| member.is_leader) {
        return Ok(());
    }
    let ledger: BackupLedger = last_known(&BackupLedger::path_of("", UPLOADS_LEDGER), context).await?;
    if let Some(time) = ledger.status.last_complete {
        context.console.line(&format!("\nLast complete off-site backup: {time:.0}"));
    }
    for failure in ledger.status.problems() {
        // A host reports the same some minutes later.
        if !problems.iter().any(|known| known.contains(&failure)) {
            problems.push(failure);
        }
    }
    let started = Instant::now();
    loop {
        let list: ProblemList = context.get_typed(PROBLEMS_PATH, Query::new()).await?;
        if !list.lacks_leader() || started.elapsed() >= ELECTION_TIMEOUT {
            problems.extend(list.warnings());
            return Ok(());
        }
        tokio::time::sleep(ELECTION_POLL_INTERVAL).await;
    }
}

/// A read that needs no quorum. What does not exist reads as empty.
async fn last_known<T: DeserializeOwned + Default>(path: &str, context: &Context) -> Result<T> {
    match context.get_typed(path, Query::new().with("resourceVersion", 0)).await {
        Err(error) if error.is(Reason::NotFound) => Ok(T::default()),
        result => result,
    }
}
