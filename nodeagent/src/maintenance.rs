//! Subcommands that act on a node's containers while no agent runs: `purge` for `kubus down`, `halt` for
//! `kubus node stop`, and `terminate` before either.

use crate::options::NodeOptions;
use crate::pod::volumes::{self, secrets};
use crate::pod_logs::PodLogs;
use crate::runtime::docker;
use crate::runtime::host::can_mount;
use crate::{mounts, network};
use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use jiff::SignedDuration;
use kubus_proto::time_span;
use std::path::{Path, PathBuf};

/// The whole command line: agent flags or a maintenance subcommand.
#[derive(Clone, Debug, Parser)]
#[command(name = "kubus-nodeagent", version, about = "Run the pods of a node")]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct CommandLine {
    /// The subcommand to run instead of an agent.
    #[command(subcommand)]
    pub upkeep: Option<Maintenance>,
    /// The agent's flags.
    #[command(flatten)]
    pub agent: Option<crate::config::Arguments>,
}

/// A maintenance subcommand.
#[derive(Clone, Debug, Subcommand)]
pub enum Maintenance {
    /// Remove every container of a cluster or of one of its nodes
    Purge(Target),
    /// Kill every container of a cluster or node without removing it, like a power failure
    Halt(Target),
    /// Send the stop signal to the containers of a cluster or node, and wait for their grace periods
    Terminate {
        /// The containers.
        #[command(flatten)]
        target: Target,
        /// Limit of the wait [default: each pod's own grace period]
        #[arg(long, value_name = "DURATION", value_parser = time_span::signed)]
        limit: Option<SignedDuration>,
    },
}

/// Selects containers.
#[derive(Args, Clone, Debug)]
pub struct Target {
    /// Cluster name in the container labels
    #[arg(long, value_name = "NAME")]
    pub cluster: String,
    /// Only the containers of this node
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// Socket of the Docker daemon; defaults to Docker's own
    #[arg(long, value_name = "PATH")]
    pub docker_socket: Option<PathBuf>,
}

/// Runs the subcommand and returns the number of affected containers.
pub async fn run(action: &Maintenance) -> anyhow::Result<usize> {
    let (Maintenance::Purge(target) | Maintenance::Halt(target) | Maintenance::Terminate { target, .. }) = action;
    let (cluster, node) = (&target.cluster, target.node.as_deref());
    if matches!(action, Maintenance::Purge(_)) {
        // First, since it works without the Docker daemon.
        network::remove(cluster, node).await;
    }
    let daemon = docker::connect(target.docker_socket.as_deref()).await?;
    Ok(match action {
        Maintenance::Purge(_) => {
            // First, because a repeated purge would not find the directories without their sandboxes.
            for data_dir in docker::data_directories(&daemon, cluster, node).await? {
                remove_secrets(&data_dir);
            }
            docker::purge(&daemon, cluster, node).await?
        }
        Maintenance::Halt(_) => docker::halt(&daemon, cluster, node).await?,
        Maintenance::Terminate { limit, .. } => {
            docker::terminate(&daemon, cluster, node, limit.map(SignedDuration::unsigned_abs)).await?
        }
    })
}

/// Removes the secrets that an agent without root has left on the disk.
fn remove_secrets(data_dir: &Path) {
    for uid in volumes::kept(data_dir) {
        if let Err(error) = secrets::remove(&volumes::pod_directory(data_dir, &uid)) {
            tracing::warn!(%error, "a pod's secrets stay on the disk");
        }
    }
}

/// After a purge, removes the mounts, log files and cgroups that the pods had on the host.
pub(crate) async fn clean_host(action: &Maintenance, options: &NodeOptions) -> anyhow::Result<()> {
    let Maintenance::Purge(Target { cluster, node, docker_socket }) = action else { return Ok(()) };
    if !can_mount() {
        return Ok(());
    }
    let logs = PodLogs::new(&options.pod_logs_dir, options.container_log_max_size);
    for uid in
        mounts::purge(&options.kubelet_dir, cluster, node.as_deref()).context("cannot unmount the pods' volumes")?
    {
        logs.remove(&uid);
    }
    let docker = docker::connect(docker_socket.as_deref()).await?;
    Ok(docker::purge_cgroups(&docker, &options.cgroup_root, cluster, node.as_deref()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upkeep_needs_no_agent_and_an_agent_no_upkeep() {
        let parse = |words: &[&str]| CommandLine::try_parse_from(std::iter::once(&"kubus-nodeagent").chain(words));
        let purge = parse(&["purge", "--cluster", "c", "--node", "n"]).expect("purge");
        assert!(
            matches!(purge.upkeep, Some(Maintenance::Purge(Target { node: Some(_), .. }))) && purge.agent.is_none()
        );
        let agent = parse(&["--data-dir", "/d", "--credentials", "c"]).expect("agent");
        assert!(agent.upkeep.is_none() && agent.agent.is_some());
        assert!(parse(&["purge"]).is_err() && parse(&[]).is_err());
    }
}
