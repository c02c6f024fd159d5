//! Builds the objects of the tests' clusters from words. All claims and pods are in the namespace `shop`.

use super::Objects;
use crate::offsite::survey::Survey;
use jiff::Timestamp;
use kubus_proto::storage::{HOSTNAME, LOCAL_DIRECTORY, LOCAL_FINALIZER};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn decode<T: DeserializeOwned>(object: Value) -> T {
    serde_json::from_value(object).expect("a valid object")
}

/// Reads `node:NAME`, `claim:NAME:NODE`, `pod:NAME:NODE:CLAIMS`, `standby:CLAIM:PRIMARY:STANDBY` and `move:CLAIM:NODE`,
/// each with optional flags. A volume has the name of its claim. A standby that is behind has data of the second 10.
///
/// A node has room for one `large` pod. Each `sibling` and `replica` has the same controller, and the latter prefer to be apart.
pub fn objects(words: &str) -> Objects {
    let mut objects = Objects::default();
    for word in words.split(' ') {
        let parts: Vec<&str> = word.split(':').collect();
        let has = |flag: &str| parts.contains(&flag);
        match parts[..] {
            ["node", name, ..] => objects.nodes.push(decode(json!({
                "metadata": {"name": name, "labels": {HOSTNAME: name}, "annotations": {LOCAL_DIRECTORY: "/v"}},
                "spec": {"unschedulable": has("cordoned")},
                "status": {"conditions": [{"type": "Ready", "status": if has("down") { "Unknown" } else { "True" }}],
                    "allocatable": {"cpu": "4", "pods": "10"}},
            }))),
            ["claim", name, node, ..] => {
                let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
                objects.volumes.push(decode(json!({
                    "metadata": {"name": name, "finalizers": [if has("foreign") { "other" } else { LOCAL_FINALIZER }]},
                    "spec": {"claimRef": {"namespace": "shop", "name": name}, "capacity": {"storage": "1Gi"},
                        "local": {"path": format!("/v/{name}")},
                        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}},
                    "status": {"phase": "Bound"},
                })));
            }
            ["pod", name, node, claims, ..] => {
                let source = |claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}});
                let volumes: Vec<Value> = claims.split_terminator(',').map(source).collect();
                let terms = has("apart").then(|| json!([{"topologyKey": HOSTNAME, "labelSelector": {}}]));
                let kind = if has("daemon") { "DaemonSet" } else { "StatefulSet" };
                let controller = if has("sibling") || has("replica") { "set" } else { name };
                let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": controller, "uid": controller,
                    "controller": !has("bare")});
                let replicas = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": controller}}});
                let preferred = has("replica").then(|| json!([{"weight": 1, "podAffinityTerm": replicas}]));
                let requests = json!({"cpu": if has("large") { "3" } else { "0" }});
                objects.pods.push(decode(json!({
                    "metadata": {"namespace": "shop", "name": name, "uid": name, "labels": {"app": controller},
                        "ownerReferences": [owner]},
                    "spec": {"containers": [{"name": "c", "resources": {"requests": requests}}],
                        "nodeName": (!node.is_empty()).then_some(node), "volumes": volumes,
                        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms,
                            "preferredDuringSchedulingIgnoredDuringExecution": preferred}}},
                })));
            }
            ["standby", claim, primary, standby, ..] => {
                let round = json!({"id": "r", "time": Timestamp::constant(10, 0)});
                objects.standbys.push(decode(json!({
                    "metadata": {"name": claim},
                    "spec": {"claim": {"namespace": "shop", "name": claim}, "primary": primary, "standby": standby,
                        "group": if has("joined") { "joined" } else { claim }},
                    "status": {"primary": {"node": primary, "behindSince": has("behind").then_some(&round["time"])},
                        "standby": {"node": standby, "hasCopy": !has("copying"), "round": round}},
                })));
            }
            ["move", claim, node] => objects.operations.push(decode(json!({
                "metadata": {"namespace": "shop"}, "spec": {"type": "Move", "claims": [claim], "move": {"toNode": node}},
            }))),
            _ => {}
        }
    }
    objects
}

pub fn survey(objects: &Objects) -> Survey {
    let volumes = objects.volumes.iter().map(|volume| json!(volume)).collect();
    let standbys = objects.standbys.iter().map(|standby| (standby.name().to_owned(), standby.clone())).collect();
    Survey { standbys, ..Survey::new(&objects.nodes, volumes).expect("a survey") }
}
