//! The IPv4 nftables rules: the base table, and its contents for Services, pods and NetworkPolicy. A packet costs one
//! lookup, however many Services there are. Pure.
//! <https://wiki.nftables.org/wiki-nftables/index.php/Verdict_Maps_(vmaps)>

use super::access::HEALTH_PORTS;
use super::content::Content;
use super::firewall::PEER_MARK;
use super::frontend::Port;
use super::load_balancing::{INSIDE, INSIDE_EXTERNAL, INSIDE_NODE, MASQUERADE_MARK, NODE, OUTSIDE};
use super::marks::{self, OWN, SERVICE};
use super::policy::{PolicyChains, hold};
use super::policy_hooks;
use super::protocol::Protocol;
use super::sources;
use super::tunnel::{DEVICE, PORT};
use super::wireguard::DEVICES;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// Every address there is.
const EVERYTHING: &str = "0.0.0.0/0";
/// The set of the single addresses at which a host process has a port that a Service has at the others.
pub(super) const HOST_LISTENERS: &str = "host-listeners";
/// The start of the chain `input`.
pub(super) const INPUT_HOOK: &str = "type filter hook input priority -5; policy accept;";
/// Services on loopback need `route_localnet`, so other traffic to loopback must be dropped.
pub(super) const LOOPBACK_RULES: &str = "    iifname != \"lo\" ip daddr 127.0.0.0/8 ct status dnat accept
    iifname != \"lo\" ip daddr 127.0.0.0/8 ct state new,invalid drop";

/// Host addresses and ports that no Service may take over.
#[derive(Clone, Debug, Default)]
pub struct HostPorts {
    /// Addresses of the node.
    pub own: BTreeSet<Ipv4Addr>,
    /// Addresses of other hosts. Intercepting them could cut this node off from what runs there, such as NATS.
    pub others: BTreeSet<Ipv4Addr>,
    /// Ports that processes of the host listen on, at the node's addresses.
    pub taken: BTreeSet<(Protocol, u16)>,
}

impl HostPorts {
    /// Whether a Service may use this address and port.
    pub fn leaves(&self, address: Ipv4Addr, protocol: Protocol, port: u16) -> bool {
        let is_free = !self.own.contains(&address) || !self.taken.contains(&(protocol, port));
        is_free && !self.others.contains(&address)
    }
}

/// The rules for the ports of a Service.
pub(super) fn ports(ports: &[Port], host: &HostPorts) -> Content {
    let mut content = Content::default();
    for Port { frontend, cluster_backends, .. } in ports {
        let (protocol, port) = (frontend.protocol, frontend.port);
        let is_free = |address: &&Ipv4Addr| host.leaves(**address, protocol, port);
        let external = || frontend.external_addresses.iter().filter(is_free);
        let place = |address: &Ipv4Addr| format!("{address} . {protocol} . {port}");
        content.put("cluster_ips", frontend.cluster_addresses.iter().map(ToString::to_string));
        let to_external = if frontend.backends == *cluster_backends { INSIDE } else { INSIDE_EXTERNAL };
        for (entry_point, backends, keys) in [
            (INSIDE, &frontend.backends, frontend.cluster_addresses.iter().map(place).collect::<Vec<_>>()),
            (to_external, cluster_backends, external().map(place).collect()),
        ] {
            match backends.is_empty() {
                true => content.put("silent", keys),
                false => entry_point.add_backends(&mut content, frontend, backends, keys),
            }
        }
        OUTSIDE.add_backends(&mut content, frontend, &frontend.external_backends, external().map(place).collect());
        if frontend.external_backends.is_empty() {
            // Drop instead of reject if other nodes have endpoints, since a retransmission may reach one of them.
            let set = if cluster_backends.is_empty() { "refused" } else { "dropped" };
            content.put(set, external().map(place));
        }
        let free = frontend.node_ports.iter().filter(|port| !host.taken.contains(&(protocol, **port)));
        let free: Vec<String> = free.map(|port| format!("{protocol} . {port}")).collect();
        if frontend.keeps_source {
            INSIDE_NODE.add_backends(&mut content, frontend, cluster_backends, free.clone());
        }
        NODE.add_backends(&mut content, frontend, &frontend.external_backends, free);
        sources::guard(&mut content, frontend, host);
    }
    content
}

