//! `kubus up`, `down` and `node`: the processes of a cluster on this machine. `kubus token`, `join`, `leave` and `member`:
//! a cluster over several hosts.
//!
//! `spec` is what was asked for, `identity`, `nats` and `pki` turn it into configuration (pure but for key generation),
//! `process` starts and stops, `ready` does what is left to do once processes run, `up`, `down` and `node` are the commands.

use clap::{Args, Subcommand, ValueEnum};
use std::net::IpAddr;
use std::path::PathBuf;

mod apiserver;
mod backup;
mod credentials;
mod down;
mod encryption;
mod home;
mod hosts;
mod identity;
mod ingress;
mod kubeconfig;
mod logs;
mod members;
mod nats;
mod network;
mod node;
mod pki;
mod preflight;
mod process;
mod progress;
mod purge;
mod ready;
mod recover;
mod restart;
mod rotate;
mod settings;
mod spec;
mod status;
mod supervise;
mod tokens;
mod up;
mod upkeep;

pub use home::Home;
pub(crate) use home::write_private;
pub use network::{Backend, NetworkArgs};
pub use recover::RecoverArgs;
pub use rotate::RotateArgs;
pub use settings::SettingsArgs;

/// What runs the containers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Runtime {
    /// Real containers through Docker's API.
    Docker,
    /// Simulated containers, many nodes in one process.
    Sim,
}

impl Runtime {
    /// As flags and files write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Runtime::Docker => "docker",
            Runtime::Sim => "sim",
        }
    }
}

/// Start a cluster of real processes on this machine, or change the one that runs
#[derive(Args, Clone, Debug, Default)]
pub struct UpArgs {
    /// How many apiservers (1, 3 or 5), each with a bus server of its own; a new cluster has 1, and can grow
    #[arg(long, value_name = "N")]
    pub control_planes: Option<u8>,
    /// How many nodes; a new cluster has 1
    #[arg(long, value_name = "N")]
    pub nodes: Option<u16>,
    /// What runs containers; a new cluster has docker
    #[arg(long, value_enum)]
    pub runtime: Option<Runtime>,
    /// How many gateways, which serve HTTPS to kubectl and client libraries; a new cluster has 1
    #[arg(long, value_name = "N")]
    pub gateways: Option<u8>,
    /// Port of the first gateway, 0 for any that is free; a new cluster takes 6443, or where that is taken any
    #[arg(long, value_name = "PORT")]
    pub gateway_port: Option<u16>,
    /// Port where Ingresses take HTTP, 0 for any that is free; a new cluster takes 80, or where that is taken or not permitted
    /// one from 8080 on
    #[arg(long, value_name = "PORT")]
    pub ingress_http_port: Option<u16>,
    /// The same for HTTPS: 443, or one from 8443 on
    #[arg(long, value_name = "PORT")]
    pub ingress_https_port: Option<u16>,
    /// How long a silent node is waited for before it counts as lost, in milliseconds
    #[arg(long, value_name = "MS")]
    pub node_grace_ms: Option<u64>,
    /// Address of this machine that other hosts reach it at. They join with what `kubus token create` prints; a cluster
    /// without it is on loopback, for this machine alone
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Give pods and services of a new cluster addresses of IPv6 beside those of IPv4
    #[arg(long, requires = "address")]
    pub dual_stack: bool,
    /// Name of the first node of a new cluster
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Begin with the objects of a backup. `pki/encryption.yaml` of the cluster it was made of must be in the home
    #[arg(long, value_name = "FILE")]
    pub restore: Option<PathBuf>,
    /// Run the supervisor in the foreground; SIGTERM stops everything but the containers
    #[arg(long)]
    pub supervise: bool,
    /// Encrypt Secrets with a new key; apiservers restart one after the other
    #[arg(long, conflicts_with = "supervise")]
    pub rotate_encryption_key: bool,
    /// Network settings.
    #[command(flatten)]
    pub network: NetworkArgs,
    /// Operational settings.
    #[command(flatten)]
    pub settings: SettingsArgs,
}

/// Stop the pods gracefully, then every process of the cluster
#[derive(Args, Clone, Debug, Default)]
pub struct DownArgs {
    /// Kill the pods and delete the cluster: its store, volumes, scheduled backups, credentials and logs
    #[arg(long)]
    pub purge: bool,
}

/// Add, remove, stop and start nodes
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// What to do
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// What can be done with the nodes of the cluster.
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommand {
    /// List the nodes and their addresses
    List,
    /// Add a node
    Add,
    /// Power a node off: its agent and its containers stop at once
    Stop {
        /// Name of the node
        name: String,
        /// Let its pods end in order first, as on a host that is shut down
        #[arg(long)]
        graceful: bool,
    },
    /// Start a node that was stopped
    Start {
        /// Name of the node
        name: String,
    },
    /// Remove a node, its containers and its credentials
    Delete {
        /// Name of the node
        name: String,
    },
}

