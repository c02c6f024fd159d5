//! `kubus-controllers`: deployments, replica sets, nodes, namespaces and what is left over, over the bus.

use crate::certificates::signer::Signer;
use crate::node_ipam::PodCidrs;
use crate::replica::{self, LEASE};
use crate::settings::Settings;
use anyhow::Context;
use clap::Parser;
use kubus_client::election::{ElectionConfig, LEASE_MS, RENEW_MS};
use kubus_client::{Bus, Credentials};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Kubus' controllers. Several replicas may run; one is active.
#[derive(Debug, Parser)]
#[command(name = "kubus-controllers", version)]
struct Arguments {
    /// Credentials file of this replica's identity
    #[arg(long)]
    credentials: PathBuf,
    /// How long a node may be silent before it is called NotReady, in milliseconds
    #[arg(long, default_value_t = 10_000)]
    node_grace_ms: u64,
    /// Judge nodes by their silence alone, not by connections that end: where one process stands for hundreds of them
    #[arg(long)]
    node_silence_only: bool,
    /// How long a bad node is left alone before its pods may be evicted, in milliseconds
    #[arg(long, default_value_t = 1_000)]
    node_settle_ms: u64,
    /// Nodes of a zone whose pods are evicted, per second
    #[arg(long, default_value_t = 0.1)]
    node_eviction_rate: f64,
    /// The same while most nodes of a large zone are bad
    #[arg(long, default_value_t = 0.01)]
    secondary_node_eviction_rate: f64,
    /// How long a node must be gone before its pods are removed, in milliseconds
    #[arg(long, default_value_t = 5_000)]
    pod_gc_quarantine_ms: u64,
    /// Finished pods that are kept
    #[arg(long, default_value_t = 12_500)]
    terminated_pod_gc_threshold: usize,
    /// Certificate of the authority that signs certificate requests, in PEM
    #[arg(long, value_name = "FILE", requires = "cluster_signing_key_file")]
    cluster_signing_cert_file: Option<PathBuf>,
    /// Its key, in PEM
    #[arg(long, value_name = "FILE", requires = "cluster_signing_cert_file")]
    cluster_signing_key_file: Option<PathBuf>,
    /// Give each node a range of addresses for its pods
    #[arg(long)]
    allocate_node_cidrs: bool,
    /// Range that these come from
    #[arg(long, value_name = "CIDR", default_value_t = kubus_proto::network::DEFAULT_POD_CIDR)]
    cluster_cidr: ipnet::Ipv4Net,
    /// Length of the prefix of a node's range, in bits
    #[arg(long, value_name = "BITS", default_value_t = 24, value_parser = clap::value_parser!(u8).range(8..=29))]
    node_cidr_mask_size: u8,
    /// The same for IPv6, in a dual-stack cluster
    #[arg(long, value_name = "CIDR", default_value = "fd00:10:244::/56")]
    cluster_cidr_ipv6: ipnet::Ipv6Net,
    /// Length of the prefix of a node's range of IPv6, in bits
    #[arg(long, value_name = "BITS", default_value_t = 64, value_parser = clap::value_parser!(u8).range(8..=124))]
    node_cidr_mask_size_ipv6: u8,
    /// Addresses for services of type LoadBalancer, which the surrounding network leads to the nodes; without any they have
    /// those of the nodes
    #[arg(long, env = "KUBUS_LOAD_BALANCER_POOL", value_name = "CIDR,…", value_delimiter = ',')]
    load_balancer_pool: Vec<ipnet::Ipv4Net>,
    /// Port of the control planes' gateways, which come behind the Service `kubernetes`; without it that is left to the nodes
    #[arg(long, value_name = "PORT")]
    gateway_port: Option<u16>,
    /// Ports where the control planes' own Ingress controllers take clients; without any, Ingresses are left to others
    #[arg(long, value_name = "PORT,…", value_delimiter = ',')]
    ingress_ports: Vec<u16>,
    /// Address to publish in the status of Ingresses, instead of the addresses of the control planes
    #[arg(long, value_name = "IP")]
    ingress_address: Option<std::net::Ipv4Addr>,
    /// How long leadership lasts unrenewed, in milliseconds
    #[arg(long, default_value_t = LEASE_MS)]
    lease_ms: u64,
    /// How often leadership is renewed, in milliseconds
    #[arg(long, default_value_t = RENEW_MS)]
    renew_ms: u64,
}

impl Arguments {
    fn settings(&self, credentials: &Credentials) -> anyhow::Result<Settings> {
        let signer = match (&self.cluster_signing_cert_file, &self.cluster_signing_key_file) {
            (Some(certificate), Some(key)) => {
                let read = |path: &PathBuf| {
                    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
                };
                let signer = Signer::new(&read(certificate)?, &read(key)?);
                Some(Arc::new(signer.with_context(|| format!("cannot use {}", key.display()))?))
            }
            _ => None,
        };
        let ranges = PodCidrs {
            cluster: self.cluster_cidr.trunc(),
            node_length: self.node_cidr_mask_size,
            cluster_ipv6: self.cluster_cidr_ipv6.trunc(),
            node_ipv6_length: self.node_cidr_mask_size_ipv6,
        };
        Ok(Settings {
            signer,
            pod_ranges: self.allocate_node_cidrs.then_some(ranges),
            load_balancer_pool: self.load_balancer_pool.clone(),
            gateway_port: self.gateway_port,
            ingress_ports: self.ingress_ports.clone(),
            ingress_address: self.ingress_address,
            node_grace: Duration::from_millis(self.node_grace_ms),
            node_settle: Duration::from_millis(self.node_settle_ms),
            eviction_rate: self.node_eviction_rate,
            secondary_eviction_rate: self.secondary_node_eviction_rate,
            pod_gc_quarantine: Duration::from_millis(self.pod_gc_quarantine_ms),
            terminated_pod_threshold: self.terminated_pod_gc_threshold,
            authority: credentials.certificate_authority.clone(),
            ..Settings::default()
        })
    }
}

/// Runs `kubus-controllers` with the arguments of this process.
pub fn main() -> anyhow::Result<()> {
    kubus_client::process::run("info", Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let credentials = Credentials::load(&arguments.credentials)?;
    let bus = Bus::connect_renewing(&credentials, &arguments.credentials).await;
    kubus_client::metrics::spawn_server(&bus);
    let config = ElectionConfig {
        lease_ms: arguments.lease_ms,
        renew_ms: arguments.renew_ms,
        ..ElectionConfig::new(LEASE, bus.identity())
    };
    let settings = arguments.settings(&credentials)?;
    Ok(replica::run(&bus, config, settings, !arguments.node_silence_only, stopped()).await?)
}

/// Resolves on SIGINT or SIGTERM.
async fn stopped() {
    let terminated = async {
        match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
            Ok(mut signal) => {
                signal.recv().await;
            }
            Err(_) => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        () = terminated => {}
    }
}
