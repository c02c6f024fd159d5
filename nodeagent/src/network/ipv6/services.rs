//! The IPv6 ports and backends of Services. Pure.

use crate::network::conntrack::Backends;
use crate::network::protocol::Protocol;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kubus_proto::endpoints::Endpoints;
use std::collections::BTreeSet;
use std::net::{Ipv6Addr, SocketAddr, SocketAddrV6};

/// One port of a service at its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The service's address.
    pub address: Ipv6Addr,
    /// Protocol of the port.
    pub protocol: Protocol,
    /// Port at the address.
    pub number: u16,
    /// Its usable endpoints.
    pub backends: Vec<SocketAddrV6>,
    /// It has `sessionAffinity: ClientIP`.
    pub is_faithful: bool,
}

/// The Service's IPv6 cluster IP.
pub fn address(service: &Service) -> Option<Ipv6Addr> {
    service.spec.as_ref()?.cluster_ips.iter().flatten().find_map(|address| address.parse().ok())
}

/// The ports of a service that has the slices `behind`, for the node with that name.
pub fn ports(service: &Service, behind: &[&EndpointSlice], node: &str) -> Vec<Port> {
    let (Some(address), Some(spec)) = (address(service), &service.spec) else { return Vec::new() };
    let near = (spec.internal_traffic_policy.as_deref() == Some("Local")).then_some(node);
    ports_at(address, spec, behind, near)
}

/// A Service's ports at `address`, with only the backends on the node `near`, if given.
pub(super) fn ports_at(
    address: Ipv6Addr,
    spec: &ServiceSpec,
    behind: &[&EndpointSlice],
    near: Option<&str>,
) -> Vec<Port> {
    let port = |port: &ServicePort| {
        Some(Port {
            address,
            protocol: Protocol::of(port.protocol.as_deref())?,
            number: u16::try_from(port.port).ok()?,
            backends: backends(behind, port, near),
            is_faithful: spec.session_affinity.as_deref() == Some("ClientIP"),
        })
    };
    spec.ports.iter().flatten().filter_map(port).collect()
}

/// The usable endpoints of a port; only those on the node `near`, if given.
fn backends(slices: &[&EndpointSlice], port: &ServicePort, near: Option<&str>) -> Vec<SocketAddrV6> {
    let is_near = |endpoint: &Endpoint| near.is_none() || endpoint.node_name.as_deref() == near;
    let found = Endpoints::find(slices, port.name.as_deref(), port.protocol.as_deref(), is_near);
    found.serving().into_iter().map(|(address, port)| SocketAddrV6::new(address, port, 0, 0)).collect()
}

/// The backends of the UDP ports among these.
pub fn datagrams(ports: &[Port]) -> Backends {
    let taking = ports.iter().filter(|port| port.protocol == Protocol::Udp);
    let led = |port: &Port| {
        let backends = port.backends.iter().copied().map(SocketAddr::from);
        (SocketAddr::from((port.address, port.number)), backends.collect())
    };
    taking.map(led).collect()
}

/// The backends of the TCP and SCTP ports among these.
pub(super) fn streams(ports: &[Port]) -> BTreeSet<SocketAddr> {
    let streams = ports.iter().filter(|port| port.protocol != Protocol::Udp);
    streams.flat_map(|port| &port.backends).copied().map(SocketAddr::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn datagrams_are_led_to_their_backends() {
        let port = |protocol| Port {
            address: "fd00:96::7".parse().expect("an address"),
            protocol,
            number: 53,
            backends: vec!["[fd00::1]:5353".parse().expect("an address")],
            is_faithful: false,
        };
        let address = |text: &str| -> SocketAddr { text.parse().expect("an address") };
        let expected: Backends = [(address("[fd00:96::7]:53"), [address("[fd00::1]:5353")].into())].into();
        assert_eq!(datagrams(&[port(Protocol::Udp), port(Protocol::Tcp)]), expected);
    }

    #[test]
    fn ready_pods_answer_and_else_those_that_end() {
        let ready = json!({"addresses": ["fd00::1"], "nodeName": "n1"});
        let far = json!({"addresses": ["fd00::2"], "nodeName": "n2"});
        let ending = json!({"addresses": ["fd00::3"], "nodeName": "n1",
            "conditions": {"ready": false, "serving": true, "terminating": true}});
        let gone = json!({"addresses": ["fd00::4"], "nodeName": "n1", "conditions": {"ready": false}});
        for (policy, endpoints, expected) in [
            ("Cluster", vec![&ready, &far, &ending, &gone], vec!["[fd00::1]:8080", "[fd00::2]:8080"]),
            ("Local", vec![&ready, &far, &ending, &gone], vec!["[fd00::1]:8080"]),
            ("Cluster", vec![&ending, &gone], vec!["[fd00::3]:8080"]),
            ("Local", vec![&far], vec![]),
        ] {
            let spec = json!({"clusterIPs": ["10.96.0.7", "fd00:96::7"], "internalTrafficPolicy": policy,
                "ports": [{"port": 80}, {"name": "other", "port": 81}]});
            let service: Service = serde_json::from_value(json!({"spec": spec})).expect("a service");
            let slice: Value = json!({"metadata": {}, "addressType": "IPv6", "endpoints": endpoints,
                "ports": [{"name": "", "port": 8080, "protocol": "TCP"}]});
            let slice: EndpointSlice = serde_json::from_value(slice).expect("a slice");
            let found = ports(&service, &[&slice], "n1");
            let texts: Vec<String> = found[0].backends.iter().map(ToString::to_string).collect();
            assert_eq!(
                (texts, found[0].number, found[0].protocol),
                (expected.iter().map(|e| (*e).to_owned()).collect(), 80, Protocol::Tcp)
            );
            assert!(found[1].backends.is_empty());
        }
    }
}
