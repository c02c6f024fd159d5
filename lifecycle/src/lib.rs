//! Cluster lifecycle commands: `kubus up`, `down` and `node` for this machine, and `kubus token`, `join`, `leave` and
//! `member` for multi-host clusters.
//!
//! `spec` is the saved configuration: flags and environment variables only change it, and every command line is derived
//! from it. `identity`, `nats` and `pki` derive files from it, `process` starts and stops processes, `ready` waits
//! for them and finishes the setup, and `supervise` keeps them running.

use clap::{Args, Subcommand, ValueEnum};
use std::net::IpAddr;
use std::path::PathBuf;

/// Replaces the standard macro, which panics if the write fails: the supervisor's log may be on a full disk.
macro_rules! eprintln {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        _ = writeln!(std::io::stderr(), $($argument)*);
    }};
}

mod backup;
mod compat;
mod config;
mod health;
mod home;
mod image;
#[doc(hidden)]
pub mod internal;
mod membership;
mod processes;
mod progress;
mod remote;
mod security;
mod upgrade;

pub use backup::recover::RecoverArgs;
pub use config::network::{Backend, NetworkArgs};
pub use config::settings::SettingsArgs;
pub use home::Home;
pub use security::rotate::RotateArgs;

/// The container runtime of the nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Runtime {
    /// Real containers, run by the Docker daemon.
    Docker,
    /// Simulated containers; one process runs all nodes.
    Sim,
}

impl Runtime {
    /// The name used in flags and files.
    pub fn as_str(self) -> &'static str {
        match self {
            Runtime::Docker => "docker",
            Runtime::Sim => "sim",
        }
    }
}

/// Start a cluster on this machine, or reconfigure the running one. Defaults apply to a new cluster; an existing one
/// keeps the settings whose flags are omitted
#[derive(Args, Clone, Debug, Default)]
pub struct UpArgs {
    /// Number of API servers (1, 3 or 5), each with its own NATS server; can be increased later [default: 1]
    #[arg(long, value_name = "N")]
    pub control_planes: Option<u8>,
    /// Number of nodes; can be increased later [default: 1]
    #[arg(long, value_name = "N")]
    pub nodes: Option<u16>,
    /// Container runtime of a new cluster [default: docker]
    #[arg(long, value_enum)]
    pub runtime: Option<Runtime>,
    /// Number of separate processes that serve the HTTPS API; with 0, the API server does [default: 0, or 1 for several
    /// control planes on one machine]
    #[arg(long, value_name = "N")]
    pub gateways: Option<u8>,
    /// Port of the first gateway; 0 picks a free port [default: 6443, or a free port if that is in use]
    #[arg(long, value_name = "PORT")]
    pub gateway_port: Option<u16>,
    /// HTTP port of the Ingress controller; 0 picks a free port [default: 80, or the first free port from 8080]
    #[arg(long, value_name = "PORT")]
    pub ingress_http_port: Option<u16>,
    /// HTTPS port of the Ingress controller; 0 picks a free port [default: 443, or the first free port from 8443]
    #[arg(long, value_name = "PORT")]
    pub ingress_https_port: Option<u16>,
    /// Time without a heartbeat after which a node is considered unreachable, in milliseconds [default: 10000, or 50000
    /// with more than 1000 --nodes]
    #[arg(long, value_name = "MS")]
    pub node_grace_ms: Option<u64>,
    /// IP address at which other hosts reach this one; they join with `kubus token create`. Without it the cluster
    /// listens on loopback only
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Give the pods and Services of a new cluster both IPv4 and IPv6 addresses
    #[arg(long, requires = "address")]
    pub dual_stack: bool,
    /// Name of the first node of a new cluster
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Start from a backup. The home directory must contain the original cluster's `pki/encryption.yaml`
    #[arg(long, value_name = "FILE")]
    pub restore: Option<PathBuf>,
    /// Run in the foreground and restart processes that exit; SIGTERM stops everything but the containers
    #[arg(long)]
    pub supervise: bool,
    /// Re-encrypt Secrets with a new key; the API servers restart one at a time
    #[arg(long, conflicts_with = "supervise")]
    pub rotate_encryption_key: bool,
    /// Operational settings.
    // Before `network`, which takes the value of `--network-backend` out of the matches.
    #[command(flatten)]
    pub settings: SettingsArgs,
    /// Network settings.
    #[command(flatten)]
    pub network: NetworkArgs,
}

/// Stop the pods gracefully, then every process of the cluster
#[derive(Args, Clone, Debug, Default)]
pub struct DownArgs {
    /// Kill the pods and delete the cluster: its store, volumes, scheduled backups, credentials and logs
    #[arg(long)]
    pub purge: bool,
}

/// List, add, stop, start and delete the nodes on this machine
#[derive(Args, Clone, Debug)]
pub struct NodeArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: NodeCommand,
}

