//! The cluster's invariants: safety at every revision, and convergence once all faults are healed.

use super::node::CPU_MILLI;
use super::users::NAMESPACE;
use kubus_proto::KindRow;
use kubus_proto::kinds::{daemon_set, deployment, job, pod, replica_set, stateful_set};
use kubus_proto::quantity::Quantity;
use kubus_storage::state::{Entry, Key, Object, State};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

fn decoded(object: &Option<Arc<Object>>) -> Value {
    object.as_ref().map_or(Value::Null, |object| object.decode().expect("decodes"))
}

/// A pod's CPU request in millicores; 0 once it has terminated.
fn cpu_milli(pod: &Value) -> i64 {
    if matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")) {
        return 0;
    }
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let asked = containers
        .filter_map(|c| c["resources"]["requests"]["cpu"].as_str().and_then(|text| Quantity::parse(text).ok()));
    asked.map(|amount| amount.milli_value()).sum()
}

/// Finds pods that changed their node, and nodes that were overcommitted.
pub fn safety_violations(changes: &[Arc<Entry>]) -> Vec<String> {
    let (mut violations, mut taken) = (Vec::new(), BTreeMap::<String, i64>::new());
    for entry in changes.iter().filter(|entry| *entry.resource == *pod::ROW.resource_key()) {
        let (before, after) = (decoded(&entry.before), decoded(&entry.after));
        let node = |pod: &Value| pod["spec"]["nodeName"].as_str().unwrap_or_default().to_owned();
        let (old, new) = (node(&before), node(&after));
        if !old.is_empty() && !after.is_null() && old != new && before["metadata"]["uid"] == after["metadata"]["uid"] {
            violations.push(format!("{} went from {old} to {new} at revision {}", entry.name.name, entry.revision));
        }
        *taken.entry(old).or_default() -= cpu_milli(&before);
        let now = taken.entry(new.clone()).or_default();
        *now += cpu_milli(&after);
        // Only a binding can overcommit a node.
        if node(&before).is_empty() && !new.is_empty() && cpu_milli(&after) > 0 && *now > CPU_MILLI {
            violations
                .push(format!("{new} has pods for {now}m at revision {}, with {}", entry.revision, entry.name.name));
        }
    }
    violations
}

/// Describes every workload that has not converged.
pub fn unconverged(state: &State, nodes: i64) -> Vec<String> {
    let all = |row: &KindRow| -> Vec<Value> {
        let objects = state.list(&row.resource_key(), None, None);
        objects.map(|(_, object)| object.decode().expect("decodes")).collect()
    };
    let one = |row: &KindRow, name: &str| {
        let object = state.get(&Key::new(row.resource_key(), NAMESPACE, name));
        decoded(&object.cloned())
    };
    let number = |value: &Value| value.as_i64().unwrap_or(0);
    let mut left = Vec::new();
    let mut expect = |what: &str, is: &Value, should: i64| {
        if number(is) != should {
            left.push(format!("{what} is {is} and should be {should}"));
        }
    };
    let (web, db, logs, batch) = (
        one(&deployment::ROW, "web"),
        one(&stateful_set::ROW, "db"),
        one(&daemon_set::ROW, "logs"),
        one(&job::ROW, "batch"),
    );
    for (name, set) in [("web", &web), ("db", &db)] {
        let wanted = number(&set["spec"]["replicas"]);
        for field in ["replicas", "readyReplicas", "updatedReplicas"] {
            expect(&format!("{name}'s {field}"), &set["status"][field], wanted);
        }
        expect(
            &format!("{name}'s generation"),
            &set["status"]["observedGeneration"],
            number(&set["metadata"]["generation"]),
        );
    }
    expect("logs' numberReady", &logs["status"]["numberReady"], nodes);
    expect("batch's succeeded", &batch["status"]["succeeded"], 5);
    let pods = all(&pod::ROW);
    let lives = |pod: &&Value| !matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    let wanted = number(&web["spec"]["replicas"]) + number(&db["spec"]["replicas"]) + nodes;
    expect("the number of pods that run", &pods.iter().filter(lives).count().into(), wanted);
    let sets = all(&replica_set::ROW);
    for pod in pods.iter().filter(|pod| pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet") {
        let owner = &pod["metadata"]["ownerReferences"][0]["uid"];
        if !sets.iter().any(|set| set["metadata"]["uid"] == *owner) {
            left.push(format!("{} is an orphan", pod["metadata"]["name"]));
        }
    }
    left
}
