//! Network settings of a cluster: their flags, their validation, and the arguments that they become.

use anyhow::{bail, ensure};
use clap::builder::{EnumValueParser, TypedValueParser};
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use ipnet::Ipv4Net;
use kubus_proto::network::{DEFAULT_POD_CIDR, DEFAULT_SERVICE_CIDR, api_address, dns_address};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::ops::RangeInclusive;

/// Prefix length of one node's pod CIDR.
const NODE_PREFIX: u8 = 24;
/// Prefix lengths of a Service CIDR. The smallest one must hold the DNS address.
const SERVICE_PREFIXES: RangeInclusive<u8> = 12..=28;
const DNS_NAME_LIMIT: usize = 253;
const DNS_LABEL_LIMIT: usize = 63;

/// How pod traffic crosses between hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Backend {
    /// Encapsulate in UDP port 4790; works on any network, including EC2 and Azure
    Vxlan,
    /// Route within a subnet, which must carry pod addresses; encapsulate between subnets
    HostGw,
}

/// The backends with the one that the released [`Backend`] cannot have. A release without it cannot read such a join
/// token, and so does not send pod traffic unencrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PodBackend {
    /// Encapsulate in UDP port 4790; works on any network, including EC2 and Azure
    Vxlan,
    /// Route within a subnet, which must carry pod addresses; encapsulate between subnets
    HostGw,
    /// Encrypt, in UDP port 51875
    Wireguard,
}

/// For [`NetworkArgs`], WireGuard is a tunnel like VXLAN. [`WireguardFlag`] has the difference.
fn backend_parser() -> impl TypedValueParser<Value = Backend> {
    EnumValueParser::<PodBackend>::new()
        .map(|own| if own == PodBackend::HostGw { Backend::HostGw } else { Backend::Vxlan })
}

/// Whether `--network-backend` is `wireguard`.
#[derive(Clone, Copy, Debug, Default)]
pub struct WireguardFlag(pub bool);

impl FromArgMatches for WireguardFlag {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = matches.try_get_raw("network_backend").ok().flatten();
        Ok(Self(given.is_some_and(|mut given| given.next_back().is_some_and(|last| last == "wireguard"))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|own| self.0 |= own.0)
    }
}

impl Args for WireguardFlag {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// The network flags of `kubus up`.
#[derive(Args, Clone, Debug, Default)]
pub struct NetworkArgs {
    /// Add a DNS name or IP address to the API's serving certificate; may be repeated
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = subject_name)]
    pub tls_san: Vec<String>,
    /// Pod CIDR of a new cluster, a /24 per node [default: 10.244.0.0/16 with --address, else a Docker network]
    #[arg(long, value_name = "CIDR", value_parser = |text: &str| cidr(text, 8..=NODE_PREFIX))]
    pub pod_cidr: Option<Ipv4Net>,
    /// Service CIDR of a new cluster [default: 10.96.0.0/12]
    #[arg(long, value_name = "CIDR", value_parser = |text: &str| cidr(text, SERVICE_PREFIXES))]
    pub service_cidr: Option<Ipv4Net>,
    /// How pod traffic crosses between hosts; must be the same on every host [default: vxlan]
    #[arg(long, value_parser = backend_parser())]
    pub network_backend: Option<Backend>,
    /// Address that the Ingress controller listens on; 0.0.0.0 or :: for all of both families [default: all with --address, else 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub ingress_address: Option<IpAddr>,
}

fn cidr(text: &str, prefixes: RangeInclusive<u8>) -> anyhow::Result<Ipv4Net> {
    let Ok(cidr) = text.parse::<Ipv4Net>() else { bail!("expected an IPv4 CIDR, such as 10.42.0.0/16") };
    ensure!(prefixes.contains(&cidr.prefix_len()), "the prefix must be /{} to /{}", prefixes.start(), prefixes.end());
    ensure!(cidr == cidr.trunc(), "host bits are set; did you mean {}?", cidr.trunc());
    let is_reserved = matches!(cidr.addr().octets(), [0 | 127 | 224..=239, ..] | [169, 254, ..]);
    ensure!(!is_reserved, "these addresses cannot be routed; choose a private range");
    Ok(cidr)
}