/// Create, list and revoke tokens that let other hosts join the cluster
#[derive(Args, Clone, Debug)]
pub struct TokenArgs {
    /// What to do
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// What can be done with tokens.
#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommand {
    /// Print the line to type on a host that is to join
    Create {
        /// Let it be a control plane: it is given every key of the cluster
        #[arg(long)]
        control_plane: bool,
        /// How long the token is good for, in minutes
        #[arg(long, value_name = "MINUTES", default_value_t = 60)]
        ttl_minutes: u64,
    },
    /// List the tokens that are still valid
    List,
    /// Revoke a token
    Delete {
        /// Its name in `kubus token list`, or the token itself
        name: String,
    },
}

/// Make this host a part of a cluster
#[derive(Args, Clone, Debug)]
pub struct JoinArgs {
    /// What `kubus token create` printed on a control plane; @FILE reads it from a file and - from standard input, since others
    /// on this machine may read command lines
    #[arg(value_name = "TOKEN")]
    pub join_token: String,
    /// Address of this host that the others reach it at; found by itself where it has one
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Name of the node; the host's name where it is not given
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Run no pods here
    #[arg(long)]
    pub no_node: bool,
    /// Run the supervisor in the foreground
    #[arg(long)]
    pub supervise: bool,
}

/// Take this host out of its cluster and remove all that is kept of it here
#[derive(Args, Clone, Debug)]
pub struct LeaveArgs {
    /// Leave even where the others do not know of it
    #[arg(long)]
    pub force: bool,
}

/// Create and verify backups of the cluster's objects; volume contents are not included
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    /// What to do
    #[command(subcommand)]
    pub command: BackupCommand,
}

/// What can be done with backups.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Write a backup for `kubus up --restore FILE`; without a quorum it is read from this host's store
    Create {
        /// Where to
        file: PathBuf,
    },
    /// Check that a backup is intact and that this home's keys decrypt it
    Verify {
        /// The backup
        file: PathBuf,
    },
}

/// List, remove and repair the API servers of the Raft cluster
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// What to do
    #[command(subcommand)]
    pub command: MemberCommand,
}

/// What can be done with members.
#[derive(Subcommand, Clone, Debug)]
pub enum MemberCommand {
    /// List the members with their health, and their lag in revisions
    List,
    /// Remove a member and revoke its credentials; refused if that would lose quorum
    Remove {
        /// Its id
        id: u64,
    },
    /// Replace the store of a member on this host with a copy from the leader
    Repair {
        /// Its id
        id: u64,
    },
}

/// Runs `kubus token …`.
pub async fn run_token(args: &TokenArgs, home: PathBuf) -> anyhow::Result<()> {
    tokens::run(args, &Home::at(home)).await
}

/// Runs `kubus join`.
pub async fn run_join(args: JoinArgs, home: PathBuf) -> anyhow::Result<()> {
    hosts::join(args, &Home::at(home)).await
}

/// Runs `kubus leave`.
pub async fn run_leave(args: &LeaveArgs, home: PathBuf) -> anyhow::Result<()> {
    hosts::leave(args, &Home::at(home)).await
}

/// Runs `kubus backup …`.
pub async fn run_backup(args: &BackupArgs, home: PathBuf) -> anyhow::Result<()> {
    backup::run(args, &Home::at(home)).await
}

/// Runs `kubus restart`.
pub async fn run_restart(home: PathBuf) -> anyhow::Result<()> {
    restart::run(&Home::at(home)).await
}

/// Runs `kubus member …`.
pub async fn run_member(args: &MemberArgs, home: PathBuf) -> anyhow::Result<()> {
    members::run(args, &Home::at(home)).await
}

/// Runs `kubus up`.
pub async fn run_up(args: UpArgs, home: PathBuf) -> anyhow::Result<()> {
    up::run(args, Home::at(home)).await
}

/// Runs `kubus doctor`.
pub(crate) fn run_doctor(home: PathBuf, console: &crate::console::Console) -> anyhow::Result<()> {
    preflight::doctor(&Home::at(home), console)
}

/// Runs `kubus status`.
pub(crate) async fn run_status(home: PathBuf) -> anyhow::Result<()> {
    status::run(&Home::at(home)).await
}

/// Runs the background supervisor.
pub(crate) async fn run_supervise(home: PathBuf) -> anyhow::Result<()> {
    supervise::run_background(&Home::at(home)).await;
    Ok(())
}

/// Runs `kubus down`.
pub async fn run_down(args: DownArgs, home: PathBuf) -> anyhow::Result<()> {
    down::run(args, Home::at(home)).await
}

/// Runs `kubus node …`.
pub async fn run_node(args: NodeArgs, home: PathBuf) -> anyhow::Result<()> {
    node::run(args, Home::at(home)).await
}
