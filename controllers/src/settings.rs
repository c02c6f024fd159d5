//! The controllers' settings. Flags set most of them.

use crate::address_pool::Pool;
use crate::certificates::signer::Signer;
use crate::node_ipam::PodCidrs;
use std::sync::Arc;
use std::time::Duration;

/// Settings of all controllers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The time without a heartbeat before a node's conditions become Unknown.
    pub node_grace: Duration,
    /// How long a node must be unhealthy before eviction, so that a wave of failures is recognized as one.
    pub node_settle: Duration,
    /// Nodes tainted NoExecute in a zone, per second.
    pub eviction_rate: f64,
    /// The rate in a large zone where most nodes are unhealthy.
    pub secondary_eviction_rate: f64,
    /// The fraction of unhealthy nodes at which a zone uses the secondary rate.
    pub unhealthy_zone_threshold: f64,
    /// In zones with at most this many nodes, eviction stops while most nodes are unhealthy.
    pub large_zone_threshold: usize,
    /// How long a node must be gone before its pods are removed.
    pub pod_gc_quarantine: Duration,
    /// The interval of pod garbage collection.
    pub pod_gc_period: Duration,
    /// Finished pods that are kept.
    pub terminated_pod_threshold: usize,
    /// The CA certificate that verifies the API server, as PEM; empty to publish none.
    pub authority: String,
    /// Signs certificates; `None` if this replica has no CA key.
    pub signer: Option<Arc<Signer>>,
    /// The source of nodes' pod CIDRs; `None` if pods use Docker's network.
    pub pod_ranges: Option<PodCidrs>,
    /// The address pool for LoadBalancer Services; empty to use the nodes' addresses.
    pub load_balancer_pool: Pool,
    /// The gateway port on the control plane hosts; `None` if each node routes the `kubernetes` Service itself.
    pub gateway_port: Option<u16>,
    /// The ports of the built-in Ingress controllers on the control plane hosts; empty if there are none.
    pub ingress_ports: Vec<u16>,
    /// The one address that the Ingress controller listens on; `None` for all.
    pub ingress_address: Option<std::net::IpAddr>,
    /// The entries of `acme-domain-owners`.
    pub domain_owners: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            node_grace: Duration::from_secs(10),
            node_settle: Duration::from_secs(1),
            eviction_rate: 0.1,
            secondary_eviction_rate: 0.01,
            unhealthy_zone_threshold: 0.55,
            large_zone_threshold: 50,
            pod_gc_quarantine: Duration::from_secs(5),
            pod_gc_period: Duration::from_secs(5),
            terminated_pod_threshold: 12_500,
            authority: String::new(),
            signer: None,
            pod_ranges: None,
            load_balancer_pool: Pool::default(),
            gateway_port: None,
            ingress_ports: Vec::new(),
            ingress_address: None,
            domain_owners: Vec::new(),
        }
    }
}
