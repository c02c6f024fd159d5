//! The cluster's configuration, saved in `cluster.json`. `up` and `node` change it, and all lifecycle commands read it.

use crate::config::network::{NetworkSpec, PodBackend};
use crate::config::settings::Settings;
use crate::processes::ingress::IngressPorts;
use crate::{Home, Runtime, UpArgs};
use anyhow::{Context, bail};
use kubus_host::internal::docker::{ContextError, context_socket};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The format of the home directory. Format 2 added watermarks, epochs and saved settings.
pub const FORMAT: u32 = 2;
/// NATS client port; on a single machine, that of the first server.
const NATS_PORT: u16 = 4222;
/// NATS route port, likewise.
const ROUTE_PORT: u16 = 6222;
/// Port for direct connections between the API servers of different hosts.
const PEER_PORT: u16 = 7222;
/// Supported numbers of API servers. An even number tolerates no more failures than the odd number below it.
const CONTROL_PLANES: [u8; 3] = [1, 3, 5];
/// Default time without a heartbeat after which a node is unreachable, in milliseconds.
const NODE_GRACE_MS: u64 = 10_000;
/// With more nodes than this, a cluster gets slower heartbeats and the longer grace period that they need.
const LARGE_NODE_COUNT: usize = 1_000;
const LARGE_NODE_GRACE_MS: u64 = 50_000;
/// Its store quota. 150,000 pods with token volumes and their Events count as 1.7 GiB.
const LARGE_QUOTA_BYTES: u64 = 3 << 30;
/// Default port of the first gateway, as in Kubernetes.
pub const GATEWAY_PORT: u16 = 6443;
/// Maximum number of gateways on one machine.
const GATEWAY_LIMIT: u8 = 9;
/// Maximum number of nodes on one machine.
const NODE_LIMIT: u16 = 1_000;
/// The same for simulated nodes: the largest cluster that Kubernetes supports.
const SIM_NODE_LIMIT: u16 = 5_000;

/// One node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// Name of the Node object.
    pub name: String,
    /// Powered off by `node stop`: `up` leaves it off.
    #[serde(default)]
    pub stopped: bool,
    /// Whether it has its own address and host network namespace instead of the machine's.
    #[serde(default)]
    pub own_address: bool,
    /// The machine's ID at its cloud provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider_id: Option<String>,
}

impl NodeSpec {
    /// A running node with the machine's address.
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), stopped: false, own_address: false, provider_id: None }
    }
}

/// One API server and its NATS server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlPlane {
    /// Raft ID of the API server.
    pub id: u64,
    /// Address of their host.
    pub address: IpAddr,
    /// NATS client port.
    pub client: u16,
    /// NATS route port.
    pub route: u16,
}

impl ControlPlane {
    /// A control plane with its own host and the default ports.
    pub fn on_host(id: u64, address: IpAddr) -> Self {
        Self { id, address, client: NATS_PORT, route: ROUTE_PORT }
    }
}

