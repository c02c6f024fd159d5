//! The filters on a cluster of three nodes.

use super::*;
use kubus_client::stored::from_value;
use kubus_proto::storage::HOSTNAME;
use serde_json::{Value, json};

fn node(name: &str, spec: Value) -> Node {
    let metadata = json!({"name": name, "labels": {HOSTNAME: name, "zone": "z"}});
    let status = json!({"allocatable": {"cpu": "4", "pods": "10"}});
    from_value(&json!({"metadata": metadata, "spec": spec, "status": status})).expect("a node")
}

/// Its label `app` and its controller are the first letter of its name.
fn pod(name: &str, node: &str, cpu: u32, mut spec: Value) -> Pod {
    let app = &name[..1];
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": app, "uid": app, "controller": true});
    let metadata =
        json!({"namespace": "ns", "name": name, "uid": name, "labels": {"app": app}, "ownerReferences": [owner]});
    spec["nodeName"] = json!(node);
    spec["containers"] = json!([{"name": "c", "resources": {"requests": {"cpu": cpu.to_string()}}}]);
    from_value(&json!({"metadata": metadata, "spec": spec})).expect("a pod")
}

/// The nodes `a`, `b` and `c`, with 4 CPUs each.
fn cluster(pods: &[&Pod]) -> Forecast {
    let mut forecast = Forecast::default();
    pods.iter().for_each(|pod| forecast.add_pod(pod));
    ["a", "b", "c"].iter().for_each(|name| forecast.add_node(&node(name, json!({}))));
    forecast
}

fn refusal(forecast: &mut Forecast, pods: &[&Pod], node: &str) -> String {
    forecast.judge(&Successors::new(pods), node).err().map(|refusal| refusal.to_string()).unwrap_or_default()
}

#[test]
fn pods_of_one_claim_must_fit_together_and_a_trial_changes_nothing() {
    let first = pod("d0", "a", 2, json!({}));
    let second = pod("d1", "a", 2, json!({}));
    let neighbour = pod("n", "b", 1, json!({}));
    let mut forecast = cluster(&[&first, &second, &neighbour]);
    assert_eq!(refusal(&mut forecast, &[&first, &second], "b"), "Insufficient cpu");
    assert_eq!(refusal(&mut forecast, &[&first, &second], "a"), "", "they take their own places");
    assert_eq!(refusal(&mut forecast, &[&first], "b"), "");
    assert!(forecast.judge_after(&Successors::new(&[&first]), &Successors::new(&[&second]), "b").is_err());
    assert_eq!(refusal(&mut forecast, &[&neighbour], "a"), "Insufficient cpu");
    forecast.assign(&Successors::new(&[&first]), "b");
    assert_eq!(refusal(&mut forecast, &[&second], "b"), "Insufficient cpu");
    assert_eq!(refusal(&mut forecast, &[&neighbour], "a"), "");
}

#[test]
fn terminating_pod_is_not_counted_beside_its_replacement() {
    let mut old = pod("d0", "a", 3, json!({}));
    old.metadata.deletion_timestamp = from_value(&json!("2030-01-01T00:00:00Z")).ok();
    let new = pod("d1", "", 3, json!({}));
    let mut forecast = cluster(&[&old, &pod("n", "c", 2, json!({}))]);
    assert_eq!(refusal(&mut forecast, &[&old, &new], "b"), "");
    assert_eq!(refusal(&mut forecast, &[&old], "c"), "Insufficient cpu");
}

#[test]
fn pod_of_a_higher_priority_fits_by_preemption() {
    let mut forecast = cluster(&[&pod("n", "b", 3, json!({}))]);
    let mut preempts = |spec| forecast.judge(&Successors::new(&[&pod("d", "a", 3, spec)]), "b").map(|fit| fit.preempts);
    assert_eq!(preempts(json!({"priority": 1})), Ok(true));
    assert!(preempts(json!({"priority": 1, "preemptionPolicy": "Never"})).is_err());
    assert!(preempts(json!({})).is_err());
}

