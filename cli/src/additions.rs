//! The commands and flags that the released [`Cli`] cannot have.

use crate::connection::ConnectionFlags;
use crate::grammar::{Cli, Command, GlobalArgs};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, FromArgMatches, Subcommand};
use kubus_lifecycle::internal::{HostCommand, JoinFlags, OffsiteCommand, home_of_context, named_home};
use std::path::PathBuf;

/// The ID of `--name`, which differs from that of any command's own argument.
const CLUSTER_NAME: &str = "cluster_name";
/// The commands that take `--name`.
const LIFECYCLE: [&str; 17] = [
    "backup",
    "doctor",
    "down",
    "federation",
    "image",
    "join",
    "leave",
    "member",
    "node",
    "recover",
    "restart",
    "rotate",
    "status",
    "supervise",
    "token",
    "up",
    "upgrade",
];
const ALL_CLUSTERS: &str = "all-clusters";

/// The commands that [`Command`] lacks.
#[derive(Subcommand, Debug)]
pub(crate) enum AddedCommand {
    #[command(flatten)]
    Host(HostCommand),
    /// Place this cluster's workloads in other clusters
    #[command(subcommand)]
    Federation(kubus_federation::internal::Command),
    /// List and purge deleted local volumes, or start a lost one empty
    #[command(subcommand)]
    Volume(crate::commands::volume::Command),
}

/// A parsed command line.
pub(crate) struct Invocation {
    /// With an added command, it has one that selects the home or the cluster in the same way.
    pub cli: Cli,
    pub added: Option<AddedCommand>,
    pub flags: ConnectionFlags,
    pub join: JoinFlags,
    pub is_for_all_clusters: bool,
}

pub(crate) fn add_to(grammar: clap::Command) -> clap::Command {
    let about = grammar.get_about().cloned().unwrap_or_default();
    AddedCommand::augment_subcommands(grammar).about(about).mut_subcommands(|own| {
        let own = match own.get_name() {
            "join" => JoinFlags::add_to(own),
            "backup" => {
                let about = own.get_about().cloned().unwrap_or_default();
                OffsiteCommand::augment_subcommands(own).about(about)
            }
            "get" | "why" => own.arg(Arg::new(ALL_CLUSTERS).long(ALL_CLUSTERS).action(ArgAction::SetTrue).help(
                "Also run it in each member of this hub's federation, with your own kubeconfig's context for that member",
            )),
            _ => own,
        };
        if !LIFECYCLE.contains(&own.get_name()) {
            return own;
        }
        let name = Arg::new(CLUSTER_NAME).long("name").value_name("NAME").global(true);
        let name = name.value_parser(|name: &str| named_home(name).map_err(|error| error.to_string()));
        own.arg(name.help("Name of one of several clusters on this machine, instead of --home"))
    })
}

impl Invocation {
    pub(crate) fn of(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let added = match matches.subcommand() {
            Some(("backup", own)) if own.subcommand_name().is_some_and(OffsiteCommand::has_subcommand) => {
                Some(AddedCommand::Host(HostCommand::Backup(OffsiteCommand::from_arg_matches(own)?)))
            }
            Some((name, _)) if !Command::has_subcommand(name) => Some(AddedCommand::from_arg_matches(matches)?),
            _ => None,
        };
        let mut cli = match added {
            Some(AddedCommand::Volume(_)) => {
                Cli { global: GlobalArgs::from_arg_matches(matches)?, command: Command::ApiVersions }
            }
            Some(_) => Cli { global: GlobalArgs::from_arg_matches(matches)?, command: Command::Status },
            None => Cli::from_arg_matches(matches)?,
        };
        let (flags, own) = (ConnectionFlags::of(matches)?, matches.subcommand().map_or(matches, |(_, own)| own));
        if let Ok(Some(home)) = own.try_get_one::<PathBuf>(CLUSTER_NAME) {
            if flags.has_home_flag {
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, "--name and --home both select a cluster\n"));
            }
            cli.global.home = Some(home.clone());
        } else if !flags.has_home_flag && !flags.names_kubeconfig() && !matches!(cli.command, Command::Config(_)) {
            cli.global.home = cli.global.context.as_deref().and_then(home_of_context).or(cli.global.home);
        }
        let join = matches.subcommand_matches("join").map(JoinFlags::of).transpose()?.unwrap_or_default();
        let is_for_all_clusters = matches!(own.try_get_one(ALL_CLUSTERS), Ok(Some(true)));
        Ok(Self { cli, added, flags, join, is_for_all_clusters })
    }
}
