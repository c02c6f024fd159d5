//! For the CLI; not part of the API.

use crate::{Home, JoinArgs, RecoverArgs, RotateArgs, hosts, preflight, status, supervise};
use std::path::PathBuf;

pub use crate::config_file::{arguments as config_arguments, flag as config_flag};
pub use crate::join_flags::JoinFlags;
pub use crate::kubeconfig::ApiAddresses;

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
