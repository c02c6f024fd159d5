//! Containers for looking into pods, copies and nodes of a fake cluster.

use crate::fake::FakeServer;
use serde_json::{Value, json};

fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "web", "namespace": "default", "labels": {"app": "web"}, "uid": "u"},
        "spec": {"nodeName": "n1", "initContainers": [{"name": "i", "image": "i"}],
            "containers": [{"name": "app", "image": "a", "args": ["x"], "livenessProbe": {}}]},
        "status": {"phase": "Running"}})
}

/// The body of the last request.
fn sent(server: &FakeServer) -> (String, Value) {
    let request = server.requests().pop().expect("a request");
    let (head, body) = request.split_once(" {").expect("a body");
    (head.to_owned(), serde_json::from_str(&format!("{{{body}")).expect("JSON"))
}

#[tokio::test]
async fn a_running_pod_gets_another_container() {
    let server = FakeServer::with(&[pod()]);
    let outcome = server.run("debug web --image=busybox -c dbg --target=app --env=A=1 -- sleep 5").await;
    assert_eq!((outcome.err.as_str(), outcome.code), ("", 0));
    assert!(outcome.out.starts_with("Targeting container \"app\". If you don't see processes"), "{}", outcome.out);
    let (head, patch) = sent(&server);
    assert!(head.starts_with("PATCH /api/v1/namespaces/default/pods/web/ephemeralcontainers"), "{head}");
    let container = &patch["spec"]["ephemeralContainers"][0];
    for (pointer, expected) in [
        ("/name", json!("dbg")),
        ("/image", json!("busybox")),
        ("/command", json!(["sleep", "5"])),
        ("/env", json!([{"name": "A", "value": "1"}])),
        ("/targetContainerName", json!("app")),
        ("/securityContext/capabilities/add", json!(["SYS_PTRACE"])),
    ] {
        assert_eq!(container.pointer(pointer), Some(&expected), "{container}");
    }
}

#[tokio::test]
async fn a_copy_is_stripped_of_its_place() {
    let server = FakeServer::with(&[pod()]);
    let outcome = server.run("debug web --copy-to=twin --container=app --set-image=*=b -- sh").await;
    assert_eq!((outcome.out.as_str(), outcome.err.as_str()), ("", ""));
    let (head, copy) = sent(&server);
    assert!(head.starts_with("POST /api/v1/namespaces/default/pods"), "{head}");
    let container = json!({"name": "app", "image": "b", "command": ["sh"],
        "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}}});
    assert_eq!(copy["metadata"], json!({"name": "twin", "namespace": "default"}));
    let spec = json!({"containers": [container], "initContainers": [{"name": "i", "image": "i"}], "shareProcessNamespace": true});
    assert_eq!(copy["spec"], spec);
    server.run("debug web --copy-to=other --image=busybox --same-node --keep-labels --replace -q").await;
    assert!(server.requests().pop().expect("a request").starts_with("DELETE /api/v1/namespaces/default/pods/web"));
}

#[tokio::test]
async fn a_node_is_seen_from_a_pod() {
    let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"}});
    let server = FakeServer::with(&[node]);
    let outcome = server.run("debug node/n1 --image=busybox").await;
    assert!(outcome.out.starts_with("Creating debugging pod node-debugger-n1-"), "{outcome:?}");
    let (_, pod) = sent(&server);
    let spec = &pod["spec"];
    assert_eq!((&spec["nodeName"], &spec["hostPID"], &spec["hostNetwork"]), (&json!("n1"), &json!(true), &json!(true)));
    assert_eq!(spec["containers"][0]["volumeMounts"][0]["mountPath"], "/host");
}

#[tokio::test]
async fn what_does_not_fit_together_is_refused() {
    let server = FakeServer::with(&[pod()]);
    for (line, expected) in [
        ("debug web", "you must specify --image when not using --copy-to."),
        ("debug --image=a", "NAME or filename is required for debug"),
        ("debug web --image=a --replace", "--replace may only be used with --copy-to."),
        ("debug web --image=a -t", "-i/--stdin is required for containers with -t/--tty=true"),
        ("debug web --copy-to=x", "you must specify --image, --set-image or command arguments."),
        (
            "debug web --copy-to=x --image=a --target=b",
            "--target is incompatible with --copy-to. Use --share-processes instead.",
        ),
        ("debug web --image=a --profile=x", "unknown profile: x"),
        ("debug web --image=a --image-pull-policy=x", "invalid image pull policy: x"),
        ("debug nope --image=a", "pods \"nope\" not found"),
    ] {
        let outcome = server.run(line).await;
        assert!(outcome.err.contains(expected) && outcome.code == 1, "{line}: {outcome:?}");
    }
}
