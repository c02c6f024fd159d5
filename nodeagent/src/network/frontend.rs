//! Computes each Service port's addresses and ready backends for one node. Pure.

use super::content;
use super::family::Family;
use super::health::Health;
use super::protocol::Protocol;
use super::services::is_proxied;
use super::sources::Sources;
use super::topology::Scope;
use k8s_openapi::api::core::v1::{Service, ServicePort, ServiceSpec};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use kubus_proto::endpoints::{Endpoints, is_ready};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Default session affinity timeout.
const AFFINITY_DEFAULT_S: u32 = 10_800;

/// One port of one Service, in one IP family.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontend {
    /// A unique name, such as `default/board/tcp-http`.
    pub name: String,
    /// The family of all its addresses.
    pub family: Family,
    /// Protocol of the port.
    pub protocol: Protocol,
    /// The Service port.
    pub port: u16,
    /// Cluster IPs.
    pub cluster_addresses: Vec<IpAddr>,
    /// External and load balancer IPs, which every node intercepts.
    pub external_addresses: Vec<IpAddr>,
    /// Ports on the node's own addresses.
    pub node_ports: Vec<u16>,
    /// Session affinity timeout in seconds.
    pub affinity_s: Option<u32>,
    /// Backends for clients in the cluster.
    pub backends: Vec<SocketAddr>,
    /// Backends for clients outside.
    pub external_backends: Vec<SocketAddr>,
    /// The source IP of external clients is preserved.
    pub keeps_source: bool,
    /// `loadBalancerSourceRanges`; `None` allows all clients.
    pub sources: Option<Sources>,
}

/// A [`Frontend`] with the endpoints that its traffic policies may exclude.
#[derive(Clone, Debug)]
pub(super) struct Port {
    pub frontend: Frontend,
    /// Backends on all nodes. Clients in the cluster reach them at external addresses and node ports.
    pub cluster_backends: Vec<SocketAddr>,
    /// The endpoints that may keep their UDP flows, including terminating ones. Empty for other protocols.
    pub serving: BTreeSet<SocketAddr>,
}

impl Port {
    /// The backends that new TCP or SCTP connections may reach, some of them more than once.
    pub fn stream_backends(&self) -> impl Iterator<Item = SocketAddr> {
        let all = self.cluster_backends.iter().chain(&self.frontend.backends).chain(&self.frontend.external_backends);
        all.filter(|_| self.frontend.protocol != Protocol::Udp).copied()
    }
}

impl From<Frontend> for Port {
    fn from(frontend: Frontend) -> Self {
        let serving = frontend.backends.iter().copied().collect();
        Self { cluster_backends: frontend.backends.clone(), serving, frontend }
    }
}

/// The name, addresses and zone of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeLocation<'a> {
    /// Its name.
    pub node: &'a str,
    /// Its addresses.
    pub addresses: &'a BTreeSet<Ipv4Addr>,
    /// Its zone; empty if it has none.
    pub zone: &'a str,
}