fn subject_name(text: &str) -> anyhow::Result<String> {
    let is_label = |label: &str| {
        (1..=DNS_LABEL_LIMIT).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_name = text.len() <= DNS_NAME_LIMIT && text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label);
    ensure!(is_name || text.parse::<IpAddr>().is_ok(), "expected a DNS name or an IP address, without scheme or port");
    Ok(text.to_ascii_lowercase())
}

/// The settings saved in `cluster.json` and join tokens. The defaults describe a cluster of an earlier release, which
/// stored none of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    pub tls_sans: BTreeSet<String>,
    pub pod_cidr: Option<Ipv4Net>,
    pub service_cidr: Option<Ipv4Net>,
    pub backend: Option<PodBackend>,
    /// Pods without a CIDR are on a Docker network of the cluster's own, not on the default bridge.
    pub cluster_network: bool,
    /// `None` for all addresses.
    pub ingress_address: Option<IpAddr>,
    /// The API's virtual IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_address: Option<Ipv4Addr>,
}

impl NetworkSpec {
    /// Applies `args` to a cluster that `exists` already or is new, and whose host has `address`.
    pub fn change(&mut self, args: &NetworkArgs, exists: bool, address: IpAddr) -> anyhow::Result<()> {
        if !exists {
            (self.pod_cidr, self.service_cidr) = (args.pod_cidr, args.service_cidr);
            self.backend = Some(PodBackend::Vxlan);
            self.cluster_network = self.pods(address).is_none();
            self.ingress_address = address.is_loopback().then_some(Ipv4Addr::LOCALHOST.into());
        }
        let (pods, services) = (self.pods(address), self.services());
        for (flag, asked, current) in
            [("--pod-cidr", args.pod_cidr, pods), ("--service-cidr", args.service_cidr, Some(services))]
        {
            let shown = current.map_or("Docker's bridge".to_owned(), |cidr| cidr.to_string());
            ensure!(asked.is_none() || asked == current, "{flag}: this cluster uses {shown}, which cannot be changed");
            let has_host = matches!((asked, address), (Some(cidr), IpAddr::V4(host)) if cidr.contains(&host));
            ensure!(!has_host, "{flag}: {shown} contains this host's address {address}; choose another range");
        }
        if let Some(pods) = pods.filter(|pods| overlap(*pods, services)) {
            bail!("the pod CIDR {pods} overlaps the Service CIDR {services}; change --pod-cidr or --service-cidr");
        }
        ensure!(
            args.network_backend.is_none() || !address.is_loopback(),
            "--network-backend: a cluster without --address has only one host"
        );
        let asked =
            args.network_backend.map(|own| if own == Backend::HostGw { PodBackend::HostGw } else { PodBackend::Vxlan });
        self.backend = asked.or(self.backend);
        self.tls_sans.extend(args.tls_san.iter().cloned());
        self.ingress_address =
            args.ingress_address.or(self.ingress_address).filter(|address| !address.is_unspecified());
        Ok(())
    }

    /// Fails if the pod CIDR or the backend does not allow this many nodes on a host.
    pub fn check_capacity(&self, nodes: usize) -> anyhow::Result<()> {
        ensure!(
            nodes < 2 || self.backend != Some(PodBackend::Wireguard),
            "with WireGuard, a host can have only one node"
        );
        let Some(cidr) = self.pod_cidr else { return Ok(()) };
        let capacity = 1_usize << NODE_PREFIX.saturating_sub(cidr.prefix_len());
        ensure!(
            nodes <= capacity,
            "the pod CIDR {cidr} has room for {capacity} node(s), since each takes a /{NODE_PREFIX}"
        );
        Ok(())
    }

