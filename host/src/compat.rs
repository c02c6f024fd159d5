//! Released names that were changed, and released types that have a successor. No other module uses them.

use crate::backup::local;
use crate::commands::{join, up};
use crate::config::HostConfig;
use crate::config::field::Field;
use crate::config::flags::{Flags, Selection};
use crate::config::network::{PodBackend, check_pod_cidr, check_service_cidr, check_subject_names};
use crate::config::options::{JoinOptions, UpOptions};
use crate::config::value::{Milliseconds, Scalar};
use crate::progress::print_line;
use crate::{Home, Runtime};
use clap::{ArgMatches, Args, Command, FromArgMatches, Subcommand, ValueEnum};
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::path::PathBuf;

impl Home {
    #[doc(hidden)]
    pub fn credentials_folder(&self) -> PathBuf {
        self.credentials_directory()
    }

    #[doc(hidden)]
    pub fn run_folder(&self) -> PathBuf {
        self.run_directory()
    }
}

/// The arguments of `kubus up`. `docs/reference/configuration-reference.md` describes the settings.
#[derive(Clone, Debug, Default)]
pub struct UpArgs {
    /// Number of API servers.
    pub control_planes: Option<u8>,
    /// Number of nodes.
    pub nodes: Option<u16>,
    /// Container runtime of a new cluster.
    pub runtime: Option<Runtime>,
    /// Number of separate processes that serve the HTTPS API.
    pub gateways: Option<u8>,
    /// Port of the first gateway.
    pub gateway_port: Option<u16>,
    /// HTTP port of the Ingress controller.
    pub ingress_http_port: Option<u16>,
    /// HTTPS port of the Ingress controller.
    pub ingress_https_port: Option<u16>,
    /// Time without a heartbeat after which a node is unreachable.
    pub node_grace_ms: Option<u64>,
    /// IP address at which other hosts reach this one.
    pub address: Option<IpAddr>,
    /// Whether a new cluster has both IPv4 and IPv6.
    pub dual_stack: bool,
    /// Name of the first node of a new cluster.
    pub node_name: Option<String>,
    /// The backup to start from.
    pub restore: Option<PathBuf>,
    /// Whether to run in the foreground.
    pub supervise: bool,
    /// Whether to re-encrypt Secrets with a new key.
    pub rotate_encryption_key: bool,
    /// The other flags.
    pub settings: SettingsArgs,
    /// Network settings.
    pub network: NetworkArgs,
}

/// The flags of `kubus up` that [`UpArgs`] has no field for.
#[derive(Clone, Debug, Default)]
pub struct SettingsArgs(Box<UpOptions>);

/// The network flags of `kubus up`.
#[derive(Args, Clone, Debug, Default)]
pub struct NetworkArgs {
    /// Add a DNS name or IP address to the API's serving certificate; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = subject_name)]
    pub tls_san: Vec<String>,
    /// Pod CIDR of a new cluster
    #[arg(long, value_name = "CIDR", value_parser = |text: &str| cidr(text, check_pod_cidr))]
    pub pod_cidr: Option<Ipv4Net>,
    /// Service CIDR of a new cluster
    #[arg(long, value_name = "CIDR", value_parser = |text: &str| cidr(text, check_service_cidr))]
    pub service_cidr: Option<Ipv4Net>,
    /// How pod traffic crosses between hosts
    #[arg(long, value_enum)]
    pub network_backend: Option<Backend>,
    /// Address that the Ingress controller listens on
    #[arg(long, value_name = "IP")]
    pub ingress_address: Option<IpAddr>,
}

fn subject_name(text: &str) -> anyhow::Result<String> {
    check_subject_names(&[text.to_owned()]).map(|()| text.to_ascii_lowercase())
}

fn cidr(text: &str, check: fn(&Ipv4Net) -> anyhow::Result<()>) -> anyhow::Result<Ipv4Net> {
    Ipv4Net::parse(text).and_then(|cidr| check(&cidr).map(|()| cidr))
}