/// The configuration of a cluster, as this host sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// Distinguishes the containers of clusters that share a Docker daemon.
    pub id: String,
    /// Name of the first node and prefix of the others.
    pub name: String,
    /// The container runtime.
    pub runtime: Runtime,
    /// The socket of the Docker context that was selected when this host was set up, unless that was the default one.
    /// Selecting another context later must not separate the nodes from their containers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docker_socket: Option<std::path::PathBuf>,
    /// Listen address of this machine's processes: loopback, unless other hosts may join.
    pub address: IpAddr,
    /// All known control planes; those at `address` are on this machine.
    pub control_planes: Vec<ControlPlane>,
    /// Whether this host joined an existing cluster.
    #[serde(default)]
    pub joined: bool,
    /// The nodes of this machine.
    pub nodes: Vec<NodeSpec>,
    /// Time without a heartbeat after which a node is unreachable, in milliseconds.
    pub node_grace_ms: u64,
    /// Ports of this machine's gateways.
    #[serde(default)]
    pub gateways: Vec<u16>,
    /// The API server that runs the gateway; see [`Self::gateway_member`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway_in: Option<u64>,
    /// Ports of this machine's Ingress controller, if it has one.
    #[serde(default)]
    pub ingress: Option<IngressPorts>,
    /// Whether Services and pods also get IPv6 addresses. Set only on the host that created the cluster.
    #[serde(default)]
    pub is_dual_stack: bool,
    /// Backup that the API servers start from. It is kept until they have, or a retry would start with an empty store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<std::path::PathBuf>,
    /// Whether this host's API server has yet to be added to the Raft cluster.
    #[serde(default)]
    pub awaits_vote: bool,
    /// API servers of this host that have an empty store and wait to become voters.
    #[serde(default)]
    pub learners: Vec<u64>,
    /// Increases with each restore. API servers and NATS servers refuse peers of another epoch.
    #[serde(default)]
    pub epoch: u64,
    /// Revoked public nkeys and key ids of certificates.
    #[serde(default)]
    pub revoked: Vec<String>,
    /// The key ids of the admin certificates of the control planes that this host has replaced. They stay valid.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inherited_admin_keys: Vec<String>,
    /// CIDRs, backend and listener settings.
    #[serde(default)]
    pub network: NetworkSpec,
    /// Backups, credentials and restarts.
    #[serde(default)]
    pub settings: Settings,
    /// The manifests that this host keeps applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub manifests_dir: Option<std::path::PathBuf>,
    /// Where this host uploads backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsite: Option<crate::backup::offsite::Offsite>,
    /// The kubeconfig context, if it is not `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context: Option<String>,
    /// Another kubeconfig that has that context too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged_kubeconfig: Option<std::path::PathBuf>,
    /// Whether the cluster is a federation's hub, whose controller this control plane runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_hub: bool,
}