    /// The pod CIDR of a cluster whose host has `address`; `None` if Docker chooses their subnet.
    pub fn pods(&self, address: IpAddr) -> Option<Ipv4Net> {
        self.pod_cidr.or((!address.is_loopback()).then_some(DEFAULT_POD_CIDR))
    }

    pub fn services(&self) -> Ipv4Net {
        self.service_cidr.unwrap_or(DEFAULT_SERVICE_CIDR)
    }

    pub fn gateway_arguments(&self) -> Vec<String> {
        let service = self.service_cidr.map(|cidr| api_address(cidr).to_string());
        self.tls_sans.iter().chain(&service).map(|name| format!("--name={name}")).collect()
    }

    pub fn controller_arguments(&self, address: IpAddr) -> Vec<String> {
        let pods =
            self.pods(address).map(|cidr| ["--allocate-node-cidrs".to_owned(), format!("--cluster-cidr={cidr}")]);
        pods.into_iter()
            .flatten()
            .chain(self.ingress_address.map(|address| format!("--ingress-address={address}")))
            .collect()
    }

    pub fn node_arguments(&self, address: IpAddr) -> Vec<String> {
        let arguments = [
            self.pods(address).map(|_| "--pod-cidr-network".to_owned()),
            (self.cluster_network && self.pods(address).is_none()).then(|| "--cluster-network".to_owned()),
            self.service_cidr.map(|cidr| format!("--cluster-dns={}", dns_address(cidr))),
            (self.backend == Some(PodBackend::Vxlan)).then(|| "--network-backend=vxlan".to_owned()),
            (self.backend == Some(PodBackend::Wireguard)).then(|| "--network-backend=wireguard".to_owned()),
        ];
        arguments.into_iter().flatten().collect()
    }
}

pub fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(flags: &str, exists: bool, address: [u8; 4]) -> anyhow::Result<NetworkSpec> {
        let command = NetworkArgs::augment_args(clap::Command::new("up")).no_binary_name(true);
        let args = NetworkArgs::from_arg_matches(&command.try_get_matches_from(flags.split_whitespace())?)?;
        let mut spec = NetworkSpec::default();
        spec.change(&args, exists, address.into()).map(|()| spec)
    }

    #[test]
    fn only_new_clusters_get_the_new_defaults() {
        assert_eq!(changed("", true, [127, 0, 0, 1]).expect("valid"), NetworkSpec::default());
        assert_eq!(
            changed("", false, [127, 0, 0, 1]).expect("valid").ingress_address,
            Some(Ipv4Addr::LOCALHOST.into())
        );
        for (flags, expected) in [("", true), ("--pod-cidr 10.42.0.0/16", false)] {
            let arguments = changed(flags, false, [127, 0, 0, 1]).expect("valid").node_arguments([127, 0, 0, 1].into());
            assert_eq!(arguments.contains(&"--cluster-network".to_owned()), expected, "{flags}");
        }
        let spec = changed("", false, [10, 0, 0, 1]).expect("valid");
        assert_eq!((spec.backend, spec.ingress_address), (Some(PodBackend::Vxlan), None));
    }

    #[test]
    fn bad_settings_are_refused_with_their_cause() {
        for (flags, exists, cause) in [
            ("--pod-cidr 10.96.0.0/16", false, "overlaps"),
            ("--service-cidr 10.244.8.0/24", false, "overlaps"),
            ("--pod-cidr 10.0.0.0/16", false, "this host's address"),
            ("--pod-cidr 10.1.0.1/16", false, "10.1.0.0/16"),
            ("--pod-cidr fd00::/56", false, "IPv4"),
            ("--pod-cidr 127.1.0.0/16", false, "cannot be routed"),
            ("--service-cidr 10.1.0.0/29", false, "/12 to /28"),
            ("--service-cidr 10.1.0.0/16", true, "cannot be changed"),
            ("--tls-san https://api.example:6443", false, "without scheme"),
        ] {
            let error = changed(flags, exists, [10, 0, 0, 1]).expect_err(flags).to_string();
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }
}