/// Redirects queries for the cluster DNS address `dns` to the node's DNS server.
pub fn dns(dns: Ipv4Addr, dns_port: u16) -> Content {
    let mut content = Content::default();
    for protocol in ["udp", "tcp"].into_iter().filter(|_| dns_port > 0) {
        let chain = format!("names-{protocol}");
        let redirect = format!("{protocol} dport 53 {} redirect to :{dns_port}", SERVICE.set());
        content.chains.insert(chain.clone(), vec![redirect]);
        content.put("services", [format!("{dns} . {protocol} . 53 : goto {chain}")]);
    }
    content
}

/// The sets of the node's pods. Their traffic is masqueraded unless it goes to `inside`, which is empty if Docker does
/// the masquerading.
pub fn pods(pods: &BTreeSet<Ipv4Addr>, inside: &BTreeSet<IpNet>) -> Content {
    let mut content = Content::default();
    content.put("pods", pods.iter().map(ToString::to_string));
    content.put("selves", pods.iter().map(|pod| format!("{pod} . {pod}")));
    match inside.is_empty() {
        true => content.put("inside", [EVERYTHING.to_owned()]),
        false => content.put("inside", inside.iter().filter(|range| range.addr().is_ipv4()).map(ToString::to_string)),
    }
    content
}

/// The NetworkPolicy chains, and the maps that send each pod's traffic to them.
pub fn policies(guards: &PolicyChains) -> Content {
    let mut content = Content { chains: guards.chains.clone(), ..Content::default() };
    for (map, pods) in [("arriving", &guards.ingress), ("leaving", &guards.egress), (hold::MAP, &guards.held)] {
        content.put(map, pods.iter().map(|(pod, chain)| format!("{pod} : goto {chain}")));
    }
    content
}

/// The script that protects loopback until the whole table is loaded.
pub(super) fn loopback_guard(table: &str) -> String {
    format!("table ip {table} {{\n  chain input {{\n    {INPUT_HOOK}\n{LOOPBACK_RULES}\n  }}\n}}\n")
}

