//! `kubus-controllers`: one replica of the controller manager.

use crate::address_pool::Pool;
use crate::certificates::signer::Signer;
use crate::node_ipam::PodCidrs;
use crate::replica::{LEASE, Replica};
use crate::settings::Settings;
use crate::{acme, load_balancer, problems, table};
use anyhow::Context;
use clap::Parser;
use kubus_client::election::{ElectionConfig, LEASE_MS, RENEW_MS, Role};
use kubus_client::{Bus, Credentials};
use kubus_proto::address_range::AddressRange;
use kubus_proto::time_span::Unit;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const EXAMPLES: &str = "Examples:
  # Run with the defaults
  kubus-controllers --credentials controllers-1.json

  # Allocate a /24 pod CIDR to each node
  kubus-controllers --credentials controllers-1.json --allocate-node-cidrs \\
    --cluster-cidr 10.244.0.0/16

  # Sign approved CertificateSigningRequests with the cluster's CA
  kubus-controllers --credentials controllers-1.json --cluster-signing-cert-file ca.crt \\
    --cluster-signing-key-file ca.key";

/// Runs the built-in controllers. Several replicas may run; only the elected leader acts.
#[derive(Debug, Parser)]
#[command(name = "kubus-controllers", version, after_help = EXAMPLES)]
struct Arguments {
    /// Credentials file for connecting to NATS
    #[arg(long)]
    credentials: PathBuf,
    /// Time without a heartbeat before a node is marked NotReady, in milliseconds
    #[arg(long, default_value_t = 10_000, value_parser = Unit::MILLISECONDS.parser())]
    node_grace_ms: u64,
    /// Detect failed nodes only by missed heartbeats, not by NATS disconnects; for many simulated nodes in one process
    #[arg(long)]
    node_silence_only: bool,
    /// Time that a node must be unhealthy before its pods may be evicted, in milliseconds
    #[arg(long, default_value_t = 1_000, value_parser = Unit::MILLISECONDS.parser())]
    node_settle_ms: u64,
    /// Unhealthy nodes per second and zone whose pods are evicted
    #[arg(long, default_value_t = 0.1)]
    node_eviction_rate: f64,
    /// Eviction rate in a large zone where most nodes are unhealthy
    #[arg(long, default_value_t = 0.01)]
    secondary_node_eviction_rate: f64,
    /// Time after a node's deletion before its pods are garbage collected, in milliseconds
    #[arg(long, default_value_t = 5_000, value_parser = Unit::MILLISECONDS.parser())]
    pod_gc_quarantine_ms: u64,
    /// Number of terminated pods to keep before deleting the oldest
    #[arg(long, default_value_t = 12_500)]
    terminated_pod_gc_threshold: usize,
    /// CA certificate for signing CertificateSigningRequests, in PEM format
    #[arg(long, value_name = "FILE", requires = "cluster_signing_key_file")]
    cluster_signing_cert_file: Option<PathBuf>,
    /// Private key of that CA, in PEM format
    #[arg(long, value_name = "FILE", requires = "cluster_signing_cert_file")]
    cluster_signing_key_file: Option<PathBuf>,
    /// Allocate a pod CIDR to each node
    #[arg(long)]
    allocate_node_cidrs: bool,
    /// IPv4 CIDR from which pod CIDRs are allocated
    #[arg(long, value_name = "CIDR", default_value_t = kubus_proto::network::DEFAULT_POD_CIDR)]
    cluster_cidr: ipnet::Ipv4Net,
    /// Prefix length of each node's IPv4 pod CIDR
    #[arg(long, value_name = "BITS", default_value_t = 24, value_parser = clap::value_parser!(u8).range(8..=29))]
    node_cidr_mask_size: u8,
    /// IPv6 CIDR from which pod CIDRs are allocated in a dual-stack cluster
    #[arg(long, value_name = "CIDR", default_value = "fd00:10:244::/56")]
    cluster_cidr_ipv6: ipnet::Ipv6Net,
    /// Prefix length of each node's IPv6 pod CIDR
    #[arg(long, value_name = "BITS", default_value_t = 64, value_parser = clap::value_parser!(u8).range(8..=124))]
    node_cidr_mask_size_ipv6: u8,
    /// IPv4 and IPv6 addresses for LoadBalancer Services, each range a CIDR or FIRST-LAST; without a pool, the nodes'
    /// addresses are used
    #[arg(long, env = "KUBUS_LOAD_BALANCER_POOL", value_name = "RANGE,…", value_delimiter = ',')]
    load_balancer_pool: Vec<AddressRange>,
    /// Addresses of the pool that no Service gets, besides those of nodes and control planes
    #[arg(long, value_name = "IP,…", value_delimiter = ',')]
    reserved_addresses: Vec<IpAddr>,
    /// Assign no addresses to LoadBalancer Services, and remove those that were assigned
    #[arg(long)]
    disable_load_balancer: bool,
    /// Gateway port on the control plane hosts, published as the endpoints of the `kubernetes` Service; without it,
    /// each node routes that Service itself
    #[arg(long, value_name = "PORT")]
    gateway_port: Option<u16>,
    /// Ports of the built-in Ingress controllers on the control plane hosts; without them, Ingress status is left to
    /// other controllers
    #[arg(long, value_name = "PORT,…", value_delimiter = ',')]
    ingress_ports: Vec<u16>,
    /// Address to publish in the status of Ingresses, instead of the addresses of the control planes
    #[arg(long, value_name = "IP")]
    ingress_address: Option<IpAddr>,
    #[command(flatten)]
    acme: kubus_api::acme::Settings,
    /// CA certificates that verify the ACME server, in PEM format; the default is the system's
    #[arg(long, value_name = "FILE", requires = "email")]
    acme_ca_file: Option<PathBuf>,
    /// Tells this cluster from its restored copies, which send no notifications to its receivers
    #[arg(long, value_name = "ID", default_value = "kubus")]
    cluster_id: String,
    /// Duration of the leader election Lease, in milliseconds
    #[arg(long, default_value_t = LEASE_MS, value_parser = Unit::MILLISECONDS.parser())]
    lease_ms: u64,
    /// Renewal interval of the leader election Lease, in milliseconds
    #[arg(long, default_value_t = RENEW_MS, value_parser = Unit::MILLISECONDS.parser())]
    renew_ms: u64,
    /// Renew the Lease less often and take it back at once after a restart, in a cluster without other replicas
    #[arg(long, conflicts_with_all = ["lease_ms", "renew_ms"])]
    sole_replica: bool,
}

