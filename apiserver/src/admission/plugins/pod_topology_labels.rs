//! PodTopologyLabels: a pod gets the zone and region of its node, which it can then read through the downward API.

use crate::admission::Request;
use crate::admission::plugin::{CREATE, Hook, Output, Plugin, Step};
use crate::webhook::cache::Stop;
use kubus_proto::kinds::{node, pod};
use kubus_storage::state::{Key, State};
use serde_json::{Value, json};

const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];

pub static POD_TOPOLOGY_LABELS: Plugin =
    Plugin::new("PodTopologyLabels", &[Hook::on(CREATE, &[(&pod::ROW, "")], Step::Mutate(mutate))]);

fn mutate(request: &Request<'_>, pod: &mut Value, _: &mut Output) -> Result<(), Stop> {
    copy_from_node(pod, request.state);
    Ok(())
}

/// Overwrites the pod's topology labels with those of its node. Bindings call this themselves.
pub fn copy_from_node(pod: &mut Value, state: &State) {
    let Some(name) = pod["spec"]["nodeName"].as_str() else { return };
    let Some(node) = state.get(&Key::new(node::ROW.resource_key(), "", name)) else { return };
    let labels = node.selectable().labels;
    for key in LABELS {
        if let Some(value) = labels.get(key) {
            pod["metadata"]["labels"][key] = json!(value);
        }
    }
}