/// How pod traffic crosses between hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Backend {
    /// Encapsulate in UDP port 4790; works on any network, including EC2 and Azure
    Vxlan,
    /// Route within a subnet, which must carry pod addresses; encapsulate between subnets
    HostGw,
}

impl From<UpOptions> for UpArgs {
    fn from(mut options: UpOptions) -> Self {
        let config = &mut options.flags.config;
        // The two values that the released fields cannot have stay in `settings`.
        let backend = config.network_backend.take_if(|backend| *backend != PodBackend::Wireguard);
        let dual_stack = config.dual_stack.take_if(|is_on| *is_on).is_some();
        Self {
            control_planes: config.control_planes.take(),
            nodes: config.nodes.take(),
            runtime: config.runtime.take(),
            gateways: config.gateways.take(),
            gateway_port: config.gateway_port.take(),
            ingress_http_port: config.ingress_http_port.take(),
            ingress_https_port: config.ingress_https_port.take(),
            node_grace_ms: config.node_grace_ms.take().map(|grace| grace.0),
            address: config.address.take(),
            dual_stack,
            node_name: config.node_name.take(),
            network: NetworkArgs {
                tls_san: config.tls_san.take().iter().flatten().map(|name| name.to_ascii_lowercase()).collect(),
                pod_cidr: config.pod_cidr.take(),
                service_cidr: config.service_cidr.take(),
                network_backend: backend
                    .map(|backend| if backend == PodBackend::HostGw { Backend::HostGw } else { Backend::Vxlan }),
                ingress_address: config.ingress_address.take(),
            },
            restore: options.restore.take(),
            supervise: options.supervise,
            rotate_encryption_key: options.rotate_encryption_key,
            settings: SettingsArgs(Box::new(options)),
        }
    }
}

impl From<UpArgs> for UpOptions {
    fn from(args: UpArgs) -> Self {
        let rest = *args.settings.0;
        let network = args.network;
        let backend = network.network_backend.map(|backend| match backend {
            Backend::Vxlan => PodBackend::Vxlan,
            Backend::HostGw => PodBackend::HostGw,
        });
        let config = HostConfig {
            control_planes: args.control_planes,
            nodes: args.nodes,
            runtime: args.runtime,
            gateways: args.gateways,
            gateway_port: args.gateway_port,
            ingress_http_port: args.ingress_http_port,
            ingress_https_port: args.ingress_https_port,
            node_grace_ms: args.node_grace_ms.map(Milliseconds),
            address: args.address,
            dual_stack: args.dual_stack.then_some(true),
            node_name: args.node_name,
            tls_san: Some(network.tls_san).filter(|names| !names.is_empty()),
            pod_cidr: network.pod_cidr,
            service_cidr: network.service_cidr,
            // A default that a program fills in must not turn encryption off.
            network_backend: rest.flags.config.network_backend.or(backend),
            ingress_address: network.ingress_address,
            ..HostConfig::default()
        };
        Self {
            restore: args.restore,
            supervise: args.supervise,
            rotate_encryption_key: args.rotate_encryption_key,
            flags: config.or(&rest.flags.config).into(),
            ..rest
        }
    }
}

impl Args for UpArgs {
    fn augment_args(command: Command) -> Command {
        UpOptions::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        UpOptions::augment_args_for_update(command)
    }

    fn group_id() -> Option<clap::Id> {
        UpOptions::group_id()
    }
}

impl FromArgMatches for UpArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        UpOptions::from_arg_matches(matches).map(Self::from)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let mut options = UpOptions::from(self.clone());
        options.update_from_arg_matches(matches).map(|()| *self = options.into())
    }
}

/// The fields that neither [`UpArgs`] nor [`NetworkArgs`] has.
struct OfSettings;

