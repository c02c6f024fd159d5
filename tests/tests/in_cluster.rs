//! Unmodified Prometheus and Traefik run in pods with client-go's in-cluster configuration.

use kubus_tests::testbed::command::run;
use kubus_tests::{Cluster, images, tools};
use serde_json::Value;
use std::time::Duration;

/// Queries Prometheus through Traefik until it has discovered and scraped the API server, every node and a pod.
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
        let all_are_up = targets.iter().all(|target| target["health"] == "up");
        (all_are_up && ["apiservers", "nodes", "kubelet", "pods"].iter().all(is_up)).then_some(())
    });
    for pod in ["prometheus", "traefik"] {
        let log = cluster.run(&format!("kubus logs {pod}"));
        assert!(!log.contains("x509") && !log.contains("Failed to watch"), "{log}");
    }
    cluster
}

#[test]
fn on_a_default_cluster() {
    let cluster = prometheus_behind_traefik(&["--provider-id=example://machine-1"]);
    for query in [
        r#"rate(container_cpu_usage_seconds_total{job="cadvisor",pod="prometheus",container="prometheus",image!=""}[1m])>0"#,
        r#"container_memory_working_set_bytes{job="cadvisor",namespace="default",pod="prometheus",container!=""}>1e7"#,
        r#"container_network_receive_bytes_total{job="cadvisor",pod="traefik",interface="eth0"}>0"#,
        r#"pod_memory_working_set_bytes{job="resource",pod="prometheus"}>1e7"#,
        r#"kubelet_running_pods{job="kubelet"}*on(instance)kubelet_node_name{job="kubelet"}==2"#,
        r#"kubelet_pod_start_duration_seconds_count{job="nodes"}==2"#,
        r#"kubelet_volume_stats_used_bytes{job="kubelet",namespace="default",persistentvolumeclaim="samples"}>0"#,
        r#"container_fs_usage_bytes{job="kubelet-cadvisor",container="prometheus"}>0"#,
        r#"prober_probe_total{pod="prometheus",probe_type="Liveness",result="successful"}>0"#,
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
    let mut volumes = pod.and_then(|pod| pod["volume"].as_array()).into_iter().flatten();
    assert!(volumes.any(|volume| volume["pvcRef"]["name"] == "samples"), "{summary}");
    assert!(cluster.run(&format!("kubus get --raw /api/v1/nodes/{node}/proxy/pods")).contains("traefik:test"));
    let fields = "{.spec.providerID},{.status.daemonEndpoints.kubeletEndpoint.Port}";
    assert_eq!(cluster.run(&format!("kubus get node {node} -o jsonpath={fields}")), "example://machine-1,10250");
    kubelet_api_checks_credentials(&cluster);
    lease_is_renewed_for_readers_and_watchers(&cluster, &node);
}

fn kubelet_api_checks_credentials(cluster: &Cluster) {
    let status = |options: &str, path: &str| {
        run(&format!("curl -skm 20 -o /dev/null -w %{{http_code}} {options} https://127.0.0.1:10250{path}"))
            .expect("a response")
    };
    let token = format!("--oauth2-bearer {}", cluster.run("kubus create token addons"));
    let pki = cluster.home().join("pki");
    let admin = format!("--cert {0}/admin.crt --key {0}/admin.key", pki.display());
    for (options, path, expected) in [
        ("", "/healthz", "401"),
        ("--oauth2-bearer invalid", "/metrics", "401"),
        (&token, "/pods", "200"),
        (&token, "/stats/summary", "403"),
        (&admin, "/stats/summary", "200"),
    ] {
        assert_eq!(status(options, path).trim(), expected, "{path}");
    }
    let key_id = kubus_client::certificate::read(&pki.join("admin.crt")).expect("the admin certificate").key_id;
    let revoked = pki.join(kubus_client::certificate::REVOKED_FILE);
    std::fs::write(&revoked, key_id).expect("written");
    assert_eq!(status(&admin, "/pods").trim(), "401");
    std::fs::remove_file(revoked).expect("removed");
}

fn lease_is_renewed_for_readers_and_watchers(cluster: &Cluster, node: &str) {
    let get = format!("kubus get lease {node} -n kube-node-lease -o jsonpath=");
    let renewal = |time: &str| time.parse::<jiff::Timestamp>().expect("a time");
    let created = renewal(&cluster.run(&format!("{get}{{.metadata.creationTimestamp}}")));
    let is_renewed = |time: &str| renewal(time).as_second() > created.as_second();
    cluster.wait_for(&format!("{get}{{.spec.renewTime}}"), Duration::from_secs(60), is_renewed);
    // A list at an exact revision has what is stored, as a watch does.
    cluster.wait("a stored renewal", Duration::from_secs(60), || {
        let revision = cluster.run(&format!("{get}{{.metadata.resourceVersion}}"));
        let path = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let list =
            cluster.run(&format!("kubus get --raw {path}?resourceVersionMatch=Exact&resourceVersion={revision}"));
        is_renewed(serde_json::from_str::<Value>(&list).ok()?["items"][0]["spec"]["renewTime"].as_str()?).then_some(())
    });
}

#[test]
fn with_custom_cidrs() {
    let cluster = prometheus_behind_traefik(&["--nodes=2", "--pod-cidr=10.42.0.0/16", "--service-cidr=10.43.0.0/24"]);
    assert!(cluster.run("kubus get pod traefik -o jsonpath={.status.podIP}").starts_with("10.42."));
    assert!(cluster.run("kubus get service traefik -o jsonpath={.spec.clusterIP}").starts_with("10.43.0."));
}
