//! For the CLI; not part of the API.

use crate::{Home, JoinArgs, RecoverArgs, RotateArgs, hosts, preflight, status, supervise};
use std::path::PathBuf;

pub use crate::kubeconfig::ApiAddresses;

/// Runs `kubus doctor`, which passes each check's lines to `print`.
pub fn run_doctor(home: PathBuf, print: impl Fn(&str)) -> anyhow::Result<()> {
    preflight::doctor(&Home::at(home), print)
}

/// The flags of `kubus join` that the released [`JoinArgs`] cannot have.
#[derive(Clone, Debug, Default)]
pub struct JoinFlags {
    pub(crate) provider_id: Option<String>,
    pub(crate) seccomp_default: Option<bool>,
}

impl JoinFlags {
    const PROVIDER_ID: &str = "provider-id";
    const SECCOMP_DEFAULT: &str = "seccomp-default";

    /// Their definitions.
    pub fn definitions() -> [clap::Arg; 2] {
        [
            clap::Arg::new(Self::PROVIDER_ID)
                .long(Self::PROVIDER_ID)
                .value_name("ID")
                .value_parser(clap::builder::NonEmptyStringValueParser::new())
                .help("This machine's ID at its cloud provider, such as aws:///us-east-1a/i-0abc"),
            clap::Arg::new(Self::SECCOMP_DEFAULT)
                .long(Self::SECCOMP_DEFAULT)
                .value_name("BOOL")
                .value_parser(clap::value_parser!(bool))
                .help("Whether containers without a seccomp profile get Docker's [default: as on the token's host]"),
        ]
    }

    /// Reads them from the matches of `kubus join`.
    pub fn of(matches: &clap::ArgMatches) -> Self {
        Self {
            provider_id: matches.get_one(Self::PROVIDER_ID).cloned(),
            seccomp_default: matches.get_one(Self::SECCOMP_DEFAULT).copied(),
        }
    }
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
