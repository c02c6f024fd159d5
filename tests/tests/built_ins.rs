//! Turning the built-in replacements of add-ons off and on.

use kubus_tests::Cluster;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const ADDRESSES: &str = "kubus get service web -o jsonpath={.status.loadBalancer.ingress}";
const METRICS: &str = "/apis/metrics.k8s.io/v1beta1/nodes";
const CLASSES: &str = "kubus get ingressclasses,storageclasses -o name";

#[test]
fn disabled_built_ins_remove_their_addresses_and_classes() {
    let cluster = Cluster::up(&["--runtime=sim"]);
    cluster.run("kubus create service loadbalancer web --tcp=80");
    cluster.wait_for(ADDRESSES, TIMEOUT, |addresses| addresses.contains("ip"));
    cluster.run("kubus up --disable=load-balancer,ingress,local-storage,metrics");
    cluster.wait_for(ADDRESSES, TIMEOUT, |addresses| addresses.trim().is_empty());
    cluster.wait_for(CLASSES, TIMEOUT, |classes| classes.trim().is_empty());
    assert!(!cluster.run("kubus api-versions").contains("metrics.k8s.io"));
    let metrics = cluster.command(&["get", "--raw", METRICS]).output().expect("kubus runs");
    assert!(kubus_tests::cluster::text(&metrics.stderr).contains("NotFound"), "{metrics:?}");
    cluster.run("kubus up --disable=none");
    cluster.wait_for(ADDRESSES, TIMEOUT, |addresses| addresses.contains("ip"));
    cluster.wait_for(CLASSES, TIMEOUT, |classes| classes.lines().count() == 2);
    assert!(cluster.run(&format!("kubus get --raw {METRICS}")).contains("NodeMetricsList"));
}
