//! NodeMetrics and PodMetrics, built from the nodes' latest usage reports.

use jiff::Timestamp;
use kubus_proto::KindRow;
use kubus_proto::kinds::{node, node_metrics, pod, pod_metrics};
use kubus_proto::usage::{NodeUsage, PodUsage, Usage};
use kubus_storage::state::{Object, State};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// The metrics of every node in `state` that has reported.
pub fn nodes(state: &State, usages: &[Arc<NodeUsage>]) -> Vec<Value> {
    let by_name: HashMap<&str, &NodeUsage> = usages.iter().map(|usage| (usage.node.as_str(), &**usage)).collect();
    let known = state.list(&node::ROW.resource_key(), None, None);
    let known = known.filter_map(|(name, object)| Some((name, object, *by_name.get(&*name.name)?)));
    known
        .map(|(name, object, usage)| {
            let mut metrics = head(&node_metrics::ROW, "", &name.name, object, usage);
            metrics["usage"] = amounts(&usage.total);
            metrics
        })
        .collect()
}

/// The metrics of the pods in `namespace`, or of all pods if it is empty.
pub fn pods(state: &State, namespace: &str, usages: &[Arc<NodeUsage>]) -> Vec<Value> {
    let all = usages.iter().flat_map(|node| node.pods.iter().map(move |pod| (pod.uid.as_str(), (&**node, pod))));
    let by_uid: HashMap<&str, (&NodeUsage, &PodUsage)> = all.collect();
    let known = state.scan(&pod::ROW.resource_key(), Some(namespace).filter(|n| !n.is_empty()), None);
    // A node's report counts only for the pods bound to it.
    let known = known.filter_map(|(name, stored)| {
        let object = stored.load();
        let (node, pod) = by_uid.get(object.uid.as_str()).filter(|(node, _)| node.node == object.scope)?;
        Some((name, object, *node, *pod))
    });
    known
        .map(|(name, object, node, pod)| {
            let mut metrics = head(&pod_metrics::ROW, &name.namespace, &name.name, &object, node);
            let containers = pod.containers.iter().map(|c| json!({"name": c.name, "usage": amounts(&c.usage)}));
            metrics["containers"] = containers.collect();
            metrics
        })
        .collect()
}

fn head(row: &KindRow, namespace: &str, name: &str, object: &Object, usage: &NodeUsage) -> Value {
    let at = Timestamp::from_millisecond(usage.at_ms).unwrap_or_default();
    let at = Timestamp::from_second(at.as_second()).unwrap_or_default().to_string();
    let mut metadata = json!({"name": name, "creationTimestamp": at});
    if !namespace.is_empty() {
        metadata["namespace"] = json!(namespace);
    }
    let labels = object.selectable().labels;
    if !labels.is_empty() {
        metadata["labels"] = json!(labels);
    }
    let window = format!("{}.{:03}", usage.window_ms / 1_000, usage.window_ms % 1_000);
    let window = window.trim_end_matches('0').trim_end_matches('.');
    json!({"kind": row.kind, "apiVersion": row.api_version(), "metadata": metadata, "timestamp": at,
        "window": format!("{window}s")})
}

fn amounts(usage: &Usage) -> Value {
    json!({"cpu": format!("{}n", usage.cpu_nano), "memory": format!("{}Ki", usage.memory_bytes / 1024)})
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::usage::ContainerUsage;
    use kubus_storage::state::{Action, Command, Draft, Key, Op, RequestId, Require, Transaction};

    fn state(objects: &[(&'static KindRow, Value)]) -> State {
        let mut state = State::default();
        let op = |(row, object): &(&'static KindRow, Value)| Op {
            key: Key::new(
                row.resource_key(),
                object["metadata"]["namespace"].as_str().unwrap_or_default(),
                object["metadata"]["name"].as_str().expect("a name"),
            ),
            require: Require::default(),
            action: Action::Put(Draft::encode(row, object).expect("encodes")),
        };
        let id = RequestId { request: uuid::Uuid::new_v4(), part: 0 };
        state.apply(Command {
            transactions: vec![Transaction { id, ops: objects.iter().map(op).collect() }],
            now_ms: 0,
        });
        state
    }

    #[test]
    fn usage_is_told_of_objects_that_are_there() {
        let pod = |name: &str, node: &str| {
            json!({"metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": name}},
                "spec": {"nodeName": node}})
        };
        let state = state(&[
            (&node::ROW, json!({"metadata": {"name": "n1", "uid": "n1"}})),
            (&pod::ROW, pod("a", "n1")),
            (&pod::ROW, pod("b", "n2")),
        ]);
        let usage = Usage { cpu_nano: 1_500_000, memory_bytes: 3 << 20 };
        let pods_of = |names: &[&str]| {
            let containers = vec![ContainerUsage { name: "c".into(), usage }];
            names.iter().map(|n| PodUsage { uid: (*n).to_owned(), containers: containers.clone() }).collect()
        };
        let said = |node: &str, pods: &[&str]| {
            let (node, pods) = (node.to_owned(), pods_of(pods));
            Arc::new(NodeUsage { node, at_ms: 61_500, window_ms: 10_050, total: usage, pods, ..NodeUsage::default() })
        };
        // A node that is not in the API, a pod that is gone, and a node that speaks of another one's pod.
        let all = [said("n1", &["a", "gone", "b"]), said("n3", &[])];
        let metrics = nodes(&state, &all);
        assert_eq!(
            metrics,
            [
                json!({"kind": "NodeMetrics", "apiVersion": "metrics.k8s.io/v1beta1", "timestamp": "1970-01-01T00:01:01Z",
                "metadata": {"name": "n1", "creationTimestamp": "1970-01-01T00:01:01Z"}, "window": "10.05s",
                "usage": {"cpu": "1500000n", "memory": "3072Ki"}})
            ]
        );
        let metrics = pods(&state, "", &all);
        let names: Vec<&Value> = metrics.iter().map(|m| &m["metadata"]["name"]).collect();
        assert_eq!(names, ["a"]);
        assert_eq!(metrics[0]["containers"][0]["usage"]["cpu"], "1500000n");
        assert_eq!(metrics[0]["metadata"]["labels"]["app"], "a");
        assert!(pods(&state, "other", &all).is_empty());
    }
}