/// The ports of every Service that has a cluster IP of `family`, with all their endpoints.
pub(super) fn ports<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    slices: &BTreeMap<(String, String), Vec<&EndpointSlice>>,
    place: NodeLocation<'_>,
    family: Family,
) -> Vec<Port> {
    let mut all = Vec::new();
    for service in services {
        let (namespace, name) = (text(&service.metadata.namespace), text(&service.metadata.name));
        let Some(spec) = service.spec.as_ref().filter(|_| is_proxied(service)) else { continue };
        let cluster_addresses = addresses(family, spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip));
        if cluster_addresses.is_empty() {
            continue;
        }
        let slices = &proxied_slices(slices, namespace, name);
        let balanced = balanced(service);
        // Node ports and `externalIPs` must leave the hosts' own addresses and ports alone, which are known only for IPv4.
        let knows_hosts = family == Family::Ipv4;
        let is_own = |ip: &str| ip.parse().is_ok_and(|ip: Ipv4Addr| place.addresses.contains(&ip));
        let is_entry_point = knows_hosts && balanced.iter().any(|(ip, _)| is_own(ip));
        let external_ips = spec.external_ips.as_deref().unwrap_or_default();
        let external_ips = if knows_hosts { external_ips } else { &[] };
        let taken_anywhere = || balanced.iter().filter(|(_, is_left)| !is_left).map(|(ip, _)| *ip);
        for port in spec.ports.iter().flatten() {
            let Some(protocol) = Protocol::of(port.protocol.as_deref()) else { continue };
            let all_backends = backends(slices, port, family, &place, false);
            let local = || backends(slices, port, family, &place, true);
            let inside_local = spec.internal_traffic_policy.as_deref() == Some("Local");
            let outside_local = spec.external_traffic_policy.as_deref() == Some("Local");
            let port_name = port.name.clone().unwrap_or_else(|| port.port.to_string());
            let frontend = Frontend {
                name: content::name(&format!("{namespace}/{name}/{protocol}-{port_name}")),
                port: number(port.port),
                cluster_addresses: cluster_addresses.clone(),
                external_addresses: addresses(family, external_ips.iter().chain(taken_anywhere())),
                node_ports: if knows_hosts { node_ports(spec, port, is_entry_point) } else { Vec::new() },
                affinity_s: affinity(spec),
                backends: if inside_local { local() } else { all_backends.clone() },
                external_backends: if outside_local { local() } else { all_backends.clone() },
                keeps_source: outside_local,
                sources: Sources::of(spec, family, addresses(family, taken_anywhere()), is_entry_point),
                family,
                protocol,
            };
            let serving = if protocol == Protocol::Udp { serving(slices, port, family) } else { BTreeSet::new() };
            all.push(Port { frontend, cluster_backends: all_backends, serving });
        }
    }
    all
}

fn proxied_slices<'a>(
    slices: &BTreeMap<(String, String), Vec<&'a EndpointSlice>>,
    namespace: &str,
    name: &str,
) -> Vec<&'a EndpointSlice> {
    let all = slices.get(&(namespace.to_owned(), name.to_owned())).into_iter().flatten();
    all.copied().filter(|slice| is_proxied(*slice)).collect()
}

fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or_default()
}

fn number(port: i32) -> u16 {
    u16::try_from(port).unwrap_or_default()
}

/// The protocol in lower case, as in SRV names and environment variables.
pub fn protocol(port: &ServicePort) -> String {
    port.protocol.as_deref().unwrap_or("TCP").to_lowercase()
}

fn addresses<'a>(family: Family, all: impl Iterator<Item = &'a String>) -> Vec<IpAddr> {
    let mut found: Vec<IpAddr> = all.filter_map(|address| family.parse(address)).collect();
    found.sort_unstable();
    found.dedup();
    found
}

/// The Service's load balancer IPs, and whether each has `ipMode: Proxy` and so is handled only by its own host. Node
/// addresses have that mode, because only a node knows which of its ports are free.
/// <https://kubernetes.io/docs/concepts/services-networking/service/#load-balancer-ip-mode>
fn balanced(service: &Service) -> Vec<(&String, bool)> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let given = status.into_iter().flatten();
    given.filter_map(|given| Some((given.ip.as_ref()?, given.ip_mode.as_deref() == Some("Proxy")))).collect()
}

/// The health check response for each `healthCheckNodePort`.
pub fn local_health<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    slices: &BTreeMap<(String, String), Vec<&EndpointSlice>>,
    node: &str,
) -> BTreeMap<u16, Health> {
    let mut found = BTreeMap::new();
    for service in services {
        let port = service.spec.as_ref().and_then(|spec| spec.health_check_node_port).map_or(0, number);
        if port == 0 || !is_proxied(service) {
            continue;
        }
        let (namespace, name) = (text(&service.metadata.namespace).to_owned(), text(&service.metadata.name).to_owned());
        let slices = proxied_slices(slices, &namespace, &name);
        let endpoints = slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
        let local = endpoints.filter(|endpoint| endpoint.node_name.as_deref() == Some(node) && is_ready(endpoint));
        let addresses: BTreeSet<&String> = local.filter_map(|endpoint| endpoint.addresses.first()).collect();
        found.insert(port, Health { namespace, name, local_endpoints: addresses.len() });
    }
    found
}