impl ClusterSpec {
    /// Reads the spec of a home; `None` if it has no cluster.
    pub fn load(home: &Home) -> anyhow::Result<Option<Self>> {
        let path = home.spec();
        match std::fs::read(&path) {
            Ok(text) => {
                let damaged = || format!("{} is damaged", path.display());
                let spec: serde_json::Value = serde_json::from_slice(&text).with_context(damaged)?;
                let format = Option::<u32>::deserialize(&spec["format"]).with_context(damaged)?;
                kubus_proto::format::check("home directory", format.unwrap_or(1), FORMAT)?;
                Ok(Some(serde_json::from_value(spec).with_context(damaged)?))
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
        }
    }

    /// Reads the spec, and fails if there is no cluster.
    pub fn existing(home: &Home) -> anyhow::Result<Self> {
        Self::load(home)?.with_context(|| {
            let [flags, _] = crate::config::clusters::hint_flags(home);
            format!("no cluster in {}; start one with: kubus up{flags}", home.root().display())
        })
    }

    /// Writes the spec.
    pub fn save(&self, home: &Home) -> anyhow::Result<()> {
        let mut spec = serde_json::to_value(self)?;
        spec["format"] = FORMAT.into();
        let text = serde_json::to_vec_pretty(&spec)?;
        crate::home::write_private(&home.spec(), &text)
            .with_context(|| format!("cannot write {}", home.spec().display()))
    }

    /// A spec without control planes or nodes.
    pub fn new(id: String) -> Self {
        Self {
            id,
            name: "kubus".to_owned(),
            runtime: Runtime::Docker,
            docker_socket: None,
            address: IpAddr::V4(Ipv4Addr::LOCALHOST),
            control_planes: Vec::new(),
            joined: false,
            nodes: Vec::new(),
            node_grace_ms: NODE_GRACE_MS,
            gateways: Vec::new(),
            gateway_in: None,
            ingress: None,
            is_dual_stack: false,
            restore: None,
            awaits_vote: false,
            learners: Vec::new(),
            epoch: 0,
            revoked: Vec::new(),
            inherited_admin_keys: Vec::new(),
            network: NetworkSpec::default(),
            settings: Settings::default(),
            manifests_dir: None,
            offsite: None,
            context: None,
            merged_kubeconfig: None,
            is_hub: false,
        }
    }

    /// The name of its kubeconfig context.
    pub fn context(&self) -> &str {
        self.context.as_ref().unwrap_or(&self.name)
    }

    /// Applies the flags in `args`, and rejects changes that an existing cluster does not allow. `free_port` returns
    /// its argument or another free port.
    pub fn change(&mut self, args: &UpArgs, mut free_port: impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        let exists = !self.control_planes.is_empty();
        self.change_address(args)?;
        self.network.change(&args.network, exists, self.address)?;
        if args.settings.wireguard.0 {
            self.network.backend = Some(PodBackend::Wireguard);
        }
        if args.dual_stack && exists && !self.is_dual_stack {
            bail!("--dual-stack: this cluster is IPv4-only, which cannot be changed");
        }
        self.is_dual_stack |= args.dual_stack;
        if let Some(runtime) = args.runtime {
            if exists && runtime != self.runtime {
                bail!("--runtime: this cluster uses {}, which cannot be changed", self.runtime.as_str());
            }
            self.runtime = runtime;
        }
        if let Some(grace) = args.node_grace_ms {
            self.node_grace_ms = grace;
        }
        self.change_control_planes(args, &mut free_port)?;
        self.settings.change(&args.settings, self.is_control_plane())?;
        if let Some(directory) = &args.settings.manifests_dir {
            anyhow::ensure!(
                self.is_control_plane(),
                "--manifests-dir: this host is a worker; set it on a control plane"
            );
            self.manifests_dir = (!directory.is_empty()).then(|| std::path::absolute(directory)).transpose()?;
        }
        self.offsite = args.settings.offsite.apply(self.offsite.clone(), self.is_control_plane())?;
        if let Some(is_merged) = args.settings.merge_kubeconfig {
            anyhow::ensure!(
                self.is_control_plane(),
                "--merge-kubeconfig: this host is a worker, and has no kubeconfig"
            );
            self.merged_kubeconfig = is_merged.then(crate::config::kubeconfig::user_file).transpose()?;
        }
        self.change_gateways(args, &mut free_port)?;
        self.change_api_address(args.settings.api_address)?;
        if let Some(name) = args.node_name.as_ref().filter(|_| !exists) {
            self.nodes.push(NodeSpec::new(name));
            self.name.clone_from(name);
        }
        let nodes = args.nodes.unwrap_or(if exists { u16::try_from(self.nodes.len())? } else { 1 });
        let limit = if self.runtime == Runtime::Sim { SIM_NODE_LIMIT } else { NODE_LIMIT };
        if nodes > limit {
            bail!("--nodes: {nodes} is more than one machine can start; at most {limit}");
        }
        if usize::from(nodes) < self.nodes.len() {
            bail!("--nodes: this cluster has {}; remove one with: kubus node delete NAME", self.nodes.len());
        }
        let becomes_large = self.nodes.len() <= LARGE_NODE_COUNT && usize::from(nodes) > LARGE_NODE_COUNT;
        if becomes_large && args.node_grace_ms.is_none() && self.node_grace_ms == NODE_GRACE_MS {
            self.node_grace_ms = LARGE_NODE_GRACE_MS;
        }
        if becomes_large && args.settings.store_quota.is_none() {
            self.settings.store_quota_bytes.get_or_insert(LARGE_QUOTA_BYTES);
        }
        for name in self.free_node_names().take(usize::from(nodes) - self.nodes.len()) {
            self.add_named_node(&name)?;
        }
        self.network.check_capacity(self.nodes.len())?;
        self.set_provider_id(args.settings.provider_id.clone())?;
        self.change_ingress(args, &mut free_port)
    }

    /// Gives the first node a provider ID, unless it is `None`. No two nodes may share one.
    pub fn set_provider_id(&mut self, id: Option<String>) -> anyhow::Result<()> {
        match self.nodes.first_mut().filter(|_| self.runtime == Runtime::Docker) {
            _ if id.is_none() => {}
            Some(node) => node.provider_id = id,
            None => bail!("--provider-id: this host has no node that runs containers"),
        }
        Ok(())
    }

    fn change_control_planes(&mut self, args: &UpArgs, free_port: &mut impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        let present = u8::try_from(self.control_planes.len())?;
        let wanted = args.control_planes.unwrap_or(present.max(1));
        if (wanted != present || present == 0) && !CONTROL_PLANES.contains(&wanted) {
            bail!("--control-planes: {wanted} is not supported; use 1, 3 or 5");
        }
        if wanted < present {
            bail!("--control-planes: this cluster has {present}; remove one with: kubus member remove ID");
        }
        if wanted > present.max(1) && !self.is_on_one_machine() {
            bail!(
                "--control-planes: with --address each host has one; others join with: kubus token create --control-plane"
            );
        }
        for _ in present..wanted {
            let last = self.control_planes.iter().map(|one| one.id).max().unwrap_or(0);
            let mut new = ControlPlane::on_host(last + 1, self.address);
            if self.is_on_one_machine() {
                let offset = u16::try_from(last)?;
                (new.client, new.route) = (free_port(NATS_PORT + offset), free_port(ROUTE_PORT + offset));
            }
            self.learners.extend((present > 0).then_some(new.id));
            self.control_planes.push(new);
            // The kubeconfig names one port, which must outlive any one of several API servers.
            self.gateway_in = None;
        }
        Ok(())
    }

    fn change_address(&mut self, args: &UpArgs) -> anyhow::Result<()> {
        let Some(address) = args.address.filter(|address| *address != self.address) else { return Ok(()) };
        if !self.control_planes.is_empty() && (self.is_on_one_machine() || address.is_loopback()) {
            bail!("--address: a cluster cannot move to or from loopback; restore a backup into a new home instead");
        }
        if self.control_planes.iter().any(|one| one.address == address) {
            bail!("--address: {address} belongs to another control plane; see: kubus member list");
        }
        if address.is_unspecified() {
            bail!("--address: {address} is not reachable from other hosts; use one of this machine's addresses");
        }
        self.control_planes.iter_mut().filter(|one| one.address == self.address).for_each(|one| one.address = address);
        self.address = address;
        Ok(())
    }

    /// Whether the whole cluster is on loopback, where no other host can join.
    pub fn is_on_one_machine(&self) -> bool {
        self.address.is_loopback()
    }

    /// Whether the scheduler and the controller manager have no standbys, and the grace period allows their longer Leases.
    pub(crate) fn has_sole_replicas(&self) -> bool {
        self.is_on_one_machine() && self.node_grace_ms >= NODE_GRACE_MS
    }

    /// Whether this machine has so many nodes that they should send fewer heartbeats, and the grace period allows it.
    pub(crate) fn has_slow_heartbeats(&self) -> bool {
        self.nodes.len() > LARGE_NODE_COUNT && self.node_grace_ms >= LARGE_NODE_GRACE_MS
    }

    /// The control planes of this machine.
    pub fn local(&self) -> impl Iterator<Item = &ControlPlane> {
        self.control_planes.iter().filter(|one| one.address == self.address)
    }

    /// The port on which this machine's API servers accept direct connections, if they can have peers. They announce it
    /// to each other, so only a firewall needs a fixed one.
    pub fn peer_port(&self) -> Option<u16> {
        match self.is_on_one_machine() {
            true => (self.control_planes.len() > 1).then_some(0),
            false => self.is_control_plane().then_some(PEER_PORT),
        }
    }

    /// Whether this machine needs a Docker daemon.
    pub fn runs_containers(&self) -> bool {
        self.runtime == Runtime::Docker && self.nodes.iter().any(|node| !node.stopped)
    }

    /// Ties a new host to the selected Docker context.
    pub fn adopt_docker_context(&mut self) -> Result<(), ContextError> {
        self.docker_socket = match context_socket() {
            Err(error) if self.runs_containers() => return Err(error),
            found => found.unwrap_or_default(),
        };
        Ok(())
    }

    /// Whether this machine has a control plane.
    pub fn is_control_plane(&self) -> bool {
        self.local().next().is_some()
    }

    /// The name suffix of this machine's scheduler, controller manager and Ingress controller, if it has them.
    pub fn replica(&self) -> Option<u64> {
        if self.is_on_one_machine() { Some(1) } else { self.local().next().map(|one| one.id) }
    }

    /// The API server that runs this machine's only gateway; `None` if the gateways are separate processes.
    pub fn gateway_member(&self) -> Option<u64> {
        self.gateway_in.filter(|id| self.local().any(|one| one.id == *id))
    }

    /// Names and ports of this machine's gateways.
    pub fn gateway_names(&self) -> Vec<(String, u16)> {
        let first = self.replica().unwrap_or(1);
        let name = |(position, port): (u64, &u16)| match position {
            _ if self.is_on_one_machine() => (format!("gateway-{}", position + 1), *port),
            0 => (format!("gateway-{first}"), *port),
            _ => (format!("gateway-{first}-{position}"), *port),
        };
        (0..).zip(&self.gateways).map(name).collect()
    }

    fn change_gateways(&mut self, args: &UpArgs, free_port: &mut impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        if !self.is_control_plane() {
            anyhow::ensure!(
                args.network.tls_san.is_empty(),
                "--tls-san: this host serves no API; run it on the control planes"
            );
            return Ok(());
        }
        let wanted = args.gateways.unwrap_or(u8::try_from(self.gateways.len())?).max(1);
        if wanted > GATEWAY_LIMIT {
            bail!("--gateways: {wanted} is not supported; use 0 to {GATEWAY_LIMIT}");
        }
        let default = (self.gateways.is_empty() && self.local().count() == 1).then_some(0);
        if let Some(separate) = args.gateways.or(default) {
            let first = self.local().next().map(|one| one.id);
            self.gateway_in = first.filter(|_| separate == 0);
        }
        match (args.gateway_port, self.gateways.first()) {
            (Some(port), Some(first)) if port != 0 && port != *first => {
                bail!("--gateway-port: this cluster's first gateway has port {first}, which cannot be changed")
            }
            _ => {}
        }
        self.gateways.truncate(usize::from(wanted));
        while self.gateways.len() < usize::from(wanted) {
            let port = match (args.gateway_port, self.gateways.last()) {
                (Some(port), None) if port != 0 => {
                    if free_port(port) != port {
                        bail!("--gateway-port: port {port} is in use; choose another, or 0 for a free port");
                    }
                    port
                }
                (Some(0), _) => free_port(0),
                (_, last) => free_port(last.map_or(GATEWAY_PORT, |last| last.saturating_add(1))),
            };
            self.gateways.push(port);
        }
        Ok(())
    }

    /// Adds a node under the next free name (`kubus`, `kubus-m02`, …) and returns that name. Only the host that created
    /// the cluster may do so, since others do not know which names are taken.
    pub fn add_node(&mut self) -> anyhow::Result<String> {
        let name = self.free_node_names().next().expect("names never run out");
        self.add_named_node(&name).map(|()| name)
    }

    fn free_node_names(&self) -> impl Iterator<Item = String> + use<> {
        let taken: std::collections::HashSet<String> = self.nodes.iter().map(|node| node.name.clone()).collect();
        let cluster = self.name.clone();
        let names = (1u32..).map(move |i| if i == 1 { cluster.clone() } else { format!("{cluster}-m{i:02}") });
        names.filter(move |name| !taken.contains(name))
    }

    fn add_named_node(&mut self, name: &str) -> anyhow::Result<()> {
        if self.joined {
            bail!(
                "this host joined the cluster as a single node; to add a node, join another host with: kubus token create"
            );
        }
        self.network.check_capacity(self.nodes.len() + 1)?;
        // Such an address is on a Docker network that pods with a CIDR of their own cannot reach.
        let own_address = !self.nodes.is_empty() && self.network.pods(self.address).is_none();
        self.nodes.push(NodeSpec { own_address, ..NodeSpec::new(name) });
        Ok(())
    }

    /// The node with this name, or an error that lists the existing names.
    pub fn node_mut(&mut self, name: &str) -> anyhow::Result<&mut NodeSpec> {
        let names: Vec<String> = self.nodes.iter().map(|n| n.name.clone()).collect();
        match self.nodes.iter_mut().find(|n| n.name == name) {
            Some(node) => Ok(node),
            None => bail!("no node {name:?} in this cluster; its nodes are: {}", names.join(", ")),
        }
    }

    /// Raft IDs of the initial members, as `1,2,3`; `None` on a host that joined.
    pub fn initial_members(&self) -> Option<String> {
        let ids: Vec<String> = self.local().map(|one| one.id.to_string()).collect();
        (!self.joined).then(|| ids.join(","))
    }

    /// Gateways that this machine's pods can reach: its own, and the default port on other control planes.
    pub fn gateway_addresses(&self) -> Vec<SocketAddr> {
        let own = self.gateways.iter().map(|port| SocketAddr::new(self.address, *port));
        let others = self.control_planes.iter().filter(|one| one.address != self.address);
        let mut all: Vec<SocketAddr> = others.map(|one| SocketAddr::new(one.address, GATEWAY_PORT)).collect();
        all.extend(own);
        all.retain(SocketAddr::is_ipv4);
        all.sort_unstable();
        all.dedup();
        all
    }

    /// NATS URLs for clients, starting at index `nearest`.
    pub fn servers(&self, nearest: usize) -> Vec<String> {
        let count = self.control_planes.len();
        let all = (0..count).map(|i| &self.control_planes[(nearest + i) % count]);
        let mut all: Vec<&ControlPlane> = all.collect();
        if !self.is_on_one_machine() {
            // Prefer this host's own server.
            all.sort_by_key(|one| one.address != self.address);
        }
        all.iter().map(|one| format!("tls://{}", std::net::SocketAddr::new(one.address, one.client))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(control_planes: Option<u8>, nodes: Option<u16>) -> UpArgs {
        UpArgs { control_planes, nodes, ..UpArgs::default() }
    }

    #[test]
    fn up_changes_only_what_was_asked() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&args(Some(3), None), |p| p).expect("new cluster");
        assert_eq!((spec.control_planes.len(), spec.nodes.len()), (3, 1));
        assert_eq!(spec.initial_members().as_deref(), Some("1,2,3"));
        assert_eq!(spec.servers(1)[0], "tls://127.0.0.1:4223");
        let before = spec.clone();
        spec.change(&args(None, None), |p| p).expect("again");
        assert_eq!(spec, before);
        spec.change(&args(None, Some(3)), |p| p).expect("more nodes");
        let names: Vec<_> = spec.nodes.iter().map(|n| n.name.as_str()).collect();
        assert_eq!(names, ["kubus", "kubus-m02", "kubus-m03"]);
        for (wrong, text) in [
            (args(Some(2), None), "--control-planes"),
            (args(Some(1), None), "--control-planes"),
            (args(None, Some(1)), "kubus node delete"),
        ] {
            let error = spec.change(&wrong, |p| p).expect_err("must be refused").to_string();
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn hosts_have_their_own_part_of_a_cluster() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let mut spec = ClusterSpec::new("x".into());
        let args = UpArgs { address: Some(address("10.0.0.1")), node_name: Some("first".into()), ..UpArgs::default() };
        spec.change(&args, |port| port + 1).expect("the first host");
        assert_eq!(spec.control_planes, [ControlPlane::on_host(1, address("10.0.0.1"))]);
        assert_eq!(
            (spec.nodes[0].name.as_str(), spec.nodes.len(), spec.initial_members()),
            ("first", 1, Some("1".into()))
        );
        spec.control_planes.push(ControlPlane::on_host(4, address("10.0.0.2")));
        spec.change(&UpArgs::default(), |port| port).expect("again, with two control planes");
        spec.address = address("10.0.0.2");
        spec.joined = true;
        assert_eq!((spec.replica(), spec.initial_members()), (Some(4), None));
        assert_eq!(spec.gateway_names()[0].0, "gateway-4");
        assert_eq!(spec.servers(0), ["tls://10.0.0.2:4222", "tls://10.0.0.1:4222"]);
        for wrong in [address("0.0.0.0"), address("10.0.0.1"), address("127.0.0.1")] {
            let args = UpArgs { address: Some(wrong), ..UpArgs::default() };
            assert!(spec.change(&args, |port| port).expect_err("must be refused").to_string().contains("--address"));
        }
    }

    #[test]
    fn gateways_get_ports_and_keep_them() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&args(None, None), |p| p).expect("new cluster");
        assert_eq!(spec.gateways, [6443]);
        let gateways = |gateways, gateway_port| UpArgs { gateways, gateway_port, ..UpArgs::default() };
        spec.change(&gateways(Some(3), None), |p| p).expect("more");
        assert_eq!(spec.gateways, [6443, 6444, 6445]);
        spec.change(&gateways(Some(2), Some(6443)), |p| p).expect("fewer");
        assert_eq!(spec.gateways, [6443, 6444]);
        for (wrong, text) in [(gateways(Some(10), None), "--gateways"), (gateways(None, Some(7)), "--gateway-port")] {
            let error = spec.change(&wrong, |p| p).expect_err("must be refused").to_string();
            assert!(error.contains(text), "{error}");
        }
        let mut spec = ClusterSpec::new("y".into());
        spec.change(&gateways(Some(2), Some(0)), |_| 40_000).expect("any port");
        assert_eq!(spec.gateways, [40_000, 40_000]);
        let mut spec = ClusterSpec::new("z".into());
        let error = spec.change(&gateways(None, Some(8443)), |_| 1).expect_err("in use").to_string();
        assert!(error.contains("port 8443 is in use"), "{error}");
        let mut spec = ClusterSpec::new("z".into());
        spec.change(&gateways(None, Some(8443)), |p| p).expect("this port");
        assert_eq!(spec.gateways, [8443]);
    }

