//! The commands that work on a home directory, and their dispatch.

use crate::commands::{cluster, down, join, member, node, restart, up};
use crate::config::options::{JoinOptions, UpOptions};
use crate::config::sudo::is_run_by_root;
use crate::config::{container, sudo};
use crate::health::preflight;
use crate::health::status::Status;
use crate::membership::tokens;
use crate::processes::supervise;
use crate::supervisor::maintenance;
use crate::{DownArgs, Home, LeaveArgs, MemberArgs, NodeArgs, RecoverArgs, RotateArgs, TokenArgs, upgrade};
use jiff::Timestamp;
use std::path::PathBuf;

// Not a doc comment, which clap would print as the CLI's summary. These commands work on a home directory.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum HostCommand {
    /// List the clusters on this machine
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Run the preflight checks on this host and suggest fixes; changes nothing
    Doctor,
    Down(DownArgs),
    Join(JoinOptions),
    Leave(LeaveArgs),
    Member(MemberArgs),
    Node(NodeArgs),
    Recover(RecoverArgs),
    /// Restart this host's components one at a time, using the currently installed binaries
    Restart,
    Rotate(RotateArgs),
    /// Show processes, Raft members, store size, last backup and certificate expiry; exits with 1 if the cluster is
    /// unhealthy or data is at risk, but not if only an application fails
    Status,
    /// Restart crashed processes, renew credentials and rotate logs; `kubus up` runs this in the background
    Supervise {
        /// Run as the `operations` process, which a control plane's supervisor starts
        #[arg(long, hide = true)]
        operations: bool,
    },
    Token(TokenArgs),
    Up(UpOptions),
    Upgrade(upgrade::UpgradeArgs),
}

/// The part of a command that needs `kubus-backup`, which builds on this crate. The caller completes it.
#[must_use]
pub enum Remaining {
    Nothing,
    /// Check the off-site backups, and finish the status.
    Status(Box<Status>),
    /// The objects have gone back to this time. Find the claims that have moved since.
    MovedClaims(Timestamp),
    /// Do the work of the [`operations`](crate::operations) process.
    Operations,
}

impl HostCommand {
    /// Runs it with a binary of this `version`. `kubus doctor` passes its lines to `print`.
    pub async fn run(self, root: PathBuf, version: &str, print: impl Fn(&str)) -> anyhow::Result<Remaining> {
        let home = Home::at(root.clone());
        let manages_processes = matches!(
            self,
            Self::Up(_)
                | Self::Down(_)
                | Self::Restart
                | Self::Status
                | Self::Node(_)
                | Self::Leave(_)
                | Self::Recover(_)
        );
        if manages_processes && is_run_by_root(&home) {
            let root = sudo::quoted(home.root());
            anyhow::bail!("root runs this cluster; repeat the command as: {} COMMAND --home {root}", sudo::command());
        }
        if matches!(self, Self::Doctor | Self::Join(_) | Self::Recover(_)) {
            container::refuse(&home)?;
        }
        match self {
            Self::Cluster(command) => cluster::run(command),
            Self::Doctor => preflight::doctor(&home, print)?,
            Self::Down(args) => down::run(args, home).await?,
            Self::Join(options) => join::join(options, &home).await?,
            Self::Leave(args) => join::leave(&args, &home).await?,
            Self::Member(args) => member::run(&args, &home).await?,
            Self::Node(args) => node::run(args, home).await?,
            Self::Recover(args) => {
                let backup_time = args.backup_time();
                args.run(root).await?;
                return Ok(backup_time.map_or(Remaining::Nothing, Remaining::MovedClaims));
            }
            Self::Restart => restart::run(&home).await?,
            Self::Rotate(args) => args.run(root).await?,
            Self::Status => return Ok(Remaining::Status(Box::new(Status::check(&home, version).await?))),
            Self::Supervise { operations: true } => return Ok(Remaining::Operations),
            Self::Supervise { operations: false } => {
                supervise::run_background(&home, Box::pin(maintenance::run(home.clone()))).await
            }
            Self::Token(args) => tokens::run(&args, &home).await?,
            Self::Up(options) => up::run(options, home).await?,
            Self::Upgrade(args) => upgrade::run(args, &home).await?,
        }
        Ok(Remaining::Nothing)
    }
}