/// Ports on the node's own addresses: the node port and, if the node is the Service's load balancer, the Service port.
fn node_ports(spec: &ServiceSpec, port: &ServicePort, balanced: bool) -> Vec<u16> {
    let own = balanced.then_some(port.port);
    let outside = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"));
    port.node_port.filter(|_| outside).into_iter().chain(own).map(number).filter(|port| *port > 0).collect()
}

fn affinity(spec: &ServiceSpec) -> Option<u32> {
    let wanted = spec.session_affinity.as_deref() == Some("ClientIP");
    let configured = || spec.session_affinity_config.as_ref()?.client_ip.as_ref()?.timeout_seconds;
    wanted.then(|| configured().and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or(AFFINITY_DEFAULT_S))
}

fn is_in_family(endpoint: &Endpoint, family: Family) -> bool {
    endpoint.addresses.first().is_some_and(|address| family.parse(address).is_some())
}

fn serving(slices: &[&EndpointSlice], port: &ServicePort, family: Family) -> BTreeSet<SocketAddr> {
    let is_wanted = |endpoint: &Endpoint| is_in_family(endpoint, family);
    let found = Endpoints::<IpAddr>::find(slices, port.name.as_deref(), port.protocol.as_deref(), is_wanted);
    found.ready.into_iter().chain(found.ending).map(SocketAddr::from).collect()
}

