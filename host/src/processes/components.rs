//! The command lines of a host's processes.

use super::process::{Process, binary_path};
use super::{apiserver, gateway, ingress, nats};
use crate::config::settings::BuiltIn;
use crate::config::spec::ClusterSpec;
use crate::processes::federation;
use crate::{Home, Runtime};
use kubus_os::arp::Interface;
use kubus_proto::subject;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;

/// The process that runs all simulated nodes.
pub const SIM_PROCESS: &str = "nodeagent-sim";

/// All processes of this machine, in start order.
pub fn all(spec: &ClusterSpec, home: &Home) -> anyhow::Result<Vec<Process>> {
    // A worker needs no NATS server.
    let nats_server = if spec.is_control_plane() { nats::find_server()? } else { PathBuf::new() };
    let mut all = Vec::new();
    all.extend(spec.local().map(|one| nats_process(home, one.id, nats_server.clone())));
    all.extend(spec.local().map(|one| apiserver::process(spec, home, one.id)));
    if spec.awaits_vote {
        // The other components would query an API server that has no data yet.
        return Ok(all);
    }
    all.extend(gateway::processes(spec, home));
    if let Some(replica) = spec.replica() {
        all.extend([scheduler(spec, home, replica), controller_manager(spec, home, replica)]);
    }
    all.extend(ingress::process(spec, home));
    all.extend(federation::process(spec, home));
    match spec.runtime {
        Runtime::Docker => {
            all.extend(spec.nodes.iter().filter(|n| !n.stopped).map(|n| node_agent(spec, home, &n.name)))
        }
        Runtime::Sim if spec.nodes.is_empty() => {}
        Runtime::Sim => all.push(sim_agent(spec, home)),
    }
    Ok(all)
}

/// The scheduler or the controller manager, whose identity is its `name`.
fn elected(spec: &ClusterSpec, home: &Home, name: String, binary: &str, flags: Vec<String>) -> Process {
    let mut arguments = vec!["--credentials".to_owned(), home.credentials(&name).display().to_string()];
    arguments.extend(flags);
    arguments.extend(spec.has_sole_replicas().then(|| "--sole-replica".to_owned()));
    Process { name, program: binary_path(binary), arguments }
}

pub fn scheduler(spec: &ClusterSpec, home: &Home, replica: u64) -> Process {
    let flags = spec.settings.variables.scheduler_arguments();
    elected(spec, home, format!("scheduler-{replica}"), "kubus-scheduler", flags)
}

fn controller_manager(spec: &ClusterSpec, home: &Home, replica: u64) -> Process {
    let pairs = [
        ("--cluster-id", spec.id.clone()),
        ("--node-grace-ms", spec.node_grace_ms.to_string()),
        ("--cluster-signing-cert-file", home.pki("ca.crt").display().to_string()),
        ("--cluster-signing-key-file", home.pki("ca.key").display().to_string()),
    ];
    let mut flags: Vec<String> = pairs.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
    flags.extend(spec.network.controller_arguments(spec.address));
    // A process with hundreds of nodes can stall briefly and lose its connections.
    let runs_many_nodes = spec.runtime == Runtime::Sim && (spec.is_on_one_machine() || spec.nodes.len() > 1);
    flags.extend(runs_many_nodes.then(|| "--node-silence-only".to_owned()));
    flags.extend(spec.cluster_ingress_ports().map(|ports| format!("--ingress-ports={},{}", ports.http, ports.https)));
    // On a single machine, each node agent knows all gateways instead.
    let gateway = spec.gateways.first().filter(|_| !spec.is_on_one_machine());
    flags.extend(gateway.map(|port| format!("--gateway-port={port}")));
    flags.extend(spec.settings.if_disabled(BuiltIn::LoadBalancer, "--disable-load-balancer"));
    flags.extend(spec.settings.variables.controller_arguments());
    flags.extend(spec.settings.acme.arguments(home));
    let reserved: Vec<String> = reserved_addresses(spec).iter().map(ToString::to_string).collect();
    flags.extend((!reserved.is_empty()).then(|| format!("--reserved-addresses={}", reserved.join(","))));
    elected(spec, home, format!("controllers-{replica}"), "kubus-controllers", flags)
}

/// The addresses of the pool that no Service can have: the API's, and the first and last of this host's IPv4 subnets.
fn reserved_addresses(spec: &ClusterSpec) -> BTreeSet<IpAddr> {
    let pool = spec.settings.variables.pool();
    if pool.is_empty() {
        return BTreeSet::new();
    }
    let subnets = Interface::all().unwrap_or_default().into_iter().map(|interface| interface.address);
    let bounds =
        subnets.filter(|subnet| subnet.addr().is_ipv4()).flat_map(|subnet| [subnet.network(), subnet.broadcast()]);
    let candidates = bounds.chain(spec.network.api_address.map(IpAddr::V4));
    candidates.filter(|address| pool.iter().any(|range| range.contains(*address))).collect()
}