impl Selection for OfSettings {
    fn includes(field: &Field) -> bool {
        let is_public = ["address", "gateways", "gateway_port", "node_name", "tls_san"].contains(&field.id);
        !is_public && !field.id.starts_with("ingress_") && !field.definition.is_of_first_host
    }
}

/// [`SettingsArgs`] for a program that parses it alone.
#[derive(Args)]
struct SettingsFlags {
    /// Print this host's settings as a file for --config, with the other flags applied, and change nothing
    #[arg(long)]
    print_config: bool,
    #[command(flatten)]
    flags: Flags<OfSettings>,
}

impl Args for SettingsArgs {
    fn augment_args(command: Command) -> Command {
        SettingsFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        SettingsFlags::augment_args_for_update(command)
    }

    fn group_id() -> Option<clap::Id> {
        SettingsFlags::group_id()
    }
}

impl FromArgMatches for SettingsArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut settings = Self::default();
        settings.update_from_arg_matches(matches).map(|()| settings)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let given = SettingsFlags::from_arg_matches(matches)?;
        self.0.print_config = given.print_config;
        self.0.flags = given.flags.config.or(&self.0.flags.config).into();
        Ok(())
    }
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

impl From<JoinArgs> for JoinOptions {
    fn from(JoinArgs { join_token, address, node_name, no_node, supervise }: JoinArgs) -> Self {
        Self { join_token: Some(join_token), address, node_name, no_node, supervise, ..Self::default() }
    }
}

/// Create and verify backups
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

/// Runs `kubus up`.
pub async fn run_up(args: UpArgs, home: PathBuf) -> anyhow::Result<()> {
    up::run(args.into(), Home::at(home), None).await
}

/// Runs `kubus join`.
pub async fn run_join(args: JoinArgs, home: PathBuf) -> anyhow::Result<()> {
    join::join(args.into(), &Home::at(home), None).await
}

/// Runs `kubus backup …`.
pub async fn run_backup(args: &BackupArgs, home: PathBuf) -> anyhow::Result<()> {
    let home = Home::at(home);
    match &args.command {
        BackupCommand::Create { file } => local::create(&home, file).await,
        BackupCommand::Verify { file } => {
            local::verify(&home, file).map(|summary| print_line!("{}: {summary}", file.display()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T: Args>(line: &str) -> T {
        let command = T::augment_args(Command::new("up").no_binary_name(true));
        T::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).expect(line)).expect(line)
    }

    #[test]
    fn released_arguments_keep_every_flag() {
        let common = "--control-planes 3 --nodes 2 --runtime sim --gateways 1 --gateway-port 1 --ingress-http-port 2 \
            --ingress-https-port 3 --node-grace-ms 4 --address 10.0.0.1 --node-name n --restore b --supervise --tls-san a \
            --pod-cidr 10.1.0.0/16 --service-cidr 10.2.0.0/16 --ingress-address :: --max-pods 9 --print-config";
        for more in ["--network-backend wireguard --dual-stack", "--network-backend host-gw --dual-stack=false"] {
            let line = format!("{common} {more}");
            let released: UpArgs = parse(&line);
            assert_eq!((released.nodes, released.network.tls_san.len(), released.supervise), (Some(2), 1, true));
            assert_eq!(format!("{:?}", UpOptions::from(released)), format!("{:?}", parse::<UpOptions>(&line)));
        }
    }

    #[test]
    fn released_parts_are_parsed_side_by_side() {
        #[derive(Args)]
        struct Parts {
            #[command(flatten)]
            network: NetworkArgs,
            #[command(flatten)]
            settings: SettingsArgs,
        }
        let Parts { network, settings } = parse("--network-backend vxlan --backup-retention 3");
        let config = UpOptions::from(UpArgs { network, settings, ..UpArgs::default() }).flags.config;
        assert_eq!(
            (config.network_backend, config.backup_retention.map(u16::from)),
            (Some(PodBackend::Vxlan), Some(3))
        );
    }
}