/// The usable endpoints of a port; only those on this node if `is_local`.
fn backends(
    slices: &[&EndpointSlice],
    port: &ServicePort,
    family: Family,
    place: &NodeLocation<'_>,
    is_local: bool,
) -> Vec<SocketAddr> {
    let reach = match is_local {
        true => Scope::Anywhere,
        false => Scope::of(slices.iter().flat_map(|slice| slice.endpoints.iter().flatten()), place),
    };
    let is_wanted = |endpoint: &Endpoint| {
        let is_here = !is_local || endpoint.node_name.as_deref() == Some(place.node);
        is_in_family(endpoint, family) && is_here && (!is_ready(endpoint) || reach.includes(endpoint, place))
    };
    let found = Endpoints::<IpAddr>::find(slices, port.name.as_deref(), port.protocol.as_deref(), is_wanted);
    found.serving().into_iter().map(SocketAddr::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn one(spec: Value, status: Value, endpoints: Value) -> Vec<Frontend> {
        let service: Service = serde_json::from_value(
            json!({"metadata": {"name": "web", "namespace": "a"}, "spec": spec, "status": status}),
        )
        .expect("a service");
        let slice: EndpointSlice = serde_json::from_value(json!({"metadata": {"name": "web-1"}, "addressType": "IPv4",
            "ports": [{"name": "", "port": 8080, "protocol": "TCP"}], "endpoints": endpoints}))
        .expect("a slice");
        let slices = [(("a".to_owned(), "web".to_owned()), vec![&slice])].into();
        let found = ports(
            [&service],
            &slices,
            NodeLocation { node: "n1", addresses: &[Ipv4Addr::new(192, 0, 2, 1)].into(), zone: "" },
            Family::Ipv4,
        );
        found.into_iter().map(|port| port.frontend).collect()
    }

    fn endpoints() -> Value {
        json!([
            {"addresses": ["10.0.0.1"], "nodeName": "n1", "conditions": {"ready": true}},
            {"addresses": ["10.0.0.2"], "nodeName": "n2"},
            {"addresses": ["10.0.0.3"], "nodeName": "n1", "conditions": {"ready": false, "serving": true, "terminating": true}},
        ])
    }

    #[test]
    fn ready_pods_are_behind_a_service() {
        let spec =
            json!({"clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"], "ports": [{"port": 80, "targetPort": 8080}]});
        let found = one(spec, json!({}), endpoints());
        let expected = Frontend {
            name: "a/web/tcp-80".into(),
            protocol: Protocol::Tcp,
            port: 80,
            cluster_addresses: vec![IpAddr::from([10, 96, 0, 7])],
            backends: vec!["10.0.0.1:8080".parse().expect("address"), "10.0.0.2:8080".parse().expect("address")],
            external_backends: vec![
                "10.0.0.1:8080".parse().expect("address"),
                "10.0.0.2:8080".parse().expect("address"),
            ],
            ..Frontend::default()
        };
        assert_eq!(found, [expected]);
        assert!(one(json!({"clusterIP": "None", "ports": [{"port": 80}]}), json!({}), endpoints()).is_empty());
    }

    #[test]
    fn labelled_services_and_slices_are_not_proxied() {
        let backends = |service: &Value, slice: &Value| {
            let spec = json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]});
            let service = json!({"metadata": {"labels": service}, "spec": spec});
            let service: Service = serde_json::from_value(service).expect("a service");
            let slice = json!({"metadata": {"labels": slice}, "addressType": "IPv4", "ports": [{"port": 80}],
                "endpoints": endpoints()});
            let slice: EndpointSlice = serde_json::from_value(slice).expect("a slice");
            let place = NodeLocation { node: "n1", addresses: &BTreeSet::new(), zone: "" };
            let found = ports([&service], &[(Default::default(), vec![&slice])].into(), place, Family::Ipv4);
            found.first().map(|port| port.frontend.backends.len())
        };
        let none = json!({});
        assert_eq!(backends(&none, &none), Some(2));
        for label in ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"] {
            let labels = json!({label: ""});
            assert_eq!((backends(&labels, &none), backends(&none, &labels)), (None, Some(0)), "{label}");
        }
    }

    #[test]
    fn pods_that_end_serve_where_nobody_else_does() {
        let spec = json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80}]});
        let found = one(spec, json!({}), json!([endpoints()[2]]));
        assert_eq!(found[0].backends, ["10.0.0.3:8080".parse().expect("address")]);
    }

    #[test]
    fn policies_keep_traffic_on_the_node_and_clients_addresses() {
        let spec = json!({"clusterIP": "10.96.0.7", "type": "LoadBalancer", "externalTrafficPolicy": "Local",
            "sessionAffinity": "ClientIP", "ports": [{"port": 80, "nodePort": 30080}]});
        let balanced = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
        let found = one(spec.clone(), balanced, endpoints());
        assert_eq!((found[0].backends.len(), found[0].external_backends.len(), found[0].keeps_source), (2, 1, true));
        assert_eq!((found[0].node_ports.as_slice(), found[0].affinity_s), (&[30_080, 80][..], Some(10_800)));
        let elsewhere = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}});
        let found = one(spec.clone(), elsewhere, endpoints());
        assert_eq!((&found[0].node_ports[..], found[0].external_addresses.len()), (&[30_080][..], 1));
        // A node's address is handled only by that node.
        let of_nodes = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1", "ipMode": "Proxy"},
            {"ip": "192.0.2.2", "ipMode": "Proxy"}]}});
        let found = one(spec, of_nodes, endpoints());
        assert_eq!((&found[0].node_ports[..], found[0].external_addresses.len()), (&[30_080, 80][..], 0));
    }

    #[test]
    fn pods_of_the_node_are_counted_for_those_outside() {
        let service = json!({"metadata": {"name": "web", "namespace": "a"}, "spec": {"healthCheckNodePort": 30_500}});
        let service: Service = serde_json::from_value(service).expect("a service");
        let slice = json!({"metadata": {}, "addressType": "IPv4", "endpoints": endpoints()});
        let slice: EndpointSlice = serde_json::from_value(slice).expect("a slice");
        let slices = [(("a".to_owned(), "web".to_owned()), vec![&slice])].into();
        let count = |node: &str| local_health([&service], &slices, node)[&30_500].local_endpoints;
        assert_eq!((count("n1"), count("n2"), count("n3")), (1, 1, 0));
    }
}
