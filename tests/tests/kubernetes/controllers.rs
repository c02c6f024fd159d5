//! kube-controller-manager and kube-scheduler drive Kubus's API server, with their default content type, protobuf.

use super::{Process, TIMEOUT, stop_controllers};
use kubus_tests::{Cluster, images};
use std::time::{Duration, Instant};

/// How long nothing may change before the controllers count as settled.
const QUIET: Duration = Duration::from_secs(5);
const WORKLOADS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}, annotations: {}}
    spec:
      hostNetwork: false
      tolerations: []
      containers:
      - name: web
        image: nginx:1.14.2
        env: [{name: EMPTY, value: ""}, {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: "nginx:1.14.2", stdin: false}]}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: once}
spec:
  completions: 2
  template: {spec: {restartPolicy: Never, volumes: [], containers: [{name: once, image: "nginx:1.14.2", command: ["true"]}]}}
"#;

#[test]
fn workloads_roll_out_and_a_namespace_is_deleted() {
    images::ensure();
    let cluster = Cluster::up(&[]);
    cluster.wait_for("kubus get node kubus -o jsonpath={.spec.taints}", TIMEOUT, str::is_empty);
    stop_controllers(&cluster);
    let common = "--kubeconfig kubeconfig --secure-port 0";
    // Node Leases follow usage reports, not heartbeats, so the node lifecycle controller stays off.
    let _manager = Process::start(
        &cluster,
        "kube-controller-manager",
        &format!("{common} --controllers *,-nodelifecycle --flex-volume-plugin-dir plugins"),
    );
    let _scheduler = Process::start(&cluster, "kube-scheduler", common);
    let run = |line: &str| cluster.run(&format!("kubus -n shop {line}"));
    run("create namespace shop");
    run(&format!("apply -f {}", cluster.manifest("workloads.yaml", WORKLOADS)));
    for workload in ["deployment/web", "statefulset/db"] {
        let rolled_out =
            || cluster.wait_for(&format!("kubus -n shop rollout status {workload} --timeout=5s"), TIMEOUT, |_| true);
        rolled_out();
        run(&format!("set image {workload} *=nginx:1.16.1"));
        rolled_out();
    }
    run("wait job/once --for=condition=Complete --timeout=120s");
    assert_eq!(run("get replicasets,controllerrevisions -o name").lines().count(), 4);
    assert_eq!(run("get deployment web -o jsonpath={.metadata.generation}"), "2");

    // The audit log also shows writes that change nothing.
    let read = |name: &str| std::fs::read_to_string(cluster.home().join(format!("logs/{name}.log"))).expect("a log");
    let (mut last, mut since) = ((0, String::new()), Instant::now());
    cluster.wait("the controllers to stop writing", TIMEOUT, || {
        let versions = run("get all,endpoints,endpointslices -o jsonpath={..resourceVersion}");
        if std::mem::replace(&mut last, (read("apiserver-1-audit").matches("/namespaces/shop/").count(), versions))
            != last
        {
            since = Instant::now();
        }
        (since.elapsed() > QUIET).then_some(())
    });
    run("delete namespace shop --timeout=120s");
    let logs = read("kube-controller-manager") + &read("kube-scheduler");
    let symptoms = ["decod", "unmarshal", "protobuf", "is invalid", "Failed to watch", "unknown field"];
    let errors: Vec<&str> = logs.lines().filter(|line| symptoms.iter().any(|symptom| line.contains(symptom))).collect();
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}
