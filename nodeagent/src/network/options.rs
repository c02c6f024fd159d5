//! The node agent's flags for cluster-wide network settings.

use kubus_proto::network::DNS_ADDRESS;
use std::net::Ipv4Addr;

/// How pod traffic crosses between hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Backend {
    /// Always encapsulate
    Vxlan,
    /// Route within a subnet, encapsulate between subnets
    HostGw,
    /// Encrypt with WireGuard
    Wireguard,
}

// Settings that must be the same on every node. Not a doc comment, which clap would print as the command's summary.
#[derive(Clone, Copy, Debug, clap::Args)]
pub(crate) struct Options {
    /// How pod traffic crosses between hosts
    #[arg(long, value_enum, default_value_t = Options::default().network_backend, overrides_with = "network_backend")]
    pub network_backend: Backend,
    /// Service address of the cluster's DNS
    #[arg(long, value_name = "IP", default_value_t = Options::default().cluster_dns, overrides_with = "cluster_dns")]
    pub cluster_dns: Ipv4Addr,
    /// Put pods on a Docker network that the cluster's nodes on this machine share, instead of Docker's default bridge
    #[arg(long, conflicts_with = "pod_cidr_network")]
    pub cluster_network: bool,
    /// The address of a node that has a network namespace of its own.
    #[arg(skip)]
    pub own_address: Option<Ipv4Addr>,
}

impl Default for Options {
    fn default() -> Self {
        Self { network_backend: Backend::HostGw, cluster_dns: DNS_ADDRESS, cluster_network: false, own_address: None }
    }
}
