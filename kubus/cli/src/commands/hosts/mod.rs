//! `kubus host`: gives up a lost host, and reboots hosts in turn. Each command creates a HostOperation and follows it.

pub(crate) mod member;

use super::operation;
use crate::context::{Context, Query};
use crate::error::{CliError, Result};
use crate::fail;
use clap::Subcommand;
use kubus_api::host_operation::{HostOperation, HostOperationSpec, HostOperationType, LostSpec, RebootSpec};
use kubus_proto::join::MEMBERS_PATH;
use kubus_proto::server_status::{Health, Member};
use std::time::{Duration, Instant};

/// How long a cluster may be without a leader before its quorum counts as lost.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Give up a host that has failed: bring its claims up elsewhere, and remove it from the cluster
    Lost {
        /// Name of the host
        name: String,
        /// Do not ask before giving up the writes that only the host has
        #[arg(long, conflicts_with = "dry_run")]
        yes: bool,
        /// Show each claim's source and what would be lost, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
    /// Move the work away from hosts and reboot them, one at a time
    Reboot {
        /// Names of the hosts
        #[arg(value_name = "NAME", required_unless_present = "all", conflicts_with = "all")]
        names: Vec<String>,
        /// Reboot every host
        #[arg(long)]
        all: bool,
        /// Skip the hosts on which no update waits for a reboot
        #[arg(long)]
        if_required: bool,
        /// Also reboot a host without which the API is unavailable, or whose pods cannot move
        #[arg(long)]
        allow_downtime: bool,
        /// Also delete the emptyDir volumes of the hosts' pods, and end the pods that no controller creates again
        #[arg(long)]
        delete_data: bool,
        /// Show the plan, and change nothing
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(command: Command, context: &Context) -> Result<()> {
    match command {
        Command::Lost { name, yes, dry_run } => lost(name, yes, dry_run, context).await,
        Command::Reboot { mut names, all, if_required, allow_downtime, delete_data, dry_run } => {
            if names.iter().any(String::is_empty) {
                fail!("name the hosts to reboot, or pass --all");
            }
            names.sort();
            names.dedup();
            let reboot = Some(RebootSpec { all, if_required, allow_downtime, delete_data });
            let spec = HostOperationSpec {
                r#type: HostOperationType::Reboot,
                hosts: names,
                dry_run,
                reboot,
                ..Default::default()
            };
            let started = match under_way(&spec, context).await? {
                Some(running) => running,
                None => create(spec, context).await?,
            };
            finish(&started, context).await
        }
    }
}

async fn lost(name: String, yes: bool, dry_run: bool, context: &Context) -> Result<()> {
    if name.is_empty() {
        fail!("name the lost host; see: kubus get nodes");
    }
    require_quorum(context).await?;
    let mut spec =
        HostOperationSpec { r#type: HostOperationType::Lost, hosts: vec![name.clone()], dry_run, ..Default::default() };
    if let Some(running) = under_way(&spec, context).await? {
        return finish(&running, context).await;
    }
    if !yes && !dry_run {
        let preview = create(HostOperationSpec { dry_run: true, ..spec.clone() }, context).await?;
        let plan = operation::report(&preview, context).await?.status.lost.unwrap_or_default();
        context
            .console
            .write_error(format!("Make sure that {name} is off and stays off. Give it up? [y/N] ").as_bytes());
        if !matches!(context.console.read_line()?.trim().to_lowercase().as_str(), "y" | "yes") {
            fail!("nothing was changed; to go on without this question, add --yes");
        }
        spec.lost =
            Some(LostSpec { accepted: plan.claims.into_iter().map(|claim| (claim.volume, claim.source)).collect() });
    }
    finish(&create(spec, context).await?, context).await
}

/// Without a quorum, every other request would only time out.
async fn require_quorum(context: &Context) -> Result<()> {
    let began = Instant::now();
    loop {
        let members: Vec<Member> = match context.get_typed(MEMBERS_PATH, Query::new()).await {
            Err(error @ CliError::Connection(_)) => fail!(
                "{error}\nIf that is the lost host's address, name another control plane with --server https://ADDRESS:{}",
                kubus_host::GATEWAY_PORT
            ),
            listed => listed?,
        };
        if members.iter().any(|member| member.is_leader) {
            return Ok(());
        }
        if began.elapsed() >= ELECTION_TIMEOUT {
            let healthy = members.iter().filter(|member| member.health == Health::Healthy).count();
            fail!(
                "the cluster has lost its quorum: {healthy} of its {} control planes work, so nothing can be changed. Bring \
                 another one back, or see `kubus recover --help` on one that works. Then run this again",
                members.len()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The unfinished operation of an interrupted command with the same request.
async fn under_way(spec: &HostOperationSpec, context: &Context) -> Result<Option<HostOperation>> {
    let all: Vec<HostOperation> = operation::list("", context).await?;
    let is_same = |other: &HostOperation| {
        let request = HostOperationSpec { author: None, lost: None, ..other.spec.clone() };
        request == *spec && !spec.dry_run && !other.status.phase.is_finished() && !other.is_deleted()
    };
    let found = all.into_iter().find(is_same);
    if let Some(running) = &found {
        context.console.error_line(&format!("Following hostoperation/{}, which is under way", running.name()));
    }
    Ok(found)
}

async fn create(spec: HostOperationSpec, context: &Context) -> Result<HostOperation> {
    Ok(context.api::<HostOperation>("").create(&spec.into_operation()).await?)
}

async fn finish(started: &HostOperation, context: &Context) -> Result<()> {
    operation::finish(started, context).await?;
    if started.spec.dry_run {
        context.console.error_line("Nothing was changed (dry run)");
    }
    Ok(())
}
