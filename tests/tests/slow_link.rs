//! A node behind a slow link.
#![allow(clippy::unwrap_used)]

use kubus_tests::cluster::program;
use kubus_tests::testbed::command::run;
use kubus_tests::testbed::{Delay, Link, Size, Testbed};
use serde_json::json;

#[test]
fn a_node_works_at_one_megabit_and_300_ms() {
    let size = Size { control_planes: 1, workers: 1, has_engines: true, ..Size::default() };
    let testbed = Testbed::up(size, program("kubus").parent().unwrap()).unwrap();
    let (node, name) = (&testbed.hosts[1], &testbed.hosts[1].name);
    node.set_link(&Link { delay: Some(Delay { mean_ms: 150, spread_ms: 0 }), ..Link::default() }).unwrap();
    for device in [format!("qdisc add dev {name}"), format!("-n {name} qdisc add dev eth0")] {
        run(&format!("tc {device} root tbf rate 1mbit burst 16kb latency 400ms")).unwrap();
    }
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": {"file": "x".repeat(900_000)}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "far"}, "spec": {"nodeName": name,
            "volumes": [{"name": "large", "configMap": {"name": "large"}}],
            "containers": [{"name": "main", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "600"],
                "volumeMounts": [{"name": "large", "mountPath": "/large"}]}]}},
    ]});
    let file = node.folder.join("objects.json");
    std::fs::write(&file, objects.to_string()).unwrap();
    testbed.kubus(&["create", "-f", file.to_str().unwrap()]).unwrap();
    testbed
        .kubus(&["wait", "--for=condition=Ready", "pod/far", "--timeout=90s"])
        .unwrap_or_else(|error| panic!("{error}\n{}", testbed.logs()));
    assert_eq!(testbed.kubus(&["exec", "far", "--", "cat", "/large/file"]).unwrap().len(), 900_000);
    testbed.kubus(&["patch", "configmap", "large", "-p", r#"{"data":{"file":"new"}}"#]).unwrap();
    testbed.wait("the update", || Ok(testbed.kubus(&["exec", "far", "--", "cat", "/large/file"])? == "new")).unwrap();
    let log = std::fs::read_to_string(node.home().join(format!("logs/nodeagent-{name}.log"))).unwrap();
    assert!(log.contains("event: connected") && !log.contains("event: disconnected"), "{log}");
    assert!(!testbed.kubus(&["get", "events", "-A"]).unwrap().contains("NodeNotReady"));
}