    #[test]
    fn only_running_nodes_need_docker() {
        let mut spec = ClusterSpec::new("x".into());
        assert!(!spec.runs_containers(), "there is no node");
        spec.add_node().expect("a name");
        assert!(spec.runs_containers());
        spec.nodes[0].stopped = true;
        assert!(!spec.runs_containers());
    }

    #[test]
    fn what_is_left_to_do_is_kept() {
        let directory = tempfile::tempdir().expect("a directory");
        let home = Home::at(directory.path().to_owned());
        let spec =
            ClusterSpec { restore: Some("/backup".into()), awaits_vote: true, ..ClusterSpec::new("x".to_owned()) };
        spec.save(&home).expect("saved");
        assert_eq!(ClusterSpec::existing(&home).expect("a cluster"), spec);
    }

    #[test]
    fn a_deleted_nodes_name_is_free_again() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&args(None, Some(3)), |p| p).expect("cluster");
        spec.nodes.remove(1);
        assert_eq!(spec.add_node().expect("a name"), "kubus-m02");
        assert!(spec.node_mut("nope").expect_err("no such node").to_string().contains("kubus-m03"));
        let mut joined = ClusterSpec { joined: true, ..spec };
        assert!(joined.add_node().is_err(), "another host may have that name");
        assert!(joined.change(&args(None, Some(4)), |p| p).is_err());
    }
}
