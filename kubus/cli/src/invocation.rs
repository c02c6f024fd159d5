//! A parsed command line, and the home directory that it selects.

use crate::connection::ConnectionFlags;
use crate::grammar::{ALL_CLUSTERS, CLUSTER_NAME, Grammar, Operation};
use clap::error::ErrorKind;
use clap::{ArgMatches, FromArgMatches};
use kubus_host::home_of_context;
use std::path::PathBuf;

pub(crate) struct Invocation {
    pub cli: Grammar,
    pub flags: ConnectionFlags,
    pub is_for_all_clusters: bool,
}

impl Invocation {
    pub(crate) fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut cli = Grammar::from_arg_matches(matches)?;
        let flags = ConnectionFlags::of(matches)?;
        let of_command = matches.subcommand().map_or(matches, |(_, inner)| inner);
        if let Ok(Some(home)) = of_command.try_get_one::<PathBuf>(CLUSTER_NAME) {
            if flags.has_home_flag {
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, "--name and --home both select a cluster\n"));
            }
            cli.global.home = Some(home.clone());
        } else if !flags.has_home_flag && !flags.names_kubeconfig() && !matches!(cli.command, Operation::Config(_)) {
            cli.global.home = cli.global.context.as_deref().and_then(home_of_context).or(cli.global.home);
        }
        let is_for_all_clusters = matches!(of_command.try_get_one(ALL_CLUSTERS), Ok(Some(true)));
        Ok(Self { cli, flags, is_for_all_clusters })
    }
}
