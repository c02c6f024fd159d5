//! The node's part of the cluster's network: what its pods reach under the addresses and names of services, and what reaches
//! them from outside. Each agent has a table of its own in the kernel, for its own pods, so that agents and clusters that
//! share a host do not meet.
//! <https://kubernetes.io/docs/reference/networking/virtual-ips/>

mod affinity;
mod cache;
mod conntrack;
pub mod content;
mod controller;
pub mod dns;
mod draining;
mod firewall;
pub mod frontend;
pub mod health;
mod host;
pub mod ipv6;
mod kernel;
pub mod links;
mod load_balancing;
mod options;
mod own_address;
pub mod policy;
pub mod protocol;
pub mod resolver;
pub mod routes;
pub mod rules;
mod service_sync;
mod services;
mod slices;
pub mod sources;
mod status;
pub mod subnet;
mod table;
mod topology;
mod tunnel;
mod udp;
mod unenforced;

use crate::api::NodeApi;
use crate::runtime::{Runtime, SandboxSpec};
use cache::Joined;
use dns::DnsState;
use draining::Drain;
use firewall::Openings;
use ipv6::Ipv6;
use k8s_openapi::api::core::v1::{Pod, Service};
use kubus_proto::network_policy::Member;
use services::Services;
use status::{Fault, Status};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;
use subnet::Layout;
use tokio::sync::{mpsc, oneshot, watch};
use unenforced::Unenforced;

pub use host::remove;
pub(crate) use options::Options;

/// What names of the cluster end in.
pub const CLUSTER_DOMAIN: &str = "cluster.local";
/// Pods that are waiting to be let in at the same time.
const QUEUE_LIMIT: usize = 256;
/// How long a sandbox waits for the node's range of addresses before its pod hears of it.
const POD_CIDR_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a pod that services led to goes on after this node's rules have changed: other nodes change theirs at the same time,
/// and what has begun is to be finished.
const DRAIN_DELAY: Duration = Duration::from_millis(500);

/// What the network is told about its node.
#[derive(Clone, Debug, Default)]
pub struct NetworkConfig {
    /// Cluster, for the name of the table.
    pub cluster: String,
    /// Node's name.
    pub node: String,
    /// Node's address.
    pub node_ip: String,
    /// Where gateways listen: what the Service `kubernetes` leads to.
    pub gateways: Vec<SocketAddrV4>,
    /// The node's pods have a range of addresses of their own, its podCIDR.
    pub has_own_range: bool,
}

/// What every task of the node's network starts with.
#[derive(Clone)]
struct Shared {
    config: NetworkConfig,
    options: Options,
    api: Arc<dyn NodeApi>,
    status: Status,
}

/// Pods cannot be started yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("network is not ready: the node has no podCIDR yet")]
pub struct NotReady;

/// What a pod's start or end means to the network.
#[derive(Debug)]
enum Notice {
    /// A pod has an address; answered once its packets are led where they should be.
    Joined(Ipv4Addr, Joined, oneshot::Sender<()>),
    /// Pods that an agent before this one began.
    Found(Vec<(Ipv4Addr, Joined)>),
    /// A pod has no address any more.
    Left(String),
    /// A pod is about to end.
    Terminating(Drain),
}

/// The network of a node. Clones share it; one that was never started does nothing.
#[derive(Clone, Debug, Default)]
pub struct Network {
    notices: Option<mpsc::Sender<Notice>>,
    layout: Option<watch::Receiver<Option<Layout>>>,
    ipv6: Ipv6,
    services: Services,
    options: Options,
    status: Option<Status>,
    unenforced: Option<Unenforced>,
}

impl Network {
    /// Starts Services, DNS and NetworkPolicy. What fails is retried and shown on the Node. An agent without privileges leaves
    /// its pods on Docker's default network.
    pub async fn start(config: NetworkConfig, runtime: Arc<dyn Runtime>, api: Arc<dyn NodeApi>) -> Self {
        Self::start_with(config, Options::default(), runtime, api).await
    }

