//! Lists each host once. A control plane that does not respond cannot name its nodes, which then look like workers.

use super::Host;
use k8s_openapi::api::core::v1::Node;
use kubus_client::HasMetadata;
use kubus_proto::CONTROL_PLANE_ROLE;

/// Gives the silent `members`, which are named by their addresses, their nodes among the silent `workers`.
pub fn merge(mut members: Vec<Host>, mut workers: Vec<Host>, nodes: &[Node]) -> Vec<Host> {
    let silent_node =
        |worker: &Host| nodes.iter().find(|node| worker.description.is_err() && node.name() == worker.name);
    let has_label = |worker: &Host| {
        let labels = silent_node(worker).and_then(|node| node.metadata.labels.as_ref());
        labels.is_some_and(|labels| labels.contains_key(CONTROL_PLANE_ROLE))
    };
    let mut unnamed = Vec::new();
    for member in members.iter_mut().filter(|member| member.description.is_err()) {
        let has_address = |node: &Node| {
            let mut addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());
            addresses.any(|entry| entry.address == member.name)
        };
        let mut own: Vec<Host> =
            workers.extract_if(.., |worker| silent_node(worker).is_some_and(has_address)).collect();
        own.sort_by_key(|worker| !has_label(worker));
        if own.is_empty() { unnamed.push(member) } else { adopt(member, own) }
    }
    // A simulated node may have another address than its host.
    if let [member] = &mut unnamed[..]
        && workers.iter().filter(|worker| has_label(worker)).count() == 1
    {
        adopt(member, workers.extract_if(.., |worker| has_label(worker)).collect());
    }
    [members, workers].concat()
}

fn adopt(member: &mut Host, nodes: Vec<Host>) {
    if let Some(first) = nodes.first() {
        member.name.clone_from(&first.name);
    }
    member.other_names.extend(nodes.into_iter().map(|node| node.name));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn silent_control_plane_is_one_host_with_its_node_and_its_address() {
        let node = |name: &str, address: &str, labels: Value| json!({"metadata": {"name": name, "labels": labels}, "status": {"addresses": [{"address": address}]}});
        let nodes = json!([
            node("worker", "10.0.0.9", json!({})),
            node("two", "10.0.0.2", json!({CONTROL_PLANE_ROLE: ""})),
            node("three", "127.0.0.1", json!({CONTROL_PLANE_ROLE: ""})),
        ]);
        let nodes: Vec<Node> = serde_json::from_value(nodes).expect("nodes");
        let members = [2, 3].map(|id| Host::new(format!("10.0.0.{id}"), Some(id), None));
        let workers = ["worker", "two", "three"].map(|name| Host::new(name.to_owned(), None, None));
        let hosts = merge(members.into(), workers.into(), &nodes);
        let names: Vec<_> = hosts.iter().map(|host| (host.name.as_str(), host.member)).collect();
        assert_eq!(names, [("two", Some(2)), ("three", Some(3)), ("worker", None)]);
        assert!(hosts[0].has_name("10.0.0.2") && !hosts[0].has_name("10.0.0.3"));
    }
}