impl Arguments {
    fn acme(&self) -> anyhow::Result<Option<acme::Config>> {
        self.acme.check()?;
        let is_on = self.acme.email.is_some();
        let has_only_owners = self.acme.arguments().len() == self.acme.domain_owners.len();
        anyhow::ensure!(is_on || has_only_owners, "the --acme-* flags need --acme-email");
        Ok(is_on.then(|| acme::Config { settings: self.acme.clone(), ca_file: self.acme_ca_file.clone() }))
    }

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
            load_balancer_pool: Pool {
                ranges: self.load_balancer_pool.clone(),
                reserved: self.reserved_addresses.clone(),
            },
            domain_owners: self.acme.domain_owners.clone(),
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
    kubus_os::process::run("info", Box::pin(run()))
}

async fn run() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let acme = arguments.acme()?;
    let credentials = Credentials::load(&arguments.credentials)?;
    let bus = Bus::connect_renewing(&credentials, &arguments.credentials).await;
    let mut registry = kubus_client::metrics::registry();
    let metrics = problems::Metrics::register(&mut registry);
    tokio::spawn(problems::serve_progress(bus.clone(), metrics.clone()));
    let problems = Some(problems::Config { cluster_id: arguments.cluster_id.clone(), metrics });
    tokio::spawn(kubus_client::metrics::serve(bus.clone(), Arc::new(registry)));
    let config = ElectionConfig {
        lease_ms: arguments.lease_ms,
        renew_ms: arguments.renew_ms,
        ..ElectionConfig::new(LEASE, bus.identity())
    };
    let settings = arguments.settings(&credentials)?;
    let mut controllers = table::CONTROLLERS.to_vec();
    if arguments.disable_load_balancer {
        controllers.retain(|controller| controller.name != load_balancer::CONTROLLER.name);
        controllers.push(&load_balancer::DISABLED);
    }
    let role = if arguments.sole_replica { Role::Sole } else { Role::OneOfSeveral };
    let uses_disconnects = !arguments.node_silence_only;
    Ok(Replica { controllers: &controllers, role, bus: &bus, settings, uses_disconnects, acme, problems }
        .run(config, stopped())
        .await?)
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