    pub(crate) async fn start_with(
        config: NetworkConfig,
        options: Options,
        runtime: Arc<dyn Runtime>,
        api: Arc<dyn NodeApi>,
    ) -> Self {
        let status = Status::start(&api, &config.node);
        if !kubus_client::host::can_manage_network() {
            status.set(Fault::NotPrivileged, "the node agent needs root (CAP_NET_ADMIN); see kubus doctor");
            let unenforced = Some(Unenforced::start(api, status.recorder.clone()));
            return Self { status: Some(status), unenforced, ..Self::default() };
        }
        status.report(Fault::HostSetupFailed, &host::prepare().await);
        let names = Arc::new(DnsState::default());
        let (known, asks) = (names.clone(), api.clone());
        tokio::spawn(async move { known.forwarder.follow(&*asks).await });
        let (notices, received) = mpsc::channel(QUEUE_LIMIT);
        let (known, layout) = watch::channel((!config.has_own_range).then(Layout::default));
        let (openings, wanted) = watch::channel(None::<Openings>);
        tokio::spawn(host::maintain(host::table(&config.cluster, &config.node), wanted, status.clone()));
        let shared = Shared { config, options, api, status: status.clone() };
        tokio::spawn(subnet::run(shared.clone(), runtime, known, openings));
        let ipv6 = Ipv6::start(shared.clone(), layout.clone());
        let services = Services::default();
        tokio::spawn(controller::run(shared, services.clone(), received, layout.clone(), names));
        Self {
            notices: Some(notices),
            layout: Some(layout),
            ipv6,
            services,
            options,
            status: Some(status),
            unenforced: None,
        }
    }

    /// Refuses a pod whose networking or NetworkPolicies would not work.
    pub(crate) async fn admit(&self, pod: &Pod) -> Result<(), String> {
        if let Some(cause) = self.status.as_ref().and_then(Status::unavailable) {
            return Err(format!("network is not ready: {cause}"));
        }
        match &self.unenforced {
            Some(unenforced) => unenforced.admit(pod).await,
            None => Ok(()),
        }
    }

    /// Puts a pod on the node's network and lets its containers ask for names of the cluster, where somebody answers.
    pub async fn configure_sandbox(&self, pod: &Pod, sandbox: &mut SandboxSpec) -> Result<(), NotReady> {
        self.name_servers(pod, sandbox);
        let Some(mut layout) = self.layout.clone().filter(|_| !sandbox.host_network) else { return Ok(()) };
        let known = tokio::time::timeout(POD_CIDR_TIMEOUT, layout.wait_for(Option::is_some)).await;
        let Ok(Ok(layout)) = known else { return Err(NotReady) };
        sandbox.network = layout.iter().flat_map(|layout| &layout.network).map(|own| own.name.clone()).collect();
        Ok(())
    }

    fn name_servers(&self, pod: &Pod, sandbox: &mut SandboxSpec) {
        if self.notices.is_some() {
            let host = std::fs::read_to_string(dns::RESOLV_CONF).unwrap_or_default();
            resolver::use_cluster_dns(self.options.cluster_dns, pod, &resolver::host_domains(&host), sandbox);
        }
    }

    /// The services of a namespace; none where they are not known here.
    pub fn services(&self, namespace: &str) -> Option<Vec<Service>> {
        self.services.of(namespace)
    }

    /// The same network for addresses of IPv6.
    pub fn ipv6(&self) -> &Ipv6 {
        &self.ipv6
    }

    /// Lets a pod that begins use services, and guards it as policies say. Returns when that is so.
    pub async fn join(&self, pod: &Pod, address: &str) {
        let (Some(notices), Ok(address)) = (&self.notices, address.parse()) else { return };
        let member = Member { address: Some(address), ..Member::of(pod) };
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let (done, joined) = oneshot::channel();
        if notices.send(Notice::Joined(address, Joined { uid, pod: Some(member) }, done)).await.is_ok() {
            // The keeper answers, or the agent is ending.
            let _ = joined.await;
        }
    }

    /// The uids and addresses of all pods that an agent before this one began. Their rules stay as they are until this is told.
    pub async fn rejoin(&self, pods: Vec<(String, String)>) {
        let known = |(uid, address): (String, String)| Some((address.parse().ok()?, Joined { uid, pod: None }));
        self.notify(Notice::Found(pods.into_iter().filter_map(known).collect())).await;
    }

    /// Forgets the addresses of a pod, of either family.
    pub async fn leave(&self, uid: &str) {
        self.notify(Notice::Left(uid.to_owned())).await;
        self.ipv6.leave(uid).await;
    }

    /// Returns when services do not lead to a pod any more that is about to end, or after `limit`.
    pub async fn drain(&self, pod: &Pod, limit: Duration) {
        let Some(address) = pod.status.as_ref().and_then(|status| status.pod_ip.clone()) else { return };
        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        let (done, drained) = oneshot::channel();
        let drain = async {
            self.notify(Notice::Terminating(Drain { namespace, address, done })).await;
            if drained.await == Ok(true) {
                tokio::time::sleep(DRAIN_DELAY).await;
            }
        };
        if tokio::time::timeout(limit, drain).await.is_err() {
            tracing::debug!(pod = pod.metadata.name, "a pod ends before services are known to lead elsewhere");
        }
    }

    async fn notify(&self, notice: Notice) {
        if let Some(notices) = &self.notices {
            // Without a keeper the agent is ending.
            let _ = notices.send(notice).await;
        }
    }
}
