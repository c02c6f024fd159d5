//! Attaches sandboxes to the pod bridge without Docker, whose network setup costs twice as much as the rest of a pod.
//!
//! Such a sandbox has networking disabled in Docker, and its addresses in labels. The host's end of its veth pair is named
//! after its IPv4 address, so the kernel refuses a second pod with that address and frees it with the namespace.

use super::super::{DockerRuntime, dial, failure, lifecycle, listing, node_sandbox};
use super::bridge::Bridge;
use crate::{RuntimeError, SandboxSpec, subprocess};
use bollard::models::ContainerCreateBody;
use bollard::query_parameters::ListContainersOptions;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use tokio::process::Command;
use tokio::runtime::Handle;

const NETWORK_LABEL: &str = "kubus.network";
pub(in crate::docker) const IPV4_LABEL: &str = "kubus.ipv4";
pub(in crate::docker) const IPV6_LABEL: &str = "kubus.ipv6";
const IP_TIMEOUT: Duration = Duration::from_secs(30);

/// The interface of one sandbox.
pub(in crate::docker) struct Veth {
    pub bridge: Bridge,
    pub ipv4: Ipv4Net,
    pub ipv6: Option<Ipv6Net>,
}

/// Whether a sandbox can do without Docker's networking. Docker binds host ports and has the default DNS settings. Other
/// runtimes, and sysctls of `eth0`, need the interface before the sandbox starts.
pub(super) fn suits(spec: &SandboxSpec) -> bool {
    spec.ports.is_empty()
        && spec.handler.is_empty()
        && !spec.dns_servers.is_empty()
        && !spec.sysctls.iter().any(|(name, _)| name.contains("eth0"))
}

fn host_end(address: Ipv4Addr) -> String {
    format!("veth{:08x}", address.to_bits())
}

pub(super) fn has_device(name: &str) -> bool {
    nix::net::if_::if_nametoindex(name).is_ok()
}

/// Whether a sandbox of any node on this machine is attached with this address.
pub(in crate::docker) fn is_taken(address: Ipv4Addr) -> bool {
    has_device(&host_end(address))
}

impl Veth {
    /// Completes the request that creates the sandbox.
    pub fn complete(&self, body: &mut ContainerCreateBody) {
        body.network_disabled = Some(true);
        let labels = body.labels.get_or_insert_default();
        labels.insert(NETWORK_LABEL.to_owned(), self.bridge.network.clone());
        labels.insert(IPV4_LABEL.to_owned(), self.ipv4.addr().to_string());
        labels.extend(self.ipv6.map(|address| (IPV6_LABEL.to_owned(), address.addr().to_string())));
        let host = body.host_config.get_or_insert_default();
        host.network_mode = Some("none".to_owned());
        // Without IPv6 rules, link-local addresses would bypass NetworkPolicies.
        if Path::new("/proc/sys/net/ipv6").exists() {
            let is_disabled = u8::from(self.ipv6.is_none()).to_string();
            host.sysctls.get_or_insert_default().insert("net.ipv6.conf.default.disable_ipv6".to_owned(), is_disabled);
        }
    }

    /// Creates the pair for a running sandbox.
    pub async fn attach(&self, runtime: &DockerRuntime, sandbox: &str) -> Result<(), RuntimeError> {
        let (script, handle) = (self.pod_script(std::process::id()), Handle::current());
        let attached = async {
            dial::in_network_of(&runtime.docker, sandbox, move || handle.block_on(ip(&script))).await?;
            connect(self.ipv4.addr(), &self.bridge).await
        };
        attached.await.map_err(|error| RuntimeError::Refused(format!("cannot attach the pod to its network: {error}")))
    }

