//! Unmodified Prometheus and Traefik run in pods with client-go's in-cluster configuration.

use kubus_tests::testbed::command::run;
use kubus_tests::{Cluster, images, tools};
use serde_json::Value;
use std::time::Duration;

/// Queries Prometheus through Traefik until it has discovered and scraped the API server, a node and a pod.
fn prometheus_behind_traefik(flags: &[&str]) -> Cluster {
    for name in ["prometheus", "traefik"] {
        images::of_binary(&format!("{name}:test"), name, &tools::require(name));
    }
    let cluster = Cluster::up(flags);
    cluster.run(&format!("kubus apply -f {}", cluster.manifest("addons.yaml", include_str!("in_cluster.yaml"))));
    let mut last = Vec::new();
    cluster.wait("a healthy target of each job", Duration::from_secs(120), || {
        let response: Value =
            serde_json::from_str(&run("curl -sfm 3 http://127.0.0.1:30080/api/v1/targets").ok()?).ok()?;
        let targets = response["data"]["activeTargets"].as_array()?;
        let errors: Vec<Value> = targets.iter().map(|target| target["lastError"].clone()).collect();
        if std::mem::replace(&mut last, errors) != last {
            println!("scrape errors: {last:?}");
        }
        let is_up = |job: &&str| targets.iter().any(|target| target["scrapePool"] == *job && target["health"] == "up");
        ["apiservers", "nodes", "pods"].iter().all(is_up).then_some(())
    });
    for pod in ["prometheus", "traefik"] {
        let log = cluster.run(&format!("kubus logs {pod}"));
        assert!(!log.contains("x509") && !log.contains("Failed to watch"), "{log}");
    }
    cluster
}

#[test]
fn on_a_default_cluster() {
    prometheus_behind_traefik(&[]);
}

#[test]
fn with_custom_cidrs() {
    let cluster = prometheus_behind_traefik(&["--nodes=2", "--pod-cidr=10.42.0.0/16", "--service-cidr=10.43.0.0/24"]);
    assert!(cluster.run("kubus get pod traefik -o jsonpath={.status.podIP}").starts_with("10.42."));
    assert!(cluster.run("kubus get service traefik -o jsonpath={.spec.clusterIP}").starts_with("10.43.0."));
}
