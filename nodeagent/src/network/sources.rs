//! Enforces `loadBalancerSourceRanges`. Pure.
//! <https://kubernetes.io/docs/tasks/access-application-cluster/create-external-load-balancer/>

use super::content::Content;
use super::family::Family;
use super::frontend::Frontend;
use super::rules::HostPorts;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::ServiceSpec;
use std::net::IpAddr;

/// The allowed clients, and the addresses at which they are checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sources {
    /// Aggregated client CIDRs. Empty if the Service lists only those of the other family.
    pub allowed: Vec<IpNet>,
    /// Load balancer IPs that every node intercepts.
    pub addresses: Vec<IpAddr>,
    /// The node is the load balancer, so the Service port on its own addresses is checked too.
    pub is_node: bool,
}

impl Sources {
    /// The restriction for the load balancer's `addresses`; `None` if all clients are allowed.
    pub fn of(spec: &ServiceSpec, family: Family, addresses: Vec<IpAddr>, is_node: bool) -> Option<Self> {
        let ranges = spec.load_balancer_source_ranges.as_deref().filter(|ranges| !ranges.is_empty())?;
        let ranges = ranges.iter().filter_map(|range| range.trim().parse::<IpNet>().ok());
        let ranges = ranges.filter(|range| family.has(range.addr()));
        let allowed = IpNet::aggregate(&ranges.map(|range| range.trunc()).collect());
        let is_open = allowed.iter().any(|range| range.prefix_len() == 0);
        (!is_open).then_some(Self { allowed, addresses, is_node })
    }
}

/// Drops new connections from other clients, except to the host's own ports. As in Kubernetes, node ports stay open.
pub fn guard(content: &mut Content, frontend: &Frontend, host: &HostPorts) {
    let Some(sources) = &frontend.sources else { return };
    let (name, protocol, port) = (&frontend.name, frontend.protocol, frontend.port);
    let chain = format!("sources-{name}");
    let ranges: Vec<String> = sources.allowed.iter().map(ToString::to_string).collect();
    let allowed = (!ranges.is_empty()).then(|| format!("{} saddr {{ {} }} accept", frontend.family, ranges.join(", ")));
    content.chains.insert(chain.clone(), allowed.into_iter().chain(["drop".to_owned()]).collect());
    let addresses = sources.addresses.iter().filter(|address| host.leaves(**address, protocol, port));
    content.put("guarded", addresses.map(|address| format!("{address} . {protocol} . {port} : goto {chain}")));
    let is_node = sources.is_node && !host.taken.contains(&(protocol, port));
    content.put("guarded_ports", is_node.then(|| format!("{protocol} . {port} : goto {chain}")));
}

#[cfg(test)]
mod tests {
    use super::super::protocol::Protocol;
    use super::*;
    use std::collections::BTreeSet;
    use std::net::Ipv4Addr;

    fn sources(ranges: &[&str]) -> Option<Sources> {
        let ranges = Some(ranges.iter().map(|range| (*range).to_owned()).collect());
        let spec = ServiceSpec { load_balancer_source_ranges: ranges, ..ServiceSpec::default() };
        Sources::of(&spec, Family::Ipv4, vec![IpAddr::from([192, 0, 2, 1])], true)
    }

    #[test]
    fn clients_in_the_ranges_come_in() {
        assert_eq!((sources(&[]), sources(&["10.0.0.0/8", "0.0.0.0/0"])), (None, None));
        let frontend = |ranges| Frontend {
            name: "a/web/tcp-80".into(),
            protocol: Protocol::Tcp,
            port: 80,
            sources: sources(ranges),
            ..Frontend::default()
        };
        for (ranges, rules) in [
            (
                &["10.1.0.0/16", "10.0.0.0/8", "198.51.100.7/32"][..],
                "ip saddr { 10.0.0.0/8, 198.51.100.7/32 } accept\ndrop",
            ),
            (&["fd00::/8"], "drop"),
        ] {
            let mut content = Content::default();
            guard(&mut content, &frontend(ranges), &HostPorts::default());
            assert_eq!(content.chains["sources-a/web/tcp-80"].join("\n"), rules);
            let place = "192.0.2.1 . tcp . 80 : goto sources-a/web/tcp-80".to_owned();
            assert_eq!(content.sets["guarded"], [place].into());
            assert_eq!(content.sets["guarded_ports"].len(), 1);
        }
        let (own, taken) = ([Ipv4Addr::new(192, 0, 2, 1)].into(), [(Protocol::Tcp, 80)].into());
        let ssh = HostPorts { own, taken, ..HostPorts::default() };
        let mut content = Content::default();
        guard(&mut content, &frontend(&["10.0.0.0/8"]), &ssh);
        assert!(content.sets.values().all(BTreeSet::is_empty), "the host's own port is not guarded");
    }
}