    /// The commands for the pod's namespace. The MAC address follows from the IP address, so ARP caches stay valid.
    fn pod_script(&self, agent: u32) -> String {
        let (peer, mtu, [a, b, c, d]) = (host_end(self.ipv4.addr()), self.bridge.mtu, self.ipv4.addr().octets());
        let mut script = format!(
            "link add eth0 address 02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x} mtu {mtu} up \
             type veth peer name {peer} mtu {mtu} netns {agent}\n"
        );
        let ipv6 = self.ipv6.map(|address| (IpNet::from(address), "nodad"));
        for (address, flags) in [(self.ipv4.into(), "broadcast +")].into_iter().chain(ipv6) {
            let gateway = Bridge::gateway(&address);
            script += &format!("address add {address} dev eth0 {flags}\nroute add default via {gateway}\n");
        }
        script
    }
}

/// Adds the host's end of a pair to the bridge, unless it is there.
async fn connect(address: Ipv4Addr, bridge: &Bridge) -> std::io::Result<()> {
    let (name, bridge) = (host_end(address), &bridge.device);
    ip(&format!("link set {name} master {bridge} up\nlink set {name} type bridge_slave hairpin on\n")).await
}

async fn ip(script: &str) -> std::io::Result<()> {
    let mut command = Command::new(kubus_os::facts::find_tool("ip").unwrap_or_else(|| "ip".into()));
    subprocess::run_with_input(command.args(["-batch", "-"]), script.as_bytes(), IP_TIMEOUT).await.map(drop)
}

fn holder_name(runtime: &DockerRuntime, network: &str) -> String {
    format!("kubus_network_{}_{network}", runtime.node)
}

/// Keeps a pause container in the network, which Docker would otherwise prune from under the pods. Returns whether the
/// agent can enter the namespaces of containers.
pub(super) async fn hold(runtime: &DockerRuntime, network: &str) -> Result<bool, RuntimeError> {
    let name = holder_name(runtime, network);
    let holder = match node_sandbox::running(runtime, &name).await? {
        Some(holder) => holder,
        None => node_sandbox::start(runtime, &name, Some(network.to_owned())).await?,
    };
    Ok(dial::in_network_of(&runtime.docker, &holder.id, || Ok(())).await.is_ok())
}

/// Removes that container, unless the node still has pods in the network.
pub(super) async fn release(runtime: &DockerRuntime, network: &str) -> Result<(), RuntimeError> {
    if sandboxes(runtime, network).await?.is_empty() {
        lifecycle::remove(&runtime.docker, &holder_name(runtime, network)).await?;
    }
    Ok(())
}

/// Connects the running sandboxes again, since an agent may have died while attaching one, or the bridge may be new.
/// Those without a usable interface are killed, and their pods start again.
pub(super) async fn repair(runtime: &DockerRuntime, network: &str) -> Result<(), RuntimeError> {
    let sandboxes = sandboxes(runtime, network).await?;
    if sandboxes.is_empty() {
        return Ok(());
    }
    let bridge = Bridge::inspect(runtime, network).await?;
    for (id, address) in sandboxes {
        if is_taken(address) && bridge.subnets.iter().any(|subnet| subnet.contains(&std::net::IpAddr::V4(address))) {
            connect(address, &bridge).await.map_err(|error| RuntimeError::Refused(error.to_string()))?;
        } else {
            tracing::warn!(id, %address, "stopping a sandbox that has no interface in the pod network");
            lifecycle::signal(&runtime.docker, &id, "KILL").await?;
        }
    }
    hold(runtime, network).await.map(drop)
}

/// The ids and addresses of the running sandboxes that this node has attached to a network.
async fn sandboxes(runtime: &DockerRuntime, network: &str) -> Result<Vec<(String, Ipv4Addr)>, RuntimeError> {
    let mut filters = listing::filters(runtime, None);
    filters.entry("label".to_owned()).or_default().push(format!("{NETWORK_LABEL}={network}"));
    let options = ListContainersOptions { filters: Some(filters), ..ListContainersOptions::default() };
    let all = runtime.docker.list_containers(Some(options)).await.map_err(|error| failure("containers", error))?;
    // A container also has the labels of its image.
    let all = all.into_iter().filter_map(|container| container.id.zip(container.labels));
    let all = all.filter(|(_, labels)| listing::is_sandbox(labels));
    Ok(all.filter_map(|(id, labels)| Some((id, labels.get(IPV4_LABEL)?.parse().ok()?))).collect())
}
