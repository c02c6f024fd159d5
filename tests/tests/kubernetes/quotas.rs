//! The objects of `quotas.yaml` are refused in the same words, and add up to the same usage, as in Kubernetes.

use super::{Process, REFERENCE_PORT, TIMEOUT, merge_patch, reference, source, stop_controllers};
use kubus_proto::json::{entries, items, text};
use kubus_tests::Cluster;
use kubus_tests::https::Https;
use serde_json::{Map, Value, json};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(50);
/// A namespace whose quota allows nothing.
const CLOSED: &str = "/api/v1/namespaces/closed";
/// A namespace that has the objects before it gets its quotas.
const FILLED: &str = "/api/v1/namespaces/filled";

/// Each object with its resource.
fn objects(cases: &Value) -> impl Iterator<Item = (&String, Value)> {
    entries(&cases["objects"]).flat_map(|(resource, objects)| {
        items(objects).cloned().enumerate().map(move |(index, mut object)| {
            object["metadata"]["name"] = json!(format!("case-{index}"));
            (resource, object)
        })
    })
}

fn zeroes(resources: &Value) -> Map<String, Value> {
    items(resources).map(|name| (text(name).to_owned(), json!("0"))).collect()
}

async fn fill(client: &Https, cases: &Value) {
    for name in ["closed", "filled"] {
        client.create("/api/v1/namespaces", &json!({"metadata": {"name": name}})).await;
        let account = json!({"metadata": {"name": "default"}});
        client.create(&format!("/api/v1/namespaces/{name}/serviceaccounts"), &account).await;
    }
    for (resource, mut object) in objects(cases) {
        // The copy in the other namespace needs its port to be free.
        if let Some(port) = object.pointer_mut("/spec/ports/0/nodePort") {
            *port = json!(30_002);
        }
        client.create(&format!("{FILLED}/{resource}"), &object).await;
        if let Some(status) = object.get("status") {
            let path = format!("{FILLED}/{resource}/{}/status", text(&object["metadata"]["name"]));
            let response = merge_patch(client, &path, &json!({"status": status})).await;
            assert_eq!(response.code, 200, "{}", response.text());
        }
    }
    for (index, scope) in items(&cases["scopes"]).enumerate() {
        let hard = zeroes(&json!(["count/pods", "count/persistentvolumeclaims"]));
        let spec = json!({"hard": hard, "scopeSelector": {"matchExpressions": [scope]}});
        let quota = json!({"metadata": {"name": format!("scope-{index}")}, "spec": spec});
        client.create(&format!("{FILLED}/resourcequotas"), &quota).await;
    }
    for namespace in [CLOSED, FILLED] {
        let quota = json!({"metadata": {"name": "all"}, "spec": {"hard": zeroes(&cases["resources"])}});
        client.create(&format!("{namespace}/resourcequotas"), &quota).await;
    }
}

/// The usage of each quota, and the response to each object in the closed namespace; `None` until all is counted.
async fn observe(client: &Https, cases: &Value) -> Option<Vec<String>> {
    let mut lines = Vec::new();
    for quota in items(&client.get("/api/v1/resourcequotas").await.json()["items"]) {
        for (name, _) in entries(&quota["spec"]["hard"]) {
            lines.push(format!("{} {name}: {}", quota["spec"]["scopeSelector"], quota["status"]["used"].get(name)?));
        }
    }
    for (resource, object) in objects(cases) {
        let path = format!("{CLOSED}/{resource}?dryRun=All");
        let response = client.ask("POST", &path, &["content-type: application/json"], object.to_string()).await;
        // kube-apiserver admits from a cache, which may not have the quota's status yet.
        lines.push(response.json().get("message")?.to_string());
    }
    Some(lines)
}

async fn settled(client: &Https, cases: &Value) -> Vec<String> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(lines) = observe(client, cases).await {
            return lines;
        }
        assert!(Instant::now() < deadline, "a quota on port {} is not counted, or not enforced", client.port);
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn quota_usage_agrees_with_kubernetes() {
    let cases = std::fs::read_to_string(source("quotas.yaml")).expect("the cases");
    let cases: Value = serde_saphyr::from_str(&cases).expect("valid YAML");
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0"]);
    stop_controllers(&cluster);
    let kubus = cluster.https(1);
    let (reference, _processes) = reference(&cluster, "").await;
    tokio::join!(fill(&kubus, &cases), fill(&reference, &cases));
    // It starts last, so that its first count is the final one.
    let flags = format!(
        "--kubeconfig kubeconfig --master https://localhost:{REFERENCE_PORT} --secure-port 0 --leader-elect=false
         --controllers resourcequota --kube-api-qps 200"
    );
    let _manager = Process::start(&cluster, "kube-controller-manager", &flags);
    let (ours, theirs) = tokio::join!(settled(&kubus, &cases), settled(&reference, &cases));
    assert_eq!(ours.len(), theirs.len());
    let differences: Vec<_> = ours.iter().zip(&theirs).filter(|(ours, theirs)| ours != theirs).collect();
    assert!(differences.is_empty(), "Kubus, then Kubernetes: {differences:#?}");
}
