//! Pods get random statuses on Kubus and on kube-apiserver, and `kubectl get` must show the same rows.

use super::{merge_patch, reference, stop_controllers};
use kubus_tests::Cluster;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const TABLE: &str = "accept: application/json;as=Table;v=v1;g=meta.k8s.io";
const CASES: usize = 300;

fn container_status(name: &str, rng: &mut StdRng) -> Value {
    let state = match rng.random_range(0..6) {
        0 => json!({"waiting": {"reason": "CrashLoopBackOff"}}),
        1 => json!({"terminated": {"exitCode": 3}}),
        2 | 3 => json!({"terminated": {"exitCode": 0, "reason": "Completed"}}),
        _ => json!({"running": {}}),
    };
    // So long ago that both servers print the same age.
    let finished = format!("{}-06-01T00:00:00Z", rng.random_range(2000..2010));
    json!({"name": name, "image": "i:1", "imageID": "", "state": state, "ready": rng.random_bool(0.7),
        "started": rng.random_bool(0.7), "restartCount": rng.random_range(0..9),
        "lastState": {"terminated": {"exitCode": 1, "finishedAt": finished}}})
}

#[tokio::test]
async fn pod_rows_agree_with_kube_apiserver() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=0", "--disable=ingress,local-storage"]);
    cluster.wait_for("kubus get serviceaccount default", super::TIMEOUT, |_| true);
    stop_controllers(&cluster);
    let (reference, _processes) = reference(&cluster, "").await;
    reference.create("/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}})).await;
    let servers = [cluster.https(1), reference];
    let plain = |name: &str| json!({"name": name, "image": "i:1"});
    let sidecar = |name: &str| json!({"name": name, "image": "i:1", "restartPolicy": "Always"});
    let spec = json!({"initContainers": [sidecar("a"), plain("b"), sidecar("c")], "containers": [plain("d"), plain("e"), plain("f")]});
    let mut rng = StdRng::seed_from_u64(1);
    for case in 0..CASES {
        let condition = |kind| json!({"type": kind, "status": if rng.random_bool(0.5) { "True" } else { "False" }});
        let conditions = ["Initialized", "Ready"].map(condition);
        let statuses = ["a", "b", "c", "d", "e", "f"].map(|name| container_status(name, &mut rng));
        let patch = json!({"status": {"phase": "Running", "conditions": conditions,
            "initContainerStatuses": statuses[..3], "containerStatuses": statuses[3..]}});
        let mut rows = Vec::new();
        for server in &servers {
            server.create(PODS, &json!({"metadata": {"name": format!("p{case}")}, "spec": spec})).await;
            let response = merge_patch(server, &format!("{PODS}/p{case}/status"), &patch).await;
            assert_eq!(response.code, 200, "{}", response.text());
            let table = server.ask("GET", &format!("{PODS}/p{case}"), &[TABLE], "").await.json();
            // The columns before the age.
            rows.push(table["rows"][0]["cells"].as_array().expect("a row")[..4].to_vec());
        }
        // Since 1.35, a completed container no longer hides one that failed.
        let has_failure = statuses[3..].iter().any(|status| status["state"]["terminated"]["exitCode"] == 3);
        if has_failure && matches!(rows[1][2].as_str(), Some("Completed" | "NotReady")) {
            rows[1][2] = "ExitCode:3".into();
        }
        assert_eq!(rows[0], rows[1], "{patch}");
    }
}
