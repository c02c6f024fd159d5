//! For the CLI; not part of the API.

use crate::backup::{self, BackupSubcommand};
use crate::config::clusters;
use crate::config::options::{JoinOptions, UpOptions};
use crate::health::{preflight, status};
use crate::membership::{hosts, members, tokens};
use crate::processes::{down, node, restart, supervise, up};
use crate::{DownArgs, Home, LeaveArgs, MemberArgs, NodeArgs, RecoverArgs, RotateArgs, TokenArgs, image, upgrade};
use std::path::PathBuf;

pub use crate::backup::offsite::{ClaimRestore, restore_claim};
pub use crate::config::clusters::{SYSTEM_HOME, default_home, home_of as named_home, home_of_context};
pub use crate::config::kubeconfig::ApiAddresses;
pub use crate::processes::hub::enable as enable_hub;
pub use crate::upgrade::release::{FLAG as RELEASE_FLAG, Release};
pub use crate::volume_move::{MoveOptions, run as move_volumes};

// Not a doc comment, which clap would print as the CLI's summary. These commands work on a home directory.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum HostCommand {
    /// Create, verify, upload and restore backups
    #[command(subcommand)]
    Backup(BackupSubcommand),
    /// List the clusters on this machine
    #[command(subcommand)]
    Cluster(clusters::ClusterCommand),
    /// Run the preflight checks on this host and suggest fixes; changes nothing
    Doctor,
    Down(DownArgs),
    /// Put images on the cluster's nodes
    #[command(subcommand)]
    Image(image::ImageCommand),
    Join(JoinOptions),
    Leave(LeaveArgs),
    Member(MemberArgs),
    Node(NodeArgs),
    Recover(RecoverArgs),
    /// Restart this host's components one at a time, using the currently installed binaries
    Restart,
    Rotate(RotateArgs),
    /// Show processes, Raft members, store size, last backup and certificate expiry; exits with 1 if anything is
    /// unhealthy
    Status,
    /// Restart crashed processes, renew credentials and rotate logs; `kubus up` runs this in the background
    Supervise,
    Token(TokenArgs),
    Up(UpOptions),
    Upgrade(upgrade::UpgradeArgs),
}

impl HostCommand {
    /// Runs it with a binary of this `version`. `kubus doctor` passes its lines to `print`.
    pub async fn run(self, root: PathBuf, version: &str, print: impl Fn(&str)) -> anyhow::Result<()> {
        let home = Home::at(root.clone());
        match self {
            Self::Backup(command) => backup::run(command, &home).await?,
            Self::Cluster(command) => clusters::run(command),
            Self::Doctor => preflight::doctor(&home, print)?,
            Self::Down(args) => down::run(args, home).await?,
            Self::Image(command) => image::run(command, &home).await?,
            Self::Join(options) => hosts::join(options, &home).await?,
            Self::Leave(args) => hosts::leave(&args, &home).await?,
            Self::Member(args) => members::run(&args, &home).await?,
            Self::Node(args) => node::run(args, home).await?,
            Self::Recover(args) => args.run(root).await?,
            Self::Restart => restart::run(&home).await?,
            Self::Rotate(args) => args.run(root).await?,
            Self::Status => status::run(&home, version).await?,
            Self::Supervise => supervise::run_background(&home).await,
            Self::Token(args) => tokens::run(&args, &home).await?,
            Self::Up(options) => up::run(options, home).await?,
            Self::Upgrade(args) => upgrade::run(args, &home).await?,
        }
        Ok(())
    }
}
