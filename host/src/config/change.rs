//! Applies a [`HostConfig`] to a spec, and rejects what the cluster or the host does not allow.

use super::HostConfig;
use super::field::{Field, OnWorker};
use super::spec::{
    ClusterSpec, ControlPlane, GATEWAY_PORT, LARGE_NODE_COUNT, LARGE_NODE_GRACE_MS, NATS_PORT, NODE_GRACE_MS, NodeSpec,
    ROUTE_PORT,
};
use super::value::Clearable;
use crate::Runtime;
use anyhow::{bail, ensure};

/// Supported numbers of API servers. An even number tolerates no more failures than the odd number below it.
const CONTROL_PLANES: [u8; 3] = [1, 3, 5];
/// The store quota of a large cluster. 150,000 pods with token volumes and their Events count as 1.7 GiB.
const LARGE_QUOTA_BYTES: u64 = 3 << 30;
/// Maximum number of gateways on one machine.
const GATEWAY_LIMIT: u8 = 9;
/// Maximum number of nodes on one machine.
const NODE_LIMIT: u16 = 1_000;
/// The same for simulated nodes: the largest cluster that Kubernetes supports.
const SIM_NODE_LIMIT: u16 = 5_000;

impl ClusterSpec {
    /// Applies the settings that were given. `free_port` returns its argument or another free port.
    pub fn change(&mut self, config: &HostConfig, mut free_port: impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        let exists = !self.control_planes.is_empty();
        self.change_address(config)?;
        self.network.change(config, exists, self.address)?;
        self.change_ip_families(config, exists)?;
        if let Some(runtime) = config.runtime {
            if exists && runtime != self.runtime {
                bail!("--runtime: this cluster uses {}, which cannot be changed", self.runtime.as_str());
            }
            self.runtime = runtime;
        }
        self.change_backend(config, exists);
        if let Some(grace) = config.node_grace_ms {
            self.node_grace_ms = grace.0;
        }
        self.change_control_planes(config, &mut free_port)?;
        self.check_scope(config)?;
        self.settings.change(config)?;
        Clearable::apply(&config.manifests_dir, &mut self.manifests_dir);
        self.change_offsite(config)?;
        if let Some(is_merged) = config.merge_kubeconfig {
            let saved = self.merged_kubeconfig.take();
            self.merged_kubeconfig = is_merged.then(|| super::kubeconfig::user_file(saved)).transpose()?;
        }
        self.change_gateways(config, &mut free_port)?;
        if let Some(Clearable(address)) = config.api_address {
            self.change_api_address(address)?;
        }
        if let Some(name) = config.node_name.as_ref().filter(|_| !exists) {
            self.nodes.push(NodeSpec::new(name));
            self.name.clone_from(name);
        }
        let nodes = config.nodes.unwrap_or(if exists { u16::try_from(self.nodes.len())? } else { 1 });
        let limit = if self.runtime == Runtime::Sim { SIM_NODE_LIMIT } else { NODE_LIMIT };
        if nodes > limit {
            bail!("--nodes: {nodes} is more than one machine can start; at most {limit}");
        }
        if usize::from(nodes) < self.nodes.len() {
            bail!("--nodes: this cluster has {}; remove one with: kubus node delete NAME", self.nodes.len());
        }
        let becomes_large = self.nodes.len() <= LARGE_NODE_COUNT && usize::from(nodes) > LARGE_NODE_COUNT;
        if becomes_large && config.node_grace_ms.is_none() && self.node_grace_ms == NODE_GRACE_MS {
            self.node_grace_ms = LARGE_NODE_GRACE_MS;
        }
        if becomes_large && config.store_quota.is_none() {
            self.settings.store_quota_bytes.get_or_insert(LARGE_QUOTA_BYTES);
        }
        for name in self.free_node_names().take(usize::from(nodes) - self.nodes.len()) {
            self.add_named_node(&name)?;
        }
        self.check_translation()?;
        self.check_heartbeat(config)?;
        self.network.check_capacity(self.nodes.len())?;
        self.set_provider_id(config.provider_id.clone())?;
        self.change_ingress(config, &mut free_port)
    }