#[test]
fn only_a_fixed_volume_keeps_its_pod_from_a_node() {
    let database = pod("d", "a", 1, json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "v"}}]}));
    let mut forecast = cluster(&[&database]);
    assert_eq!(refusal(&mut forecast, &[&database], "c"), "");
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["a", "b"]}]});
    let spec = json!({"claimRef": {"namespace": "ns", "name": "v"}, "accessModes": ["ReadWriteOncePod"],
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    forecast.add_fixed_volume(&from_value(&json!({"metadata": {"name": "pv"}, "spec": spec})).expect("a volume"));
    assert_eq!(refusal(&mut forecast, &[&database], "b"), "");
    assert!(refusal(&mut forecast, &[&database], "c").contains("PersistentVolume's node affinity"));
}

#[test]
fn node_in_service_loses_its_cordon_but_not_its_pressure() {
    let database = pod("d", "a", 1, json!({}));
    let tainted =
        |key: &str| node("b", json!({"unschedulable": true, "taints": [{"key": key, "effect": "NoSchedule"}]}));
    let mut forecast = Forecast::default();
    forecast.add_node(&tainted("node.kubernetes.io/not-ready"));
    assert_eq!(refusal(&mut forecast, &[&database], "b"), "node(s) were unschedulable");
    forecast.add_node_in_service(&tainted("node.kubernetes.io/not-ready"));
    assert_eq!(refusal(&mut forecast, &[&database], "b"), "");
    forecast.add_node_in_service(&tainted("node.kubernetes.io/disk-pressure"));
    assert!(refusal(&mut forecast, &[&database], "b").contains("disk-pressure"));
}

#[test]
fn replicas_are_unwanted_only_if_the_pod_asks_to_be_apart_from_them() {
    let avoiding = |app: &str, key: &str| {
        let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}});
        let preferred = json!([{"weight": 1, "podAffinityTerm": term}]);
        json!({"affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}})
    };
    let spread = |max_skew: u32| {
        json!({"topologySpreadConstraints": [{"maxSkew": max_skew, "topologyKey": HOSTNAME,
            "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": {"matchLabels": {"app": "d"}}}]})
    };
    for (spec, expected) in [
        (json!({}), [0, 0]),
        (avoiding("d", HOSTNAME), [1, 0]),
        (avoiding("d", "zone"), [1, 1]),
        (avoiding("n", HOSTNAME), [0, 0]),
        (spread(1), [1, 0]),
        (spread(2), [0, 0]),
    ] {
        let member = pod("d0", "a", 1, spec.clone());
        let mut forecast = cluster(&[&member, &pod("d1", "b", 1, spec.clone()), &pod("n", "b", 1, json!({}))]);
        let found = ["b", "c"].map(|node| forecast.judge(&Successors::new(&[&member]), node).expect("room"));
        assert_eq!(found.map(|drawbacks| drawbacks.unwanted_replicas), expected, "{spec}");
        assert_eq!(found.map(|drawbacks| drawbacks.siblings), [1, 0], "{spec}");
    }
}

#[test]
fn constraints_have_the_totals_of_a_pod_and_none_of_its_secrets() {
    let container = json!({"name": "c", "command": ["hunter2"], "env": [{"name": "PASSWORD", "value": "hunter2"}],
        "resources": {"requests": {"memory": "1Gi"}}, "ports": [{"containerPort": 80, "hostPort": 8080}]});
    let volumes = json!([{"name": "v", "secret": {"secretName": "hunter2"}}]);
    let pod = json!({"metadata": {"name": "p", "uid": "p", "annotations": {"note": "hunter2"}},
        "spec": {"containers": [container, container], "volumes": volumes}});
    let pod: Pod = from_value(&pod).expect("a pod");
    let text = json!([constraints(&pod)]).to_string();
    assert!(!text.contains("hunter2"), "{text}");
    let stored = recorded(&from_value(&json!({"annotations": {POD_CONSTRAINTS: text}})).expect("metadata"));
    let [original, stored] = [&pod, &stored[0]].map(|pod| ObservedPod::read(pod).expect("a pod").info);
    assert_eq!(stored.demand.requests, original.demand.requests);
    assert_eq!(stored.ports, original.ports);
}

#[test]
fn only_a_rule_that_names_one_node_is_a_pin() {
    let rule = |operator: &str, values: &[&str]| json!({"key": HOSTNAME, "operator": operator, "values": values});
    let requiring = |rules: Value| {
        let required = json!({"nodeSelectorTerms": [{"matchExpressions": rules}]});
        json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": required}}})
    };
    for (spec, expected) in [
        (json!({"nodeSelector": {HOSTNAME: "a"}}), true),
        (json!({"nodeSelector": {HOSTNAME: "a", "site": "office"}}), false),
        (requiring(json!([rule("In", &["a"])])), true),
        (requiring(json!([rule("In", &["a"]), rule("NotIn", &["b"])])), false),
        (requiring(json!([rule("In", &["a", "c"])])), false),
    ] {
        let pod = unpinned(&pod("d", "a", 1, spec.clone()));
        assert_eq!(Successors::new(&[&pod]).select(&node("b", json!({}))), expected, "{spec}");
    }
}
