//! Network settings of a cluster: their validation, and the arguments that they become.

use super::HostConfig;
use super::value::Clearable;
use anyhow::{bail, ensure};
use clap::ValueEnum;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kubus_proto::address_range::AddressRange;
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

/// How pod traffic crosses between hosts. A release without WireGuard cannot read a join token with it, and so does not
/// send pod traffic unencrypted.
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

pub fn check_pod_cidr(cidr: &Ipv4Net) -> anyhow::Result<()> {
    check_cidr(*cidr, 8..=NODE_PREFIX)
}

pub fn check_service_cidr(cidr: &Ipv4Net) -> anyhow::Result<()> {
    check_cidr(*cidr, SERVICE_PREFIXES)
}

fn check_cidr(cidr: Ipv4Net, prefixes: RangeInclusive<u8>) -> anyhow::Result<()> {
    ensure!(prefixes.contains(&cidr.prefix_len()), "the prefix must be /{} to /{}", prefixes.start(), prefixes.end());
    ensure!(cidr == cidr.trunc(), "host bits are set; did you mean {}?", cidr.trunc());
    ensure!(is_routable(cidr.addr().into()), "these addresses cannot be routed; choose a private range");
    Ok(())
}

pub fn check_pool(ranges: &[AddressRange]) -> anyhow::Result<()> {
    for range in ranges {
        ensure!(is_routable(range.first()) && is_routable(range.last()), "the addresses {range} cannot be routed");
    }
    Ok(())
}

pub fn check_public_address(Clearable(address): &Clearable<Ipv4Addr>) -> anyhow::Result<()> {
    ensure!(address.is_none_or(|address| is_routable(address.into())), "other hosts cannot reach this address");
    Ok(())
}

pub fn check_api_name(Clearable(name): &Clearable<String>) -> anyhow::Result<()> {
    let is_name = |name: &String| !name.contains(['*', ':']) && check_subject_names(std::slice::from_ref(name)).is_ok();
    ensure!(name.as_ref().is_none_or(is_name), "expected a DNS name, without scheme, port or wildcard");
    Ok(())
}

fn is_routable(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !matches!(address.octets(), [0 | 127 | 224..=239, ..] | [169, 254, ..]),
        IpAddr::V6(address) => {
            !(address.is_unspecified()
                || address.is_loopback()
                || address.is_multicast()
                || address.is_unicast_link_local())
        }
    }
}