    /// Refuses the settings of control planes on a worker, unless they are empty or off.
    fn check_scope(&self, config: &HostConfig) -> anyhow::Result<()> {
        let asks_for_something = |field: &&Field| {
            field.value(config).is_some_and(|value| !["", "false"].contains(&field.word(&value).as_str()))
        };
        let mut refused = config.given().filter(|field| field.definition.on_worker == OnWorker::Refuse);
        match refused.find(asks_for_something).filter(|_| !self.is_control_plane()) {
            Some(field) => bail!("--{}: this host is a worker; set it on the control planes", field.name),
            None => Ok(()),
        }
    }

    /// Refuses a change after which every node would count as unreachable between its heartbeats.
    fn check_heartbeat(&self, config: &HostConfig) -> anyhow::Result<()> {
        let interval = self.settings.node_config().or(&HostConfig::defaults()).heartbeat_interval;
        // The node agent reports a negative one.
        let interval_ms = interval.and_then(|interval| interval.duration()).unwrap_or_default().as_millis();
        let is_changed = config.heartbeat_interval.is_some() || config.node_grace_ms.is_some();
        let grace_ms = self.node_grace_ms;
        ensure!(
            !is_changed || interval_ms < grace_ms.into(),
            "--heartbeat-interval ({interval_ms} ms) must be well below --node-grace-ms ({grace_ms}), or nodes turn NotReady"
        );
        Ok(())
    }

