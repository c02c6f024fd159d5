//! Reports what other machines can reach or read although nobody published it, and Ingress ports that they cannot reach.

use crate::Runtime;
use crate::config::HostConfig;
use crate::config::backend::is_public;
use crate::config::spec::ClusterSpec;
use crate::progress::{print_line, summary};
use kubus_proto::json::{items, text};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};

const ENCRYPT: &str = "install wireguard-tools, and run on every host: kubus up --network-backend wireguard";

/// The problem of a cluster whose list of `nodes` has several public addresses, and that does not use WireGuard.
pub fn unencrypted(spec: &ClusterSpec, nodes: &[Value]) -> Option<String> {
    let addresses = nodes.iter().flat_map(|node| items(&node["status"]["addresses"]));
    let internal = addresses.filter(|entry| entry["type"] == "InternalIP").map(|entry| text(&entry["address"]));
    let public: BTreeSet<&str> = internal.filter(|address| address.parse().is_ok_and(is_public)).collect();
    let public: Vec<String> = public.into_iter().map(str::to_owned).collect();
    (spec.sends_plain_traffic() && public.len() > 1).then(|| {
        format!(
            "pod traffic between the public addresses {} is not encrypted or authenticated; {ENCRYPT}",
            summary(&public)
        )
    })
}

/// Prints the settings that may be intended, and so do not make the cluster unhealthy.
pub fn print_notes(spec: &ClusterSpec) {
    for note in notes(spec) {
        print_line!("Note: {note}\n");
    }
}

fn notes(spec: &ClusterSpec) -> Vec<String> {
    let mut notes = Vec::new();
    if spec.runtime != Runtime::Docker {
        return notes;
    }
    if spec.is_on_one_machine() && !spec.network.is_private {
        let ports = "node ports, load balancers and host ports";
        notes.push(format!(
            "other machines can reach this cluster's {ports}; to close them, run: kubus up --publish=false"
        ));
    } else if spec.network.pod_access_from.is_none() {
        let command = "run on every host: kubus up --pod-access-from ''";
        notes.push(format!("any machine on this host's networks can connect to its pods; to close them, {command}"));
    }
    if let Some(ports) = spec.ingress.filter(|ports| ports.http != 80 && spec.settings.acme.is_on()) {
        notes.push(format!(
            "HTTP-01 challenges arrive on port 80, but the Ingress controller has port {}; forward port 80, or free it and run: \
             kubus up --ingress-http-port 80",
            ports.http
        ));
    }
    notes
}

/// The warnings of `kubus up` and `kubus join` about a host that changes from `before` to `planned`.
pub fn warnings(before: &ClusterSpec, planned: &ClusterSpec, config: &HostConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    if planned.sends_plain_traffic() && is_public(planned.address) && (planned.joined || config.address.is_some()) {
        warnings
            .push(format!("{} is public, and pod traffic to other hosts is not encrypted; {ENCRYPT}", planned.address));
    }
    let has_pool = config.load_balancer_pool.as_ref().is_some_and(|pool| !pool.is_empty());
    if has_pool && planned.network.is_private && planned.runtime == Runtime::Docker {
        warnings.push("--load-balancer-pool: other machines reach these addresses only with --publish".to_owned());
    }
    warnings.extend(busy_ports(before, planned, config));
    warnings
}

/// On loopback, another port is no surprise: the user reads it from the output.
fn faces_clients(spec: &ClusterSpec) -> bool {
    let is_on_loopback = spec.network.ingress_address.is_some_and(|address| address.is_loopback());
    spec.ingress.is_some() && (!is_on_loopback || spec.settings.acme.is_on())
}

fn busy_ports(before: &ClusterSpec, planned: &ClusterSpec, config: &HostConfig) -> Vec<String> {
    let Some(ports) = planned.ingress.filter(|_| faces_clients(planned)) else { return Vec::new() };
    let is_first_use = !faces_clients(before) || (planned.settings.acme.is_on() && !before.settings.acme.is_on());
    let everywhere: Vec<IpAddr> = vec![Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let addresses = planned.network.ingress_address.map_or(everywhere, |address| vec![address]);
    let mut warnings = Vec::new();
    for (flag, usual, port, requested) in [
        ("--ingress-http-port", 80, ports.http, config.ingress_http_port),
        ("--ingress-https-port", 443, ports.https, config.ingress_https_port),
    ] {
        let is_busy = |address: &IpAddr| {
            TcpListener::bind((*address, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
        };
        if is_first_use && port != usual && requested.is_none() {
            let cause = if before.ingress.is_none() { ", which is in use or not permitted" } else { "" };
            warnings.push(format!(
                "the Ingress controller has port {port}, but browsers and ACME CAs use port {usual}{cause}. \
                 Once that is free (see: ss -ltnp), run: kubus up {flag} {usual}"
            ));
        }
        // The controller itself may have its earlier ports open.
        if before.ingress.is_none_or(|old| ![old.http, old.https].contains(&port)) && addresses.iter().any(is_busy) {
            warnings.push(format!(
                "the Ingress controller cannot open port {port} while another process has it at one of this host's addresses. \
                 Stop that process (see: ss -ltnp), or set --ingress-address or {flag}"
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::network::NetworkSpec;
    use crate::config::tests::{from_flags, spec_of};
    use serde_json::json;

    #[test]
    fn only_plain_traffic_between_public_addresses_is_a_problem() {
        for (backend, second, expected) in [
            ("vxlan", "203.0.113.2", true),
            ("host-gw", "203.0.113.2", true),
            ("wireguard", "203.0.113.2", false),
            ("vxlan", "203.0.113.1", false),
            ("vxlan", "100.64.0.2", false),
        ] {
            let spec = spec_of(&format!("{{address: 203.0.113.1, network-backend: {backend}}}")).expect("valid");
            let node = |address| json!({"status": {"addresses": [{"type": "InternalIP", "address": address}]}});
            let nodes = [node("203.0.113.1"), node(second)];
            assert_eq!(unencrypted(&spec, &nodes).is_some(), expected, "{backend} {second}");
        }
    }

    #[test]
    fn existing_cluster_stays_open_until_the_named_command_closes_it() {
        for file in ["{}", "address: 10.0.0.1"] {
            let new = spec_of(file).expect("valid");
            assert!(notes(&new).is_empty());
            let mut spec = new.clone();
            spec.network = NetworkSpec { is_private: false, pod_access_from: None, ..spec.network };
            spec.change(&HostConfig::default(), |port| port).expect("valid");
            let note = notes(&spec).concat();
            let (_, flags) = note.split_once("kubus up ").expect("a command");
            spec.change(&from_flags(&flags.replace(" ''", "=")).expect(flags), |port| port).expect("valid");
            assert_eq!(spec, new);
        }
    }

    #[test]
    fn substitute_for_port_80_is_reported_once() {
        let config = from_flags("--address 10.0.0.1").expect("valid");
        let before = ClusterSpec::new("c".to_owned());
        let mut planned = before.clone();
        planned.change(&config, |port| if port == 80 { 20_000 } else { port }).expect("valid");
        assert!(warnings(&before, &planned, &config).concat().contains("kubus up --ingress-http-port 80"));
        assert!(warnings(&planned, &planned, &config).is_empty());
    }
}
