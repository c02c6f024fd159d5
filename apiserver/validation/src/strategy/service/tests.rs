//! Tests of Service defaulting, validation and updates.

use super::*;
use kubus_proto::status::Cause;

fn stored(spec: Value) -> Value {
    let mut service = json!({"metadata": {"name": "s", "namespace": "n"}, "spec": spec});
    STRATEGY.default(&mut service);
    (STRATEGY.prepare_create)(&mut service);
    service
}

fn fields(causes: Vec<Cause>) -> Vec<String> {
    causes.into_iter().map(|cause| format!("{} {}", cause.reason.replace("FieldValue", ""), cause.field)).collect()
}

#[test]
fn services_are_checked() {
    let port = json!([{"port": 80}]);
    for (spec, expected) in [
        (json!({"ports": port}), vec![]),
        (json!({"clusterIP": "None"}), vec![]),
        (json!({"clusterIP": "10.96.0.10", "ports": port}), vec![]),
        (json!({"type": "ExternalName", "externalName": "a.b."}), vec![]),
        (json!({}), vec!["Required spec.ports"]),
        (json!({"type": "ExternalName"}), vec!["Required spec.externalName"]),
        (json!({"type": "Odd", "ports": port}), vec!["NotSupported spec.type"]),
        (
            json!({"type": "ExternalName", "externalName": "a", "clusterIP": "10.96.0.1"}),
            vec!["Forbidden spec.clusterIPs"],
        ),
        (json!({"type": "NodePort", "clusterIP": "None", "ports": port}), vec!["Invalid spec.clusterIPs[0]"]),
        (json!({"clusterIP": "x", "ports": port}), vec!["Invalid spec.clusterIPs[0]"]),
        (
            json!({"clusterIP": "10.96.0.1", "clusterIPs": ["10.96.0.2"], "ports": port}),
            vec!["Invalid spec.clusterIPs"],
        ),
        (json!({"clusterIP": "fd00::1", "ipFamilies": ["IPv4"], "ports": port}), vec!["Invalid spec.clusterIPs[0]"]),
        (json!({"ports": [{"port": 80, "nodePort": 30080}]}), vec!["Forbidden spec.ports[0].nodePort"]),
        (
            json!({"ports": [{"name": "a", "port": 80}, {"name": "a", "port": 80, "targetPort": "a--b"}]}),
            vec!["Duplicate spec.ports[1].name", "Invalid spec.ports[1].targetPort", "Duplicate spec.ports[1]"],
        ),
        (
            json!({"ports": port, "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 0}}}),
            vec!["Invalid spec.sessionAffinityConfig.clientIP.timeoutSeconds"],
        ),
        (
            json!({"ports": port, "externalTrafficPolicy": "Local", "loadBalancerClass": "a/b"}),
            vec!["Forbidden spec.loadBalancerClass", "Invalid spec.externalTrafficPolicy"],
        ),
        (json!({"ports": port, "externalIPs": ["127.0.0.1"]}), vec!["Invalid spec.externalIPs[0]"]),
    ] {
        assert_eq!(fields(STRATEGY.validate(&stored(spec.clone()))), expected, "{spec}");
    }
}

/// A stored service with its address and node ports.
fn running(kind: &str) -> Value {
    let mut service = stored(json!({"type": kind, "selector": {"a": "b"}, "ports": [{"name": "x", "port": 80}]}));
    service["spec"]["clusterIP"] = json!("10.96.0.5");
    service["spec"]["clusterIPs"] = json!(["10.96.0.5"]);
    assert_eq!(families::settle(&mut service, &Value::Null, false), []);
    if needs_node_ports(&service) {
        service["spec"]["ports"][0]["nodePort"] = json!(30080);
    }
    service
}

fn updated(old: &Value, spec: Value) -> Value {
    let mut new = json!({"metadata": {"name": "s", "namespace": "n"}, "spec": spec});
    STRATEGY.default(&mut new);
    (STRATEGY.prepare_update)(&mut new, old);
    new
}

#[test]
fn allocated_values_are_kept_while_needed() {
    let ports = json!([{"name": "x", "port": 8080}]);
    let old = running("NodePort");
    let new = updated(&old, json!({"type": "NodePort", "ports": ports}));
    assert_eq!((&new["spec"]["clusterIP"], &new["spec"]["clusterIPs"]), (&json!("10.96.0.5"), &json!(["10.96.0.5"])));
    assert_eq!((&new["spec"]["ports"][0]["nodePort"], &new["spec"]["ipFamilies"]), (&json!(30080), &json!(["IPv4"])));
    assert_eq!(fields(STRATEGY.validate_update(&new, &old)), Vec::<String>::new());
    // The whole object sent back with another type.
    let mut spec = old["spec"].clone();
    spec["type"] = json!("ClusterIP");
    let new = updated(&old, spec.clone());
    assert_eq!(
        (&new["spec"]["ports"][0]["nodePort"], &new["spec"]["externalTrafficPolicy"]),
        (&json!(null), &json!(null))
    );
    assert_eq!(fields(STRATEGY.validate_update(&new, &old)), Vec::<String>::new());
    spec["type"] = json!("ExternalName");
    spec["externalName"] = json!("a.b");
    let new = updated(&old, spec);
    assert_eq!((&new["spec"]["clusterIP"], &new["spec"]["ipFamilies"]), (&json!(null), &json!(null)));
    assert_eq!(fields(STRATEGY.validate_update(&new, &old)), Vec::<String>::new());
}

#[test]
fn cluster_ip_is_immutable() {
    let old = running("ClusterIP");
    for (ip, expected) in
        [("10.96.0.6", vec!["Invalid spec.clusterIPs[0]"]), ("None", vec!["Invalid spec.clusterIPs[0]"])]
    {
        let mut spec = old["spec"].clone();
        spec["clusterIP"] = json!(ip);
        assert_eq!(fields(STRATEGY.validate_update(&updated(&old, spec), &old)), expected, "{ip}");
    }
}

#[test]
fn the_secondary_cluster_ip_is_released_only_on_request() {
    let mut old = running("ClusterIP");
    old["spec"]["ipFamilyPolicy"] = json!("PreferDualStack");
    old["spec"]["ipFamilies"] = json!(["IPv4", "IPv6"]);
    old["spec"]["clusterIPs"] = json!(["10.96.0.5", "fd00::5"]);
    for (change, expected) in [
        (json!({"ipFamilyPolicy": "SingleStack"}), vec![]),
        (json!({"clusterIPs": ["10.96.0.5"]}), vec!["Invalid spec.ipFamilyPolicy"]),
        (json!({"ipFamilies": ["IPv4"]}), vec!["Invalid spec.ipFamilyPolicy"]),
        (
            json!({"ipFamilies": ["IPv6", "IPv4"]}),
            vec!["Invalid spec.clusterIPs[0]", "Invalid spec.clusterIPs[1]", "Invalid spec.ipFamilies[0]"],
        ),
    ] {
        let mut spec = old["spec"].clone();
        json_patch::merge(&mut spec, &change);
        assert_eq!(fields(STRATEGY.validate_update(&updated(&old, spec), &old)), expected, "{change}");
    }
}