/// Subcommands of `kubus node`.
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommand {
    /// List the nodes and their addresses
    List,
    /// Add a node on this machine
    Add,
    /// Power off a node: stop its node agent and its containers immediately
    Stop {
        /// Name of the node
        name: String,
        /// Terminate its pods gracefully first, as in a host shutdown
        #[arg(long)]
        graceful: bool,
    },
    /// Start a stopped node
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
    /// The subcommand.
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// Subcommands of `kubus token`.
#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommand {
    /// Create a join token, and print the command to run on the new host
    Create {
        /// Let the host join as a control plane, which receives all of the cluster's keys
        #[arg(long)]
        control_plane: bool,
        /// Lifetime of the token, in minutes
        #[arg(long, value_name = "MINUTES", default_value_t = 60)]
        ttl_minutes: u64,
    },
    /// List the tokens that are still valid
    List,
    /// Revoke a token
    Delete {
        /// Name from `kubus token list`, or the token itself
        name: String,
    },
}

/// Join this host to an existing cluster
#[derive(Args, Clone, Debug)]
pub struct JoinArgs {
    /// Token from `kubus token create`. @FILE reads it from a file and - from stdin, which keeps it out of the process
    /// list
    #[arg(value_name = "TOKEN")]
    pub join_token: String,
    /// IP address at which other hosts reach this one [default: the source address of the route to the cluster]
    #[arg(long, value_name = "IP")]
    pub address: Option<IpAddr>,
    /// Name of the node [default: the hostname]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Join as a control plane only, without running pods
    #[arg(long)]
    pub no_node: bool,
    /// Run in the foreground and restart processes that exit
    #[arg(long)]
    pub supervise: bool,
}

/// Remove this host from its cluster and delete its local cluster data
#[derive(Args, Clone, Debug)]
pub struct LeaveArgs {
    /// Leave without removing this host's Raft member, and even if its containers cannot be removed
    #[arg(long)]
    pub force: bool,
}

/// Create, verify, upload and restore backups
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: BackupCommand,
}

/// Subcommands of `kubus backup`.
#[derive(Subcommand, Clone, Debug)]
pub enum BackupCommand {
    /// Write a backup for `kubus up --restore FILE`; without a quorum it is read from this host's store
    Create {
        /// Path of the backup file to write
        file: PathBuf,
    },
    /// Check that a backup is intact and that this cluster's keys decrypt it
    Verify {
        /// Path of the backup file
        file: PathBuf,
    },
}

/// List, remove and repair the API servers of the Raft cluster
#[derive(Args, Clone, Debug)]
pub struct MemberArgs {
    /// The subcommand.
    #[command(subcommand)]
    pub command: MemberCommand,
}

/// Subcommands of `kubus member`.
#[derive(Subcommand, Clone, Debug)]
pub enum MemberCommand {
    /// List the members with their health, and their lag in revisions
    List,
    /// Remove an API server from the Raft cluster and revoke its credentials; refused if that would lose quorum
    Remove {
        /// Member ID, from `kubus member list`
        id: u64,
    },
    /// Replace the store of a member on this host with a copy from the leader
    Repair {
        /// Member ID, from `kubus member list`
        id: u64,
    },
}

/// Runs `kubus token …`.
pub async fn run_token(args: &TokenArgs, home: PathBuf) -> anyhow::Result<()> {
    membership::tokens::run(args, &Home::at(home)).await
}

/// Runs `kubus join`.
pub async fn run_join(args: JoinArgs, home: PathBuf) -> anyhow::Result<()> {
    membership::hosts::join(args, internal::JoinFlags::default(), &Home::at(home)).await
}

/// Runs `kubus leave`.
pub async fn run_leave(args: &LeaveArgs, home: PathBuf) -> anyhow::Result<()> {
    membership::hosts::leave(args, &Home::at(home)).await
}

/// Runs `kubus backup …`.
pub async fn run_backup(args: &BackupArgs, home: PathBuf) -> anyhow::Result<()> {
    backup::local::run(args, &Home::at(home)).await
}

/// Runs `kubus restart`.
pub async fn run_restart(home: PathBuf) -> anyhow::Result<()> {
    processes::restart::run(&Home::at(home)).await
}

/// Runs `kubus member …`.
pub async fn run_member(args: &MemberArgs, home: PathBuf) -> anyhow::Result<()> {
    membership::members::run(args, &Home::at(home)).await
}

/// Runs `kubus up`.
pub async fn run_up(args: UpArgs, home: PathBuf) -> anyhow::Result<()> {
    processes::up::run(args, Home::at(home)).await
}

/// Runs `kubus down`.
pub async fn run_down(args: DownArgs, home: PathBuf) -> anyhow::Result<()> {
    processes::down::run(args, Home::at(home)).await
}

/// Runs `kubus node …`.
pub async fn run_node(args: NodeArgs, home: PathBuf) -> anyhow::Result<()> {
    processes::node::run(args, Home::at(home)).await
}
