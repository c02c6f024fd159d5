//! The NATS identities of this machine's components. Each has its own credentials.

use crate::config::spec::ClusterSpec;
use anyhow::Context;
use kubus_client::identity::Role;
use kubus_proto::subject;

/// Every identity of this machine with its role.
pub fn identities(spec: &ClusterSpec) -> Vec<(String, Role)> {
    let mut all = Vec::new();
    for one in spec.local() {
        all.push((format!("apiserver-{}", one.id), Role::Apiserver(one.id)));
    }
    if !all.is_empty() {
        all.insert(0, ("admin".to_owned(), Role::Admin));
    }
    if let Some(replica) = spec.replica() {
        all.push((format!("scheduler-{replica}"), Role::Scheduler));
        all.push((format!("controllers-{replica}"), Role::Controllers));
    }
    all.extend(spec.gateway_names().into_iter().map(|(name, _)| (name, Role::Gateway)));
    for node in &spec.nodes {
        all.push((subject::node_identity(&node.name), Role::Node(node.name.clone())));
    }
    all.extend(spec.ingress_name().map(|(name, _)| (name, Role::Ingress)));
    all
}

/// Whether `name` is that of a numbered component, such as `gateway-2-1`.
pub fn is_component(name: &str) -> bool {
    name.split_once('-').is_some_and(|(kind, numbers)| {
        ["apiserver", "controllers", "gateway", "ingress", "nats", "scheduler"].contains(&kind)
            && numbers.split('-').all(|number| number.parse::<u64>().is_ok())
    })
}

/// Whether Kubus would give an identity this name.
pub fn is_identity(name: &str) -> bool {
    name == "admin" || is_component(name) || subject::node_of(name).is_some()
}

/// The node identity of a worker host.
pub fn own_node(spec: &ClusterSpec) -> anyhow::Result<String> {
    let node = spec.nodes.first().context("this host is neither a control plane nor a node")?;
    Ok(subject::node_identity(&node.name))
}
