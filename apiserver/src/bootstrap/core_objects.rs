//! The ServiceCIDR, namespaces, priority classes and Services of every cluster.

use super::object::{Policy, SystemObject};
use ipnet::{Ipv4Net, Ipv6Net};
use kubus_proto::kinds::{namespace, priority_class, service, service_cidr};
use kubus_proto::network::{SERVICE_CIDR, api_address, dns_address};
use kubus_validation::strategy::priority_class::SYSTEM_CLASSES;
use serde_json::json;

/// The initial namespaces.
const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// The gateways' port, which the Service `kubernetes` targets.
const API_PORT: u16 = 6443;

/// The objects in the order of their creation.
pub(super) fn objects(ipv4: Ipv4Net, ipv6: Option<Ipv6Net>) -> Vec<SystemObject> {
    // Before the namespaces: no controller can lead without them, and the leader allocates node CIDRs according to this
    // object.
    let cidrs: Vec<String> = [ipv4.to_string()].into_iter().chain(ipv6.map(|range| range.to_string())).collect();
    let service_cidr = json!({
        "metadata": {"name": SERVICE_CIDR, "finalizers": ["networking.k8s.io/service-cidr-finalizer"]},
        "spec": {"cidrs": cidrs},
    });
    let namespaces = NAMESPACES.map(|name| {
        let mut namespace = json!({"metadata": {"name": name}});
        if name == "kube-system" {
            // Nodes then apply egress policies to DNS. An upgraded cluster already has this namespace, without it.
            let (key, value) = kubus_proto::DNS_EGRESS;
            namespace["metadata"]["annotations"] = json!({key: value});
        }
        (&namespace::ROW, namespace)
    });
    let classes = SYSTEM_CLASSES.map(|(name, value)| {
        let description = match name {
            "system-node-critical" => {
                "Used for system critical pods that must not be moved from their current node."
            }
            _ => "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        };
        (&priority_class::ROW, json!({"metadata": {"name": name}, "value": value, "description": description}))
    });
    let kubernetes = json!({
        "metadata": {"namespace": "default", "name": "kubernetes",
            "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {"clusterIP": api_address(ipv4),
            "ports": [{"name": "https", "port": 443, "protocol": "TCP", "targetPort": API_PORT}]},
    });
    // Each node serves DNS at this address. `kubectl cluster-info` selects by the labels.
    let dns = json!({
        "metadata": {"namespace": "kube-system", "name": "kube-dns", "labels": {"k8s-app": "kube-dns",
            "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "KubeDNS"}},
        "spec": {"clusterIP": dns_address(ipv4), "ports": [
            {"name": "dns", "port": 53, "protocol": "UDP", "targetPort": 53},
            {"name": "dns-tcp", "port": 53, "protocol": "TCP", "targetPort": 53}]},
    });
    let services = [kubernetes, dns].map(|body| (&service::ROW, body));
    let all = [(&service_cidr::ROW, service_cidr)].into_iter().chain(namespaces).chain(classes).chain(services);
    all.map(|(row, body)| SystemObject::new(row, body, Policy::Exists)).collect()
}
