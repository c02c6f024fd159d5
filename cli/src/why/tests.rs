//! The output of `kubus why`, on a fake API server.

use crate::fake::FakeServer;
use serde_json::{Value, json};

fn pod(name: &str, spec: &Value, status: &Value) -> Value {
    let mut whole = json!({"containers": [{"name": "c", "image": "x", "resources": {"limits": {"memory": "64Mi"}}}]});
    json_patch::merge(&mut whole, spec);
    json!({"apiVersion": "v1", "kind": "Pod", "spec": whole, "status": status,
        "metadata": {"name": name, "namespace": "default", "uid": name, "labels": {"app": "web"}}})
}

fn event(about: &Value, reason: &str, message: &str) -> Value {
    let metadata = &about["metadata"];
    json!({"apiVersion": "v1", "kind": "Event", "reason": reason, "message": message, "type": "Warning",
        "metadata": {"name": format!("{}.{reason}", metadata["name"]), "namespace": "default"},
        "involvedObject": {"kind": about["kind"], "name": metadata["name"], "uid": metadata["uid"], "namespace": "default"},
        "lastTimestamp": "2022-09-28T09:17:00Z"})
}

fn container(state: &Value, ready: bool) -> Value {
    let mut status = json!({"name": "c", "ready": ready, "restartCount": 0});
    json_patch::merge(&mut status, state);
    json!({"phase": "Running", "containerStatuses": [status],
        "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }, "message": "unready: [c]"}]})
}

async fn why(objects: &[Value], line: &str) -> String {
    let outcome = FakeServer::with(objects).run(&format!("why {line}")).await;
    assert_eq!((outcome.err.as_str(), outcome.code), ("", 0), "{line}");
    outcome.out
}

#[tokio::test]
async fn a_pod_says_what_is_wrong_with_it() {
    let here = json!({"nodeName": "n1"});
    let waits = |reason: &str, message: &str| {
        container(&json!({"state": {"waiting": {"reason": reason, "message": message}}}), false)
    };
    let crashed = |ended: Value| {
        let state = json!({"restartCount": 4, "lastState": {"terminated": ended},
            "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 40s"}}});
        container(&state, false)
    };
    let running = |ready| container(&json!({"state": {"running": {}}}), ready);
    for (status, reason, message, expected) in [
        (
            crashed(json!({"exitCode": 3, "reason": "Error", "message": "first\nno database\n"})),
            "BackOff",
            "Back-off restarting failed container",
            "pod/web is in CrashLoopBackOff: container c exited with code 3: no database\n  \
             4 restarts so far; back-off 40s\nNext: kubus logs web -c c --previous\n",
        ),
        (
            crashed(json!({"exitCode": 137, "reason": "OOMKilled"})),
            "BackOff",
            "",
            "pod/web is in CrashLoopBackOff: container c was OOM-killed (memory limit 64Mi)\n  \
             4 restarts so far; back-off 40s\nNext: kubus logs web -c c --previous\n",
        ),
        (
            waits("ImagePullBackOff", "Back-off pulling image \"x\""),
            "Failed",
            "Failed to pull image \"x\": not found",
            "pod/web cannot start: the image of container c cannot be pulled\n  Failed to pull image \"x\": not found\n",
        ),
        (
            waits("CreateContainerConfigError", "configmap \"x\" not found"),
            "Failed",
            "",
            "pod/web cannot start container c: configmap \"x\" not found\n",
        ),
        (
            waits("ContainerCreating", ""),
            "FailedMount",
            "secret \"x\" not found",
            "pod/web cannot start yet\n  secret \"x\" not found\n",
        ),
        (
            running(false),
            "Unhealthy",
            "Readiness probe failed: HTTP probe failed with statuscode: 500",
            "pod/web is running but not ready\n  Readiness probe failed: HTTP probe failed with statuscode: 500\n\
             Next: kubus logs web\n",
        ),
        (running(true), "Pulled", "", "pod/web is running on n1, and all of its containers are ready\n"),
        (
            json!({"phase": "Failed", "reason": "Evicted", "message": "The node was low on resource: memory."}),
            "Evicted",
            "",
            "pod/web has failed: Evicted: The node was low on resource: memory.\nNext: kubus logs web\n",
        ),
    ] {
        let pod = pod("web", &here, &status);
        assert_eq!(why(&[pod.clone(), event(&pod, reason, message)], "pod/web").await, expected);
    }
}

#[tokio::test]
async fn every_node_says_why_it_does_not_take_a_pod() {
    let refused = json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False",
        "reason": "Unschedulable", "message": "0/2 nodes are available: 2 Insufficient cpu."}]});
    let asks = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "3"}}}]});
    let node = |name: &str, cpu: &str| {
        json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}, "spec": {},
            "status": {"allocatable": {"cpu": cpu, "pods": "10"}, "conditions": [{"type": "Ready", "status": "True"}]}})
    };
    let mut small = node("small", "1");
    small["spec"]["unschedulable"] = json!(true);
    let there =
        json!({"nodeName": "large", "containers": [{"name": "c", "resources": {"requests": {"cpu": "2500m"}}}]});
    let mut objects = vec![pod("web", &asks, &refused), pod("other", &there, &json!({"phase": "Running"}))];
    objects.extend([node("large", "4"), small]);
    let expected = "pod/web is unschedulable: it fits on none of the 2 nodes\n  \
                    large  Insufficient cpu (3 requested, 1500m of 4 free)\n  \
                    small  node(s) were unschedulable; Insufficient cpu (3 requested, 1 of 1 free)\n\
                    Next: kubus describe node large\n";
    assert_eq!(why(&objects, "pod/web").await, expected);
    assert_eq!(
        why(&objects, "node/small").await,
        "node/small is cordoned and accepts no new pods\nNext: kubus uncordon small\n"
    );
    objects.push(node("new", "8"));
    let expected = "pod/web should be scheduled soon: it now fits on new\n";
    assert_eq!(why(&objects, "pod web").await, expected);
}

#[tokio::test]
async fn workloads_and_services_tell_of_their_pods() {
    let metadata = json!({"name": "web", "namespace": "default", "uid": "d"});
    let deployment = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata,
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "web"}}},
        "status": {"readyReplicas": 1, "updatedReplicas": 3}});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata,
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]}});
    let fails =
        container(&json!({"state": {"waiting": {"reason": "CreateContainerConfigError", "message": "no x"}}}), false);
    let (here, well) = (json!({"nodeName": "n1"}), container(&json!({"state": {"running": {}}}), true));
    let pods = [pod("a", &here, &fails), pod("b", &here, &fails), pod("c", &here, &well)];
    let all: Vec<Value> = [deployment, service].into_iter().chain(pods).collect();
    assert_eq!(
        why(&all, "deployment/web").await,
        "deployment/web has 1 of 3 pods ready\n  pod/a and 1 more cannot start container c: no x\n"
    );
    assert_eq!(
        why(&all[..3], "service/web").await,
        "service/web has no ready endpoints: 0 of 1 pods are ready\n  pod/a cannot start container c: no x\n"
    );
    assert_eq!(
        why(&all[1..2], "service web").await,
        "service/web has no ready endpoints: no pod has the labels app=web\nNext: kubus get pods --show-labels\n"
    );
}
