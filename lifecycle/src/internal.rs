//! For the CLI; not part of the API.

use crate::backup::offsite;
use crate::config::clusters;
use crate::health::{preflight, status};
use crate::membership::hosts;
use crate::processes::supervise;
use crate::{Home, JoinArgs, RecoverArgs, RotateArgs, image, upgrade};
use std::path::PathBuf;

pub use crate::backup::offsite::OffsiteCommand;
pub use crate::config::clusters::{home_of as named_home, home_of_context};
pub use crate::config::config_file::{arguments as config_arguments, flag as config_flag};
pub use crate::config::join_flags::JoinFlags;
pub use crate::config::kubeconfig::ApiAddresses;
pub use crate::processes::hub::enable as enable_hub;
pub use crate::upgrade::release::{FLAG as RELEASE_FLAG, Release};

/// Runs `kubus doctor`, which passes each check's lines to `print`.
pub fn run_doctor(home: PathBuf, print: impl Fn(&str)) -> anyhow::Result<()> {
    preflight::doctor(&Home::at(home), print)
}

/// Runs `kubus join`.
pub async fn run_join(args: JoinArgs, flags: JoinFlags, home: PathBuf) -> anyhow::Result<()> {
    hosts::join(args, flags, &Home::at(home)).await
}

/// Runs `kubus recover`.
pub async fn run_recover(args: RecoverArgs, home: PathBuf) -> anyhow::Result<()> {
    args.run(home).await
}

/// Runs `kubus rotate …`.
pub async fn run_rotate(args: RotateArgs, home: PathBuf) -> anyhow::Result<()> {
    args.run(home).await
}

/// Runs `kubus status` for a binary of this `version`.
pub async fn run_status(home: PathBuf, version: &str) -> anyhow::Result<()> {
    status::run(&Home::at(home), version).await
}

/// Runs the background supervisor.
pub async fn run_supervise(home: PathBuf) -> anyhow::Result<()> {
    supervise::run_background(&Home::at(home)).await;
    Ok(())
}

/// The lifecycle commands that the CLI's released enum cannot have.
#[derive(clap::Subcommand, Clone, Debug)]
pub enum HostCommand {
    /// List the clusters on this machine
    #[command(subcommand)]
    Cluster(clusters::ClusterCommand),
    /// Put images on the cluster's nodes
    #[command(subcommand)]
    Image(image::ImageCommand),
    Upgrade(upgrade::UpgradeArgs),
    #[command(skip)]
    Backup(OffsiteCommand),
}

impl HostCommand {
    /// Runs it.
    pub async fn run(self, home: PathBuf) -> anyhow::Result<()> {
        let home = Home::at(home);
        match self {
            Self::Cluster(command) => clusters::run(command),
            Self::Image(command) => image::run(command, &home).await?,
            Self::Upgrade(args) => upgrade::run(args, &home).await?,
            Self::Backup(command) => offsite::run(command, &home).await?,
        }
        Ok(())
    }
}