/// A node agent with the settings that all of this host's have, even if it runs none.
pub fn any_node_agent(spec: &ClusterSpec, home: &Home) -> Process {
    match spec.runtime {
        Runtime::Docker => node_agent(spec, home, spec.nodes.first().map_or(&spec.name, |node| &node.name)),
        Runtime::Sim => sim_agent(spec, home),
    }
}

/// The process of one NATS server.
fn nats_process(home: &Home, id: u64, program: PathBuf) -> Process {
    let arguments = vec!["-c".to_owned(), home.nats_config(id).display().to_string()];
    Process { name: format!("nats-{id}"), program, arguments }
}

/// The node agent of one node. The user's settings come last, so that they override other flags.
pub fn node_agent(spec: &ClusterSpec, home: &Home, node: &str) -> Process {
    let (name, own) = (format!("nodeagent-{node}"), spec.nodes.iter().find(|one| one.name == node));
    let text = |path: std::path::PathBuf| path.display().to_string();
    let arguments: Vec<String> = [
        ("--credentials", text(home.credentials(&subject::node_identity(node)))),
        ("--node", node.to_owned()),
        ("--runtime", "docker".to_owned()),
        ("--cluster", spec.id.clone()),
        ("--data-dir", text(home.data(&name))),
    ]
    .into_iter()
    // A workstation's disk may well be nearly full, so do not evict pods on disk pressure.
    .chain(spec.is_on_one_machine().then(|| ("--eviction-hard", "memory.available<100Mi".to_owned())))
    .chain((!spec.is_on_one_machine()).then(|| ("--node-ip", spec.address.to_string())))
    .chain(spec.public_address.map(|address| ("--public-address", address.to_string())))
    .chain(spec.docker_socket.clone().map(|socket| ("--docker-socket", text(socket))))
    .chain(own.and_then(|own| own.provider_id.clone()).map(|id| ("--provider-id", id)))
    .chain(spec.gateway_addresses().into_iter().map(|address| ("--gateway", address.to_string())))
    .flat_map(|(flag, value)| [flag.to_owned(), value])
    .chain(spec.network.node_arguments(spec.address))
    .chain(spec.is_behind_nat.then(|| "--behind-nat".to_owned()))
    .chain(own.is_some_and(|own| own.own_address).then(|| "--own-address".to_owned()))
    .chain((!spec.settings.seccomp_default).then(|| "--seccomp-default=false".to_owned()))
    .chain(spec.settings.variables.host_path_arguments())
    .chain(spec.settings.node_arguments())
    .collect();
    Process { name, program: binary_path("kubus-nodeagent"), arguments }
}

/// The node agent for all simulated nodes, which finds their credentials in one directory.
fn sim_agent(spec: &ClusterSpec, home: &Home) -> Process {
    let text = |path: std::path::PathBuf| path.display().to_string();
    let arguments = [
        ("--sim-credentials-dir", text(home.credentials_directory())),
        ("--runtime", "sim".to_owned()),
        ("--cluster", spec.id.clone()),
        ("--data-dir", text(home.data(SIM_PROCESS))),
    ];
    let arguments = arguments
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .chain(spec.has_slow_heartbeats().then(|| "--heartbeat-interval=10s".to_owned()))
        .chain(spec.settings.node_arguments())
        .collect();
    Process { name: SIM_PROCESS.to_owned(), program: binary_path("kubus-nodeagent"), arguments }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::HostConfig;

    #[test]
    fn the_node_agent_gets_the_saved_seccomp_default() {
        let (mut spec, home) = (ClusterSpec::new("c".to_owned()), Home::at("/home".into()));
        for is_default in [true, false] {
            spec.settings.seccomp_default = is_default;
            let arguments = node_agent(&spec, &home, "n").arguments;
            assert_eq!(arguments.contains(&"--seccomp-default=false".to_owned()), !is_default);
        }
    }

    #[test]
    fn large_cluster_gets_a_larger_quota_and_slow_heartbeats_unless_its_grace_period_is_short() {
        for (nodes, node_grace_ms, expected) in
            [(1_000, None, (10_000, false)), (1_001, None, (50_000, true)), (1_001, Some(10_000), (10_000, false))]
        {
            let mut spec = ClusterSpec::new("c".to_owned());
            let node_grace_ms = node_grace_ms.map(crate::config::value::Milliseconds);
            let config =
                HostConfig { runtime: Some(Runtime::Sim), nodes: Some(nodes), node_grace_ms, ..HostConfig::default() };
            spec.change(&config, |port| port).expect("a valid size");
            spec.change(&HostConfig::default(), |port| port).expect("no change");
            let is_slow =
                sim_agent(&spec, &Home::at("/home".into())).arguments.join(" ").contains("--heartbeat-interval=10s");
            assert_eq!((spec.node_grace_ms, is_slow), expected);
            assert_eq!(spec.settings.store_quota_bytes, (nodes > 1_000).then_some(3 << 30));
        }
    }
}
