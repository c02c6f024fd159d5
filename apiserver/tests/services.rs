//! Allocation for Services: no cluster IP or node port is assigned twice, even to concurrent requests.

use crate::common::Cluster;
use futures::future::join_all;
use kubus_proto::request::Method;
use kubus_proto::stream::{Operation, STREAM_ACCEPT};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const SERVICES: &str = "/api/v1/namespaces/default/services";
/// Number of Services that are created concurrently.
const AT_ONCE: usize = 300;

fn service(name: &str, spec: Value) -> Value {
    let mut all = json!({"selector": {"a": "b"}, "ports": [{"name": "x", "port": 80}]});
    json_patch::merge(&mut all, &spec);
    json!({"metadata": {"name": name}, "spec": all})
}

fn address(service: &Value) -> String {
    service["spec"]["clusterIP"].as_str().expect("an address").to_owned()
}

fn node_port(service: &Value) -> i64 {
    service["spec"]["ports"][0]["nodePort"].as_i64().expect("a port")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn nothing_is_given_out_twice() {
    let cluster = Cluster::new().await;
    let all = join_all((0..AT_ONCE).map(|i| {
        let body = service(&format!("s{i}"), json!({"type": "NodePort"}));
        cluster.post(SERVICES, body)
    }));
    let stored: Vec<Value> = all.await.into_iter().map(|answer| answer.ok(201)).collect();
    let addresses: BTreeSet<String> = stored.iter().map(address).collect();
    let ports: BTreeSet<i64> = stored.iter().map(node_port).collect();
    assert_eq!((addresses.len(), ports.len()), (AT_ONCE, AT_ONCE));
    assert!(ports.iter().all(|port| (30_000..=32_767).contains(port)));
    assert!(!addresses.contains("10.96.0.1"), "the address of the Service kubernetes");
    // Of many requests for the same address, one succeeds.
    let same = join_all((0..20).map(|i| {
        let body = service(&format!("t{i}"), json!({"clusterIP": "10.96.0.77"}));
        cluster.post(SERVICES, body)
    }));
    let codes: Vec<u16> = same.await.into_iter().map(|answer| answer.code).collect();
    assert_eq!(codes.iter().filter(|code| **code == 201).count(), 1, "{codes:?}");
    assert_eq!(codes.iter().filter(|code| **code == 422).count(), 19, "{codes:?}");
}

#[tokio::test]
async fn what_a_service_no_longer_has_others_may_have() {
    let cluster = Cluster::new().await;
    let chosen =
        json!({"type": "NodePort", "clusterIP": "10.96.0.9", "ports": [{"name": "x", "port": 80, "nodePort": 30009}]});
    let first = cluster.post(SERVICES, service("a", chosen.clone())).await.ok(201);
    let message = cluster.post(SERVICES, service("b", chosen.clone())).await.fails(422);
    assert!(message.contains("failed to allocate IP 10.96.0.9: provided IP is already allocated"), "{message}");
    assert!(message.contains("spec.ports[0].nodePort: Invalid value: 30009: provided port is already allocated"));
    // A change of type releases the node port and keeps the cluster IP.
    let path = format!("{SERVICES}/a");
    let plain = cluster.merge(&path, json!({"spec": {"type": "ClusterIP"}})).await.ok(200);
    assert_eq!((address(&plain), &plain["spec"]["ports"][0]["nodePort"]), (address(&first), &json!(null)));
    let other = json!({"type": "NodePort", "ports": [{"name": "x", "port": 80, "nodePort": 30009}]});
    assert_eq!(node_port(&cluster.post(SERVICES, service("b", other)).await.ok(201)), 30_009);
    let message = cluster.merge(&path, json!({"spec": {"clusterIP": "10.96.0.10"}})).await.fails(422);
    assert!(
        message.contains("spec.clusterIPs[0]: Invalid value: [\"10.96.0.10\"]: may not change once set"),
        "{message}"
    );
    cluster.delete(&path, Value::Null).await.ok(200);
    assert_eq!(
        address(&cluster.post(SERVICES, service("c", json!({"clusterIP": "10.96.0.9"}))).await.ok(201)),
        "10.96.0.9"
    );
}

#[tokio::test]
async fn a_service_gets_node_ports_when_it_needs_them() {
    let cluster = Cluster::new().await;
    let first = cluster.post(SERVICES, service("a", json!({}))).await.ok(201);
    let path = format!("{SERVICES}/a");
    let balanced = cluster.merge(&path, json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}));
    let balanced = balanced.await.ok(200);
    assert_eq!(address(&balanced), address(&first));
    let (port, health) = (node_port(&balanced), balanced["spec"]["healthCheckNodePort"].as_i64().expect("a port"));
    assert_ne!(port, health);
    // Nothing changes when it is written again without them.
    let mut spec = balanced["spec"].clone();
    for key in ["clusterIP", "clusterIPs", "healthCheckNodePort", "ipFamilies", "ipFamilyPolicy"] {
        spec.as_object_mut().expect("a map").remove(key);
    }
    spec["ports"] = json!([{"name": "x", "port": 80}]);
    let again = cluster.put(&path, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok(200);
    assert_eq!(again["spec"], balanced["spec"]);
    // A dry run allocates nothing.
    let dry = format!("{SERVICES}?dryRun=All");
    let tried = cluster.ask(Method::Post, &dry).body(&service("d", json!({"clusterIP": "10.96.0.50"}))).send().await;
    assert_eq!(address(&tried.ok(201)), "10.96.0.50");
    cluster.post(SERVICES, service("e", json!({"clusterIP": "10.96.0.50"}))).await.ok(201);
}

