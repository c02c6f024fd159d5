//! Cluster lifecycle commands: `kubus up`, `down` and `node` for this machine, and `kubus token`, `join`, `leave` and
//! `member` for multi-host clusters.
//!
//! `config` holds the settings, from which every command line is derived. `processes` starts and stops the components,
//! `security` issues their credentials, and `membership` connects the hosts. The modules form layers, with `commands`
//! at the top; `xtask/src/module_layers.rs` has their order.

use clap::{Args, Subcommand, ValueEnum};
use kubus_proto::time_span::Unit;

/// Replaces the standard macro, which panics or blocks if the supervisor's log is on a full or stalled disk.
macro_rules! eprintln {
    ($($argument:tt)*) => { $crate::write_message(format_args!($($argument)*)) };
}

mod backup;
pub mod bucket;
mod cluster_settings;
mod commands;
mod config;
pub mod connection;
pub mod file_lock;
mod health;
pub mod helm;
pub mod home;
mod installation;
mod membership;
pub mod migrate;
pub mod pipe;
mod processes;
mod progress;
mod refusal;
mod remote;
mod security;
mod supervisor;
mod upgrade;
mod volumes;

pub use backup::local;
pub use backup::progress::{Progress, Purpose};
pub use backup::rbac::Grants;
pub use backup::record::{self, Record};
pub use backup::takeover::{NEWER_DIRECTORY, OBJECTS_FILE, hold_cluster};
pub use commands::down;
pub use commands::host_command::{HostCommand, Remaining};
pub use commands::recover::RecoverArgs;
pub use commands::rotate::RotateArgs;
pub use config::clusters::{SYSTEM_HOME, default_home, home_of as named_home, home_of_context};
pub use config::kubeconfig::ApiAddresses;
pub use config::offsite::{DEFAULT_REGION, Offsite};
pub use config::spec::{ClusterSpec, GATEWAY_PORT};
pub use config::sudo::is_run_by_root;
pub use config::{acme, effective, oidc, ports};
pub use health::overview::Overview;
pub use health::publish::follow as publish_checks;
pub use health::status::{Status, is_overdue};
pub use home::{Home, OFFSITE_DIRECTORY};
pub use installation::release::{FLAG as RELEASE_FLAG, Release};
pub use membership::{hosts, members};
pub use processes::{operations, process};
pub use progress::{Step, log_messages, silently, step, summary, write_line, write_message};
pub use remote::{Admin, Host, Objects, Request, listener_credentials};
pub use security::stored_keys;
pub use supervisor::hub;
pub use supervisor::hub::enable as enable_hub;
pub use volumes::{archive, import, passes, restic};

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

/// Stop the pods gracefully, then every process of the cluster
#[derive(Args, Clone, Debug, Default)]
pub struct DownArgs {
    /// Kill the pods and delete the cluster: its store, volumes, scheduled backups, credentials and logs
    #[arg(long)]
    pub purge: bool,
    /// Delete the data of this host's claims without asking; without a terminal, one of several hosts needs this
    #[arg(long, requires = "purge")]
    pub delete_data: bool,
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
    /// Remove a node, its containers and its credentials; refused if it has data
    Delete {
        /// Name of the node
        name: String,
        /// Also delete its claims' data, its snapshots and the data that it keeps of deleted claims
        #[arg(long)]
        delete_data: bool,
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
        #[arg(long, value_name = "MINUTES", default_value_t = 60, value_parser = Unit::MINUTES.parser())]
        ttl_minutes: u64,
        /// Number of new hosts that may join with the token
        #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
        hosts: u16,
    },
    /// List the tokens that are still valid
    List,
    /// Revoke a token
    Delete {
        /// Name from `kubus token list`, or the token itself
        name: String,
    },
}

/// Remove this host from its cluster and delete its home; refused if its nodes have data
#[derive(Args, Clone, Debug)]
pub struct LeaveArgs {
    /// Leave without removing this host's Raft member, and even if its containers cannot be removed
    #[arg(long)]
    pub force: bool,
    /// Also delete the data of this host's claims, its snapshots and the data that it keeps of deleted claims
    #[arg(long)]
    pub delete_data: bool,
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
        /// Name of its host, or its ID from `kubus member list`
        #[arg(value_name = "HOST|ID")]
        member: String,
    },
    /// Replace the store of a member on this host with a copy from the leader
    Repair {
        /// Member ID, from `kubus member list`
        id: u64,
    },
}
