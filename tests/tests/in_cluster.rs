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
    let cluster = prometheus_behind_traefik(&[]);
    for query in [
        r#"rate(container_cpu_usage_seconds_total{job="cadvisor",pod="prometheus",container="prometheus",image!=""}[1m])>0"#,
        r#"container_memory_working_set_bytes{job="cadvisor",namespace="default",pod="prometheus",container!=""}>1e7"#,
        r#"container_network_receive_bytes_total{pod="traefik",interface="eth0"}>0"#,
        r#"pod_memory_working_set_bytes{job="resource",pod="prometheus"}>1e7"#,
    ] {
        cluster.wait(query, Duration::from_secs(60), || {
            let response =
                run(&format!("curl -sfm 3 http://127.0.0.1:30080/api/v1/query --data-urlencode query={query}"));
            (serde_json::from_str::<Value>(&response.ok()?).ok()?["data"]["result"].as_array()?.len() == 1)
                .then_some(())
        });
    }
    let node = cluster.run("kubus get nodes -o jsonpath={.items[0].metadata.name}");
    let summary = cluster.run(&format!("kubus get --raw /api/v1/nodes/{node}/proxy/stats/summary"));
    let summary: Value = serde_json::from_str(&summary).expect("JSON");
    assert_eq!(summary["node"]["nodeName"], node);
    let pod = summary["pods"].as_array().into_iter().flatten().find(|pod| pod["podRef"]["name"] == "prometheus");
    assert!(
        pod.and_then(|pod| pod["containers"][0]["memory"]["workingSetBytes"].as_u64()) > Some(10_000_000),
        "{summary}"
    );
}

#[test]
fn with_custom_cidrs() {
    let cluster = prometheus_behind_traefik(&["--nodes=2", "--pod-cidr=10.42.0.0/16", "--service-cidr=10.43.0.0/24"]);
    assert!(cluster.run("kubus get pod traefik -o jsonpath={.status.podIP}").starts_with("10.42."));
    assert!(cluster.run("kubus get service traefik -o jsonpath={.spec.clusterIP}").starts_with("10.43.0."));
}
