//! The flags of `kubus join` that the released [`crate::JoinArgs`] cannot have: those of `kubus up` for one host.

use crate::UpArgs;
use crate::config::config_file;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use std::ffi::OsString;

/// The flags of `kubus up` that describe the whole cluster.
pub const OF_FIRST_HOST: [&str; 8] = [
    "control-planes",
    "nodes",
    "runtime",
    "node-grace-ms",
    "dual-stack",
    "pod-cidr",
    "service-cidr",
    "network-backend",
];
/// Those that `kubus join` has itself, or that need a running host.
const OTHERS: [&str; 7] =
    ["address", "node-name", "supervise", "restore", "rotate-encryption-key", "print-config", "joined"];

/// The settings of a joining host. Those that are omitted are the same as on the host that created the token.
#[derive(Clone, Debug, Default)]
pub struct JoinFlags(pub(crate) Box<UpArgs>);

fn up() -> Command {
    UpArgs::augment_args(Command::new("up").no_binary_name(true))
}

fn host_flags() -> Vec<Arg> {
    let is_own = |name: &str| !OF_FIRST_HOST.contains(&name) && !OTHERS.contains(&name);
    up().get_arguments().filter(|flag| flag.get_long().is_some_and(is_own)).cloned().collect()
}

impl JoinFlags {
    /// Adds them and `--config` to the command.
    pub fn add_to(join: Command) -> Command {
        let flags = host_flags().into_iter().map(|flag| flag.help_heading("Host settings"));
        let token = |token: Arg| token.required(false).required_unless_present("config");
        join.arg(config_file::flag()).args(flags).mut_arg("join_token", token)
    }

    /// Reads them from the matches of `kubus join`.
    pub fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let words = host_flags().into_iter().flat_map(|flag| {
            let prefix = OsString::from(format!("--{}=", flag.get_long().unwrap_or_default()));
            let values = matches.get_raw(flag.get_id().as_str()).into_iter().flatten();
            values.map(move |value| [prefix.as_os_str(), value].into_iter().collect::<OsString>())
        });
        UpArgs::from_arg_matches(&up().try_get_matches_from(words)?).map(|args| Self(Box::new(args)))
    }
}