/// The script that recreates the table with its base chains and empty sets.
///
/// The host picks a source address before DNAT, and the far side of the tunnel has no route back to it, so such traffic
/// is masqueraded. Other programs, such as WireGuard, set packet marks too, so the conntrack mark must match as well.
///
/// Packets to external IPs without a backend here are rejected or dropped. Otherwise they would loop between the router
/// and this host, which does not own the address.
pub fn base_table(table: &str, dns_port: u16) -> String {
    let names = match dns_port {
        0 => String::new(),
        port => format!("    meta l4proto {{ tcp, udp }} th dport {port} iifname != \"lo\" ip saddr != @pods drop\n"),
    };
    let backends: String =
        [INSIDE, OUTSIDE, NODE, INSIDE_NODE].iter().map(|entry_point| format!("  {}\n", entry_point.map())).collect();
    let spare = format!("ip daddr . meta l4proto . th dport @{HOST_LISTENERS} ip daddr != @cluster_ips accept");
    let (is_own, classify) = (OWN.test("=="), marks::chains("ip"));
    let held = hold::MAP;
    let policies = policy_hooks::chains("ip", &[]);
    let holds = hold::hooks("ip", "", &format!("meta l4proto {{ tcp, udp }} th dport {dns_port} accept"));
    format!(
        "add table ip {table}
delete table ip {table}
table ip {table} {{
  set pods {{ type ipv4_addr; }}
  set peers {{ type ipv4_addr; }}
  set cluster_ips {{ type ipv4_addr; }}
  set inside {{ type ipv4_addr; flags interval; }}
  set pod_cidrs {{ type ipv4_addr; flags interval; }}
  set selves {{ type ipv4_addr . ipv4_addr; }}
  set silent {{ type ipv4_addr . inet_proto . inet_service; }}
  set refused {{ type ipv4_addr . inet_proto . inet_service; }}
  set dropped {{ type ipv4_addr . inet_proto . inet_service; }}
  set {HOST_LISTENERS} {{ type ipv4_addr . inet_proto . inet_service; }}
  set {HEALTH_PORTS} {{ type inet_service; }}
  map services {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
  map external {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
  map node_ports {{ type inet_proto . inet_service : verdict; }}
  map inside_ports {{ type inet_proto . inet_service : verdict; }}
{backends}  map guarded {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
  map guarded_ports {{ type inet_proto . inet_service : verdict; }}
  map leaving {{ type ipv4_addr : verdict; }}
  map {held} {{ type ipv4_addr : verdict; }}
  map resolving {{ type ipv4_addr : verdict; }}
  map arriving {{ type ipv4_addr : verdict; }}
  map ingress_source {{ type gid : ipv4_addr; }}
  chain enter {{
    type filter hook prerouting priority -106; policy accept;
    ct state new {spare}
    ct state new ip daddr . meta l4proto . th dport vmap @guarded
    ct state new fib daddr type local meta l4proto . th dport vmap @guarded_ports
  }}
  chain enter_from_host {{
    type filter hook output priority -106; policy accept;
    ct state new {spare}
    ct state new ip daddr . meta l4proto . th dport vmap @guarded
  }}
  chain prerouting {{
    type nat hook prerouting priority -105; policy accept;
    {spare}
    ip saddr @pods ip daddr . meta l4proto . th dport vmap @services
    ip daddr . meta l4proto . th dport vmap @external
    ip saddr @pods fib daddr type local meta l4proto . th dport vmap @inside_ports
    fib daddr type local meta l4proto . th dport vmap @node_ports
  }}
  chain output {{
    type nat hook output priority -105; policy accept;
    {spare}
    ip daddr . meta l4proto . th dport vmap @services
    fib daddr type local meta l4proto . th dport vmap @inside_ports
    fib daddr type local meta l4proto . th dport vmap @node_ports
  }}
  chain postrouting {{
    type nat hook postrouting priority 95; policy accept;
    {is_own} meta mark and {MASQUERADE_MARK:#x} == {MASQUERADE_MARK:#x} masquerade
    ip saddr . ip daddr @selves masquerade
    ip saddr @pods ip daddr != @inside masquerade
    ip saddr 127.0.0.0/8 oifname != \"lo\" {is_own} masquerade
    oifname \"{DEVICE}\" fib saddr type local ct status dnat masquerade
    oifname \"{DEVICES}\" fib saddr type local ct status dnat masquerade
    ip daddr @pod_cidrs ip daddr != @pods snat to meta skgid map @ingress_source
  }}
  chain input {{
    {INPUT_HOOK}
{names}{LOOPBACK_RULES}
    udp dport {PORT} ip saddr @peers meta mark set meta mark or {PEER_MARK:#x}
  }}
  chain resolve {{
    type filter hook input priority -4; policy accept;
    meta l4proto {{ tcp, udp }} th dport {dns_port} ct state != established ip saddr vmap @resolving
  }}
  chain forward {{
    type filter hook forward priority -5; policy accept;
    ct state new ip saddr @pods ip daddr . meta l4proto . th dport @silent reject
    ct state new ip saddr @pods ip daddr @cluster_ips reject
    ct state new ip daddr . meta l4proto . th dport @refused reject
    ct state new ip daddr . meta l4proto . th dport @dropped drop
  }}
{policies}{holds}{classify}  chain refuse {{
    type filter hook output priority -5; policy accept;
    ct state new ip daddr . meta l4proto . th dport @silent reject
    ct state new ip daddr @cluster_ips reject
  }}
}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::super::frontend::Frontend;
    use super::*;
    use std::net::SocketAddrV4;

    fn service(backends: &[&str]) -> Frontend {
        let backends: Vec<SocketAddrV4> = backends.iter().map(|backend| backend.parse().expect("address")).collect();
        Frontend {
            name: "default/web/tcp-80".into(),
            protocol: Protocol::Tcp,
            port: 80,
            cluster_addresses: vec![Ipv4Addr::new(10, 96, 0, 7)],
            node_ports: vec![30_080, 22],
            external_backends: backends.clone(),
            backends,
            ..Frontend::default()
        }
    }

    fn rules(frontends: &[Frontend]) -> Content {
        let host = HostPorts {
            own: [Ipv4Addr::new(192, 0, 2, 1)].into(),
            others: [Ipv4Addr::new(192, 0, 2, 2)].into(),
            taken: [(Protocol::Tcp, 22), (Protocol::Udp, 30_080)].into(),
        };
        ports(&frontends.iter().cloned().map(Port::from).collect::<Vec<_>>(), &host)
    }

    fn whole(frontends: &[Frontend]) -> String {
        rules(frontends).after(&Content::default(), "t")
    }

    #[test]
    fn a_change_touches_only_what_changed() {
        let (before, after) =
            (rules(&[service(&["10.0.0.1:8080"])]), rules(&[service(&["10.0.0.1:8080", "10.0.0.2:8080"])]));
        assert_eq!(after.after(&after, "t"), "");
        let script = after.after(&before, "t");
        let lines: Vec<&str> = script.lines().collect();
        let chains = lines.iter().filter(|line| line.contains(" chain ")).count();
        // Both entrances have chains for two backends now, and none for one.
        assert_eq!((chains, lines.len()), (8, 18), "{script}");
        assert!(
            script.contains("add element ip t backends { 10.96.0.7 . tcp . 80 . 0x4b000001 : 10.0.0.2 . 8080 }"),
            "{script}"
        );
        assert!(script.contains("numgen random mod 2 offset 0x4b000000 dnat"), "{script}");
        let gone = rules(&[]).after(&after, "t");
        assert!(gone.contains("delete element ip t services { 10.96.0.7 . tcp . 80 }"), "{gone}");
        assert!(gone.contains("delete chain ip t inside-tcp-2"), "{gone}");
    }

    #[test]
    fn pods_have_their_own_addresses_within_the_cluster() {
        let plain = pods(&BTreeSet::new(), &BTreeSet::new());
        assert_eq!(plain.after(&Content::default(), "t"), "add element ip t inside { 0.0.0.0/0 }\n");
        let ranges = ["10.244.0.0/24", "192.0.2.1/32"].map(|range| range.parse().expect("a range"));
        let own = pods(&[Ipv4Addr::new(10, 244, 0, 2)].into(), &ranges.into());
        let expected = "delete element ip t inside { 0.0.0.0/0 }\nadd element ip t inside { 10.244.0.0/24, 192.0.2.1/32 }\n\
                        add element ip t pods { 10.244.0.2 }\nadd element ip t selves { 10.244.0.2 . 10.244.0.2 }\n";
        assert_eq!(own.after(&plain, "t"), expected);
    }

    #[test]
    fn a_port_of_the_host_stays_the_hosts() {
        let ssh = Frontend {
            name: "default/ssh/tcp-22".into(),
            port: 22,
            node_ports: vec![22],
            external_addresses: vec![Ipv4Addr::new(192, 0, 2, 1), Ipv4Addr::new(198, 51, 100, 1)],
            ..service(&["10.0.0.1:8080"])
        };
        let script = whole(&[service(&["10.0.0.1:8080"]), ssh]);
        assert!(script.contains("tcp . 30080 : goto node-tcp-1"), "{script}");
        assert!(script.contains("external { 198.51.100.1 . tcp . 22 : goto outside-tcp-1 }"), "{script}");
        assert!(!script.contains("{ tcp . 22 ") && !script.contains("192.0.2.1 . tcp . 22"), "{script}");
    }

    #[test]
    fn an_address_of_another_host_is_never_taken() {
        let addresses = [Ipv4Addr::new(192, 0, 2, 2), Ipv4Addr::new(198, 51, 100, 1)];
        for backends in [&[][..], &["10.0.0.1:8080"]] {
            let bus = Frontend { port: 4_222, external_addresses: addresses.into(), ..service(backends) };
            let script = whole(&[bus]);
            assert!(script.contains("198.51.100.1 . tcp . 4222"), "{script}");
            assert!(!script.contains("192.0.2.2"), "{script}");
        }
        // Connections that are there go on, whatever is said of their addresses.
        let frame = base_table("t", 0);
        let mut refusals = frame.lines().filter(|line| line.ends_with("reject"));
        assert!(refusals.all(|line| line.trim().starts_with("ct state new ")), "{frame}");
    }

    #[test]
    fn the_hosts_own_packets_find_their_way_and_loopback_is_its_own() {
        let frame = base_table("t", 5_353);
        let (_, input) = frame.split_once("chain input {").expect("a chain");
        let rules: Vec<&str> = input.lines().skip(2).take_while(|line| line.trim() != "}").map(str::trim).collect();
        let expected = [
            "meta l4proto { tcp, udp } th dport 5353 iifname != \"lo\" ip saddr != @pods drop",
            "iifname != \"lo\" ip daddr 127.0.0.0/8 ct status dnat accept",
            "iifname != \"lo\" ip daddr 127.0.0.0/8 ct state new,invalid drop",
            "udp dport 4790 ip saddr @peers meta mark set meta mark or 0x2000",
        ];
        assert_eq!(rules, expected);
        let tunnel = "    oifname \"kubus-vxlan\" fib saddr type local ct status dnat masquerade\n";
        assert!(frame.contains(tunnel), "what it says through the tunnel comes from its address there:\n{frame}");
    }

    #[test]
    fn nobody_behind_a_service_is_a_refusal() {
        let script = whole(&[service(&[])]);
        assert!(script.contains("add element ip t silent { 10.96.0.7 . tcp . 80 }"), "{script}");
    }

    #[test]
    fn packets_to_addresses_that_lead_nowhere_end_here() {
        let outside = |backends: &[&str]| Frontend {
            external_addresses: vec![Ipv4Addr::new(198, 51, 100, 1)],
            external_backends: Vec::new(),
            ..service(backends)
        };
        // Only other nodes have endpoints, and `externalTrafficPolicy: Local` excludes them.
        let local = whole(&[outside(&["10.0.0.1:8080"])]);
        assert!(local.contains("add element ip t dropped { 198.51.100.1 . tcp . 80 }"), "{local}");
        assert!(!local.contains(" t silent ") && !local.contains(" t external "), "{local}");
        assert!(whole(&[outside(&[])]).contains("t refused { 198.51.100.1 . tcp . 80 }"));
        let inside = whole(&[service(&[])]);
        assert!(!inside.contains(" t refused ") && !inside.contains(" t dropped "), "{inside}");
    }

    #[test]
    fn local_policies_do_not_restrict_inside_clients_of_external_addresses_and_node_ports() {
        let external_addresses = vec![Ipv4Addr::new(198, 51, 100, 1)];
        let frontend = Frontend { external_addresses, keeps_source: true, ..service(&[]) };
        let port = Port { cluster_backends: service(&["10.0.1.1:8080"]).backends, ..frontend.into() };
        let script = ports(&[port], &HostPorts::default()).after(&Content::default(), "t");
        for part in [
            "silent { 10.96.0.7 . tcp . 80 }",
            "cluster_ips { 10.96.0.7 }",
            "dropped { 198.51.100.1 . tcp . 80 }",
            "services { 198.51.100.1 . tcp . 80 : goto to-external-tcp-1 }",
            "tcp . 30080 : goto to-node-tcp-1",
        ] {
            assert!(script.contains(part), "{part} in\n{script}");
        }
        assert!(!script.contains(" t node_ports "), "{script}");
    }

    #[test]
    fn a_client_stays_with_its_backend() {
        let affinity_rules =
            |seconds| Frontend { affinity_s: Some(seconds), ..service(&["10.0.0.1:8080", "10.0.0.2:8080"]) };
        let script = whole(&[affinity_rules(60)]);
        for part in [
            "ip saddr @clients-60-default/web/tcp-80/10.0.0.1-8080 goto backend-default/web/tcp-80/10.0.0.1-8080",
            "update @clients-60-default/web/tcp-80/10.0.0.2-8080 { ip saddr }",
            "timeout 60s",
        ] {
            assert!(script.contains(part), "{part} in\n{script}");
        }
        let longer = rules(&[affinity_rules(90)]).after(&rules(&[affinity_rules(60)]), "t");
        assert!(longer.contains("timeout 90s") && longer.contains("delete set ip t clients-60-"), "{longer}");
    }
}