#[tokio::test]
async fn a_proxy_speaks_to_a_pod_behind_the_service() {
    let cluster = Cluster::new().await;
    cluster.pod("web-1", "n1").await;
    cluster.post(SERVICES, service("web", json!({}))).await.ok(201);
    let open = async |name: &str| {
        let path = format!("{SERVICES}/{name}/proxy");
        cluster.ask(Method::Get, &path).accept(STREAM_ACCEPT).send().await
    };
    assert_eq!(open("web:80").await.fails(503), "no endpoints available for service \"web:80\"");
    assert_eq!(open("nobody").await.fails(404), "services \"nobody\" not found");
    let endpoint =
        json!({"addresses": ["10.1.0.1"], "targetRef": {"kind": "Pod", "namespace": "default", "name": "web-1"}});
    let slice = json!({"metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"name": "x", "port": 8080}], "endpoints": [endpoint]});
    cluster.post("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", slice).await.ok(201);
    for name in ["web", "web:80", "http:web:x"] {
        open(name).await.ok(200);
    }
    let opened = cluster.opened.0.lock().expect("streams");
    let is_right = |operation: &Operation| matches!(operation, Operation::PortForward { port: 8080 });
    assert!(opened.len() == 3 && opened.iter().all(|stream| stream.pod == "web-1" && is_right(&stream.operation)));
}

#[tokio::test]
async fn every_cluster_has_its_service_and_system_classes() {
    let cluster = Cluster::new().await;
    let kubernetes = cluster.get(&format!("{SERVICES}/kubernetes")).await.ok(200);
    assert_eq!((address(&kubernetes).as_str(), &kubernetes["spec"]["ports"][0]["port"]), ("10.96.0.1", &json!(443)));
    let deletion = cluster.delete("/apis/scheduling.k8s.io/v1/priorityclasses/system-node-critical", json!({})).await;
    assert_eq!(deletion.code, 403);
    let classes = cluster.get("/apis/scheduling.k8s.io/v1/priorityclasses").await.ok(200);
    let values: Vec<&Value> = classes["items"].as_array().expect("items").iter().map(|class| &class["value"]).collect();
    assert_eq!(values, [&json!(2_000_000_000), &json!(2_000_001_000)]);
}

#[tokio::test]
async fn in_a_dual_stack_cluster_services_have_two_addresses_if_they_wish() {
    let cluster = Cluster::new().await;
    let policy = |policy: &str| json!({"ipFamilyPolicy": policy});
    let message = cluster.post(SERVICES, service("a", policy("RequireDualStack"))).await.fails(422);
    assert!(message.contains("this cluster is not configured for dual-stack services"), "{message}");
    let early = cluster.post(SERVICES, service("early", policy("PreferDualStack"))).await.ok(201);
    assert_eq!(early["spec"]["ipFamilies"], json!(["IPv4"]));

    let ranges = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";
    cluster.merge(ranges, json!({"spec": {"cidrs": ["10.96.0.0/12", "fd00:10:96::/112"]}})).await.ok(200);
    let addresses = |service: &Value| -> Vec<String> {
        let all = service["spec"]["clusterIPs"].as_array().expect("addresses").iter();
        all.map(|address| address.as_str().expect("a text").to_owned()).collect()
    };
    let plain = cluster.post(SERVICES, service("plain", json!({}))).await.ok(201);
    assert_eq!(addresses(&plain).len(), 1);
    let both = cluster.post(SERVICES, service("both", policy("RequireDualStack"))).await.ok(201);
    let given = addresses(&both);
    assert!(given.len() == 2 && given[0] == address(&both) && given[1].starts_with("fd00:10:96::"), "{given:?}");
    let taken = json!({"clusterIP": given[1]});
    let message = cluster.post(SERVICES, service("b", taken)).await.fails(422);
    assert!(message.contains("provided IP is already allocated"), "{message}");

    // An existing Service stays single-stack until it is updated. A released address can be replaced by another.
    let path = format!("{SERVICES}/early");
    let same = cluster.merge(&path, json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
    assert_eq!(addresses(&same), addresses(&early));
    let more = cluster.merge(&path, json!({"spec": policy("RequireDualStack")})).await.ok(200);
    assert_eq!((addresses(&more).len(), &addresses(&more)[0]), (2, &address(&early)));
    let less = cluster.merge(&path, json!({"spec": policy("SingleStack")})).await.ok(200);
    assert_eq!((addresses(&less), &less["spec"]["ipFamilies"]), (addresses(&early), &json!(["IPv4"])));
    cluster.post(SERVICES, service("c", json!({"clusterIP": addresses(&more)[1]}))).await.ok(201);
}

#[tokio::test]
async fn an_added_service_cidr_provides_addresses() {
    const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs";
    let cluster = Cluster::new().await;
    let at = |name: &str, ip: &str| service(name, json!({"clusterIP": ip}));
    cluster.post(SERVICES, at("a", "10.2.0.5")).await.fails(422);
    cluster.post(RANGES, json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.2.0.0/24"]}})).await.ok(201);
    cluster.post(SERVICES, at("a", "10.2.0.5")).await.ok(201);
    assert!(!address(&cluster.post(SERVICES, service("b", json!({}))).await.ok(201)).starts_with("10.2."));
    cluster.delete(&format!("{RANGES}/more"), Value::Null).await.ok(200);
    cluster.post(SERVICES, at("c", "10.2.0.6")).await.fails(422);
    cluster.merge(&format!("{SERVICES}/a"), json!({"metadata": {"labels": {"a": "b"}}})).await.ok(200);
}