pub fn check_subject_names(names: &[String]) -> anyhow::Result<()> {
    let is_label = |label: &str| {
        (1..=DNS_LABEL_LIMIT).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    for text in names {
        let is_name = text.len() <= DNS_NAME_LIMIT && text.strip_prefix("*.").unwrap_or(text).split('.').all(is_label);
        ensure!(
            is_name || text.parse::<IpAddr>().is_ok(),
            "expected a DNS name or an IP address, without scheme or port"
        );
    }
    Ok(())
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
    /// Whether the owner has named a backend without encryption, which public addresses then use too.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_plain_traffic: bool,
    /// Pods without a CIDR are on a Docker network of the cluster's own, not on the default bridge.
    pub cluster_network: bool,
    /// `None` for all addresses.
    pub ingress_address: Option<IpAddr>,
    /// The API's virtual IP.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_address: Option<Ipv4Addr>,
    /// The API's name in kubeconfigs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub api_name: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub proxy_protocol_from: Vec<IpNet>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<IpNet>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub https_redirect: bool,
    /// The clients outside the cluster that may connect to pods; `None` for all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod_access_from: Option<Vec<IpNet>>,
    /// Published ports are only for this machine.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_private: bool,
}

impl NetworkSpec {
    /// Applies `config` to a cluster that `exists` already or is new, and whose host has `address`.
    pub fn change(&mut self, config: &HostConfig, exists: bool, address: IpAddr) -> anyhow::Result<()> {
        if !exists {
            (self.pod_cidr, self.service_cidr) = (config.pod_cidr, config.service_cidr);
            self.cluster_network = self.pods(address).is_none();
            self.ingress_address = address.is_loopback().then_some(Ipv4Addr::LOCALHOST.into());
            self.pod_access_from = Some(Vec::new());
            self.is_private = address.is_loopback();
        }
        self.change_access(config, address)?;
        let (pods, services) = (self.pods(address), self.services());
        for (flag, asked, current) in
            [("--pod-cidr", config.pod_cidr, pods), ("--service-cidr", config.service_cidr, Some(services))]
        {
            let shown = current.map_or("Docker's bridge".to_owned(), |cidr| cidr.to_string());
            ensure!(asked.is_none() || asked == current, "{flag}: this cluster uses {shown}, which cannot be changed");
            let has_host = matches!((asked, address), (Some(cidr), IpAddr::V4(host)) if cidr.contains(&host));
            ensure!(!has_host, "{flag}: {shown} contains this host's address {address}; choose another range");
        }
        if let Some(pods) = pods.filter(|pods| overlap(*pods, services)) {
            bail!("the pod CIDR {pods} overlaps the Service CIDR {services}; change --pod-cidr or --service-cidr");
        }
        for range in config.load_balancer_pool.iter().flatten() {
            for (name, cidr) in [("pod", pods), ("Service", Some(services))] {
                if let Some(cidr) = cidr.filter(|cidr| range.overlaps(&IpNet::V4(*cidr).into())) {
                    bail!("--load-balancer-pool: {range} overlaps the {name} CIDR {cidr}; choose another range");
                }
            }
        }
        ensure!(
            config.network_backend.is_none() || !address.is_loopback(),
            "--network-backend: a cluster without --address has only one host"
        );
        self.tls_sans.extend(config.tls_san.iter().flatten().map(|name| name.to_ascii_lowercase()));
        Clearable::apply(&config.api_name, &mut self.api_name);
        self.api_name.iter_mut().for_each(|name| name.make_ascii_lowercase());
        // Kubeconfigs with an earlier name keep working.
        self.tls_sans.extend(self.api_name.clone());
        if let Some(cidrs) = &config.ingress_trusted_proxies {
            self.trusted_proxies.clone_from(cidrs);
        }
        self.https_redirect = config.ingress_https_redirect.unwrap_or(self.https_redirect);
        if let Some(cidrs) = &config.ingress_proxy_protocol_from {
            self.proxy_protocol_from.clone_from(cidrs);
        }
        self.ingress_address =
            config.ingress_address.or(self.ingress_address).filter(|address| !address.is_unspecified());
        Ok(())
    }

    fn change_access(&mut self, config: &HostConfig, address: IpAddr) -> anyhow::Result<()> {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        match config.publish {
            Some(false) if !self.is_private => {
                ensure!(address.is_loopback(), "--publish=false: a cluster with --address always publishes its ports");
                self.is_private = true;
                self.pod_access_from.get_or_insert_default();
                self.ingress_address = Some(loopback);
            }
            Some(true) if self.is_private => {
                self.is_private = false;
                self.ingress_address.take_if(|address| *address == loopback);
            }
            _ => {}
        }
        if let Some(cidrs) = &config.pod_access_from {
            let is_open = IpNet::aggregate(cidrs) == all_addresses();
            ensure!(
                is_open || cidrs.is_empty() || self.pods(address).is_some(),
                "--pod-access-from: Docker isolates this cluster's pods; create it with --address or --pod-cidr"
            );
            self.pod_access_from = (!is_open).then(|| cidrs.clone());
        }
        Ok(())
    }

    /// Fails if the pod CIDR or the backend does not allow this many nodes on a host.
    pub fn check_capacity(&self, nodes: usize) -> anyhow::Result<()> {
        ensure!(
            nodes < 2 || self.backend != Some(PodBackend::Wireguard),
            "with WireGuard, the default on a public address, a host can have only one node; see --network-backend"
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
            self.is_private.then(|| "--private".to_owned()),
            self.pod_access_from.is_some().then(|| "--close-pods".to_owned()),
            self.service_cidr.map(|cidr| format!("--cluster-dns={}", dns_address(cidr))),
            (self.backend == Some(PodBackend::Vxlan)).then(|| "--network-backend=vxlan".to_owned()),
            (self.backend == Some(PodBackend::Wireguard)).then(|| "--network-backend=wireguard".to_owned()),
        ];
        let clients = self.pod_access_from.iter().flatten().map(|cidr| format!("--pod-access-from={cidr}"));
        arguments.into_iter().flatten().chain(clients).collect()
    }
}

/// 0.0.0.0/0 and ::/0.
pub fn all_addresses() -> Vec<IpNet> {
    vec![Ipv4Net::default().into(), Ipv6Net::default().into()]
}

pub fn overlap(a: Ipv4Net, b: Ipv4Net) -> bool {
    a.contains(&b) || b.contains(&a)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(flags: &str, exists: bool, address: [u8; 4]) -> anyhow::Result<NetworkSpec> {
        let config = crate::config::tests::from_flags(flags)?;
        let mut spec = NetworkSpec::default();
        spec.change(&config, exists, address.into()).map(|()| spec)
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
        assert_eq!(spec.ingress_address, None);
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
            ("--load-balancer-pool 10.95.255.0-10.96.0.9", true, "overlaps the Service CIDR"),
            ("--publish=false", true, "always publishes"),
            ("--tls-san https://api.example:6443", false, "without scheme"),
        ] {
            let error = changed(flags, exists, [10, 0, 0, 1]).expect_err(flags).to_string();
            assert!(error.contains(cause), "{flags}: {error}");
        }
    }
}