    fn change_ip_families(&mut self, config: &HostConfig, exists: bool) -> anyhow::Result<()> {
        let Some(is_dual_stack) = config.dual_stack.filter(|wanted| *wanted != self.is_dual_stack) else {
            return Ok(());
        };
        let families = if self.is_dual_stack { "dual-stack" } else { "IPv4-only" };
        ensure!(!exists, "--dual-stack: this cluster is {families}, which cannot be changed");
        ensure!(!self.is_on_one_machine(), "--dual-stack needs --address");
        self.is_dual_stack = is_dual_stack;
        Ok(())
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

    fn change_control_planes(
        &mut self,
        config: &HostConfig,
        free_port: &mut impl FnMut(u16) -> u16,
    ) -> anyhow::Result<()> {
        let present = u8::try_from(self.control_planes.len())?;
        let wanted = config.control_planes.unwrap_or(present.max(1));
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
            let mut new = ControlPlane::on_host(last + 1, self.advertised_address());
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

    fn change_address(&mut self, config: &HostConfig) -> anyhow::Result<()> {
        let before = self.advertised_address();
        if let Some(address) = config.address.filter(|address| *address != self.address) {
            if !self.control_planes.is_empty() && (self.is_on_one_machine() || address.is_loopback()) {
                bail!("--address: a cluster cannot move to or from loopback; restore a backup into a new home instead");
            }
            if address.is_unspecified() {
                bail!("--address: {address} is not reachable from other hosts; use one of this machine's addresses");
            }
            self.address = address;
        }
        Clearable::apply(&config.public_address, &mut self.public_address);
        self.public_address = self.public_address.filter(|public| self.address != *public);
        self.is_behind_nat = config.behind_nat.unwrap_or(self.is_behind_nat && self.public_address.is_none());
        let address = self.advertised_address();
        if address != before && self.control_planes.iter().any(|member| member.address == address) {
            let flag = if self.public_address.is_some() { "--public-address" } else { "--address" };
            bail!("{flag}: {address} belongs to another control plane; see: kubus member list");
        }
        for member in self.control_planes.iter_mut().filter(|member| member.address == before) {
            member.address = address;
        }
        Ok(())
    }

    fn change_gateways(&mut self, config: &HostConfig, free_port: &mut impl FnMut(u16) -> u16) -> anyhow::Result<()> {
        if !self.is_control_plane() {
            return Ok(());
        }
        let wanted = config.gateways.unwrap_or(u8::try_from(self.gateways.len())?).max(1);
        if wanted > GATEWAY_LIMIT {
            bail!("--gateways: {wanted} is not supported; use 0 to {GATEWAY_LIMIT}");
        }
        let default = (self.gateways.is_empty() && self.local().count() == 1).then_some(0);
        if let Some(separate) = config.gateways.or(default) {
            let first = self.local().next().map(|one| one.id);
            self.gateway_in = first.filter(|_| separate == 0);
        }
        match (config.gateway_port, self.gateways.first()) {
            (Some(port), Some(first)) if port != 0 && port != *first => {
                bail!("--gateway-port: this cluster's first gateway has port {first}, which cannot be changed")
            }
            _ => {}
        }
        self.gateways.truncate(usize::from(wanted));
        while self.gateways.len() < usize::from(wanted) {
            let port = match (config.gateway_port, self.gateways.last()) {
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::IpAddr;

    fn config(control_planes: Option<u8>, nodes: Option<u16>) -> HostConfig {
        HostConfig { control_planes, nodes, ..HostConfig::default() }
    }

    #[test]
    fn up_changes_only_what_was_asked() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&config(Some(3), None), |p| p).expect("new cluster");
        assert_eq!((spec.control_planes.len(), spec.nodes.len()), (3, 1));
        assert_eq!(spec.initial_members().as_deref(), Some("1,2,3"));
        assert_eq!(spec.servers(1)[0], "tls://127.0.0.1:4223");
        let before = spec.clone();
        spec.change(&config(None, None), |p| p).expect("again");
        assert_eq!(spec, before);
        spec.change(&config(None, Some(3)), |p| p).expect("more nodes");
        let names: Vec<_> = spec.nodes.iter().map(|n| n.name.as_str()).collect();
        assert_eq!(names, ["kubus", "kubus-m02", "kubus-m03"]);
        for (wrong, text) in [
            (config(Some(2), None), "--control-planes"),
            (config(Some(1), None), "--control-planes"),
            (config(None, Some(1)), "kubus node delete"),
        ] {
            let error = spec.change(&wrong, |p| p).expect_err("must be refused").to_string();
            assert!(error.contains(text), "{error}");
        }
    }

    #[test]
    fn hosts_have_their_own_part_of_a_cluster() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let mut spec = ClusterSpec::new("x".into());
        let config =
            HostConfig { address: Some(address("10.0.0.1")), node_name: Some("first".into()), ..HostConfig::default() };
        spec.change(&config, |port| port + 1).expect("the first host");
        assert_eq!(spec.control_planes, [ControlPlane::on_host(1, address("10.0.0.1"))]);
        assert_eq!(
            (spec.nodes[0].name.as_str(), spec.nodes.len(), spec.initial_members()),
            ("first", 1, Some("1".into()))
        );
        spec.control_planes.push(ControlPlane::on_host(4, address("10.0.0.2")));
        spec.change(&HostConfig::default(), |port| port).expect("again, with two control planes");
        spec.address = address("10.0.0.2");
        spec.joined = true;
        assert_eq!((spec.replica(), spec.initial_members()), (Some(4), None));
        assert_eq!(spec.gateway_names()[0].0, "gateway-4");
        assert_eq!(spec.servers(0), ["tls://10.0.0.2:4222", "tls://10.0.0.1:4222"]);
        for wrong in [address("0.0.0.0"), address("10.0.0.1"), address("127.0.0.1")] {
            let config = HostConfig { address: Some(wrong), ..HostConfig::default() };
            assert!(spec.change(&config, |port| port).expect_err("must be refused").to_string().contains("--address"));
        }
    }

    #[test]
    fn gateways_get_ports_and_keep_them() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&config(None, None), |p| p).expect("new cluster");
        assert_eq!(spec.gateways, [6443]);
        let gateways = |gateways, gateway_port| HostConfig { gateways, gateway_port, ..HostConfig::default() };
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
    fn a_deleted_nodes_name_is_free_again() {
        let mut spec = ClusterSpec::new("x".into());
        spec.change(&config(None, Some(3)), |p| p).expect("cluster");
        spec.nodes.remove(1);
        assert_eq!(spec.add_node().expect("a name"), "kubus-m02");
        assert!(spec.node_mut("nope").expect_err("no such node").to_string().contains("kubus-m03"));
        let mut joined = ClusterSpec { joined: true, ..spec };
        assert!(joined.add_node().is_err(), "another host may have that name");
        assert!(joined.change(&config(None, Some(4)), |p| p).is_err());
    }
}
