//! The documents' unhealthy server beside a healthy one: its probe fails, its container is killed and started again.

use kubus_tests::{Cluster, images};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);

/// As in the third document, with a healthy neighbour; probed every second instead of every ten and killed after one
/// second instead of thirty.
const PODS: &str = "
apiVersion: v1
kind: Pod
metadata:
  name: kubia-liveness
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - image: ksfzhaohui/kubia-unhealthy
    imagePullPolicy: IfNotPresent
    name: kubia
    livenessProbe:
      httpGet:
        path: /
        port: 8080
      periodSeconds: 1
---
apiVersion: v1
kind: Pod
metadata:
  name: kubia-manual
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - image: ksfzhaohui/kubia
    imagePullPolicy: IfNotPresent
    name: kubia
    ports:
    - {name: http, containerPort: 8080}
    readinessProbe: {httpGet: {port: http}, periodSeconds: 1}
    livenessProbe: {tcpSocket: {port: http}, periodSeconds: 1}
";

#[test]
fn an_unhealthy_server_is_started_again_and_the_user_can_see_why() {
    images::ensure();
    let cluster = Cluster::up(&["--control-planes", "1", "--nodes", "1"]);
    let file = cluster.manifest("kubia.yml", PODS);
    cluster.run(&format!("kubectl create -f {file}"));
    cluster.run("kubectl wait --for=condition=Ready pod/kubia-manual --timeout=60s");
    cluster.wait_for("kubectl get pods kubia-liveness --no-headers", SOON, |row| {
        let columns: Vec<&str> = row.split_whitespace().collect();
        columns[1..3] == ["1/1", "Running"] && columns[3] != "0"
    });
    let told = |reason: &str| {
        let events = cluster.json(&format!("kubectl get events --field-selector reason={reason}"));
        events["items"].as_array().expect("events").iter().map(|e| e["message"].clone()).collect::<Vec<_>>()
    };
    // A server that is still starting refuses connections, which is told too.
    let unhealthy = told("Unhealthy");
    assert!(
        unhealthy.contains(&"Liveness probe failed: HTTP probe failed with statuscode: 500".into()),
        "{unhealthy:?}"
    );
    assert_eq!(told("Killing"), ["Container kubia failed liveness probe, will be restarted"]);
    // The document reads these in what `describe` prints.
    let pod = cluster.json("kubectl get pod kubia-liveness");
    let last = &pod["status"]["containerStatuses"][0]["lastState"]["terminated"];
    assert_eq!((last["reason"].as_str(), last["exitCode"].as_i64()), (Some("Error"), Some(137)), "{pod:#}");
    let healthy = cluster.run("kubectl get pod kubia-manual --no-headers");
    assert_eq!(healthy.split_whitespace().collect::<Vec<_>>()[1..4], ["1/1", "Running", "0"]);
}
