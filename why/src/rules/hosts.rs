//! Diagnoses what a node's host does to a Service: a process that has its port, and an address that another host has too.

use crate::cache::Filter;
use crate::finding::Finding;
use crate::typed::{Node, OrEmpty, Pod, Service};
use crate::view::View;
use kubus_proto::marker::PORT_STATE;
use std::collections::BTreeMap;

const PORT_IN_USE: &str = "PortInUse";
const PORT_AVAILABLE: &str = "PortAvailable";
/// A node agent repeats its event every 5 minutes.
const EVENT_LIFETIME_S: i64 = 400;
/// A node has this if its network translates its address.
const PUBLIC_ADDRESS: &str = "network.kubus.io/public-address";

/// A port that a node leaves to a process of its host.
pub fn port_clash(view: &View, service: Service) -> Option<Finding> {
    let has_node_ports = ["NodePort", "LoadBalancer"].contains(&service.spec.type_.or_empty());
    if !has_node_ports && service.spec.external_ips.or_empty().is_empty() {
        return None;
    }
    let mut last_by_port = BTreeMap::new();
    for event in view.optional(|| view.events(&service)) {
        if [PORT_IN_USE, PORT_AVAILABLE].contains(&event.reason) && view.age(event.last_seen) < EVENT_LIFETIME_S {
            last_by_port.insert(event.message.split(PORT_STATE).next(), event);
        }
    }
    let clash = last_by_port.into_values().find(|event| event.is_warning)?;
    let finding = Finding::unhealthy(PORT_IN_USE, format!("has a port that is not served: {}", clash.message));
    Some(finding.next(service.reference().command("edit")))
}

/// A host-network pod among `serving` whose address a node in another private network has too. No tunnel leads there.
pub fn ambiguous_endpoint(view: &View, serving: &[Pod]) -> Option<Finding> {
    let on_host = || serving.iter().filter(|pod| pod.spec.host_network == Some(true));
    on_host().next()?;
    let nodes: Vec<Node> = view.optional(|| view.list_of("", Filter::All))?;
    let translated: Vec<Node> =
        nodes.iter().copied().filter(|node| node.annotation(PUBLIC_ADDRESS).is_some()).collect();
    on_host().filter(|pod| translated.iter().any(|node| node.name() == pod.node())).find_map(|pod| {
        let address = pod.status.pod_ip.or_empty();
        let has_address = |node: &Node| node.status.addresses.or_empty().iter().any(|entry| entry.address == address);
        let other = nodes.iter().find(|node| node.name() != pod.node() && has_address(node))?;
        let summary = format!(
            "reaches {} only from its own node: it uses the host network, and {} has its address {address} too; \
             take the pod off the host network, or give the hosts different private addresses",
            pod.reference(),
            other.reference()
        );
        Some(Finding::unhealthy("AmbiguousNodeAddress", summary).next(pod.edit_command()))
    })
}
