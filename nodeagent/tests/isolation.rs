//! A pod's namespaces, privileges and resources, as its processes see them.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::support::host::{Host, NODE, container_id, exec, first};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn processes_have_the_names_users_and_rights_of_their_pod() {
    let host = Host::new("rights").await;
    let _agent = host.agent().await;
    let script = "busybox id; busybox hostname -f; cat /etc/hosts /etc/resolv.conf; \
        busybox grep -E 'CapEff|NoNewPrivs' /proc/self/status; { echo > /file; } 2>&1; exit 1";
    let mut container = host.shell("c", script);
    container["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container["securityContext"] = json!({"readOnlyRootFilesystem": true, "allowPrivilegeEscalation": false,
        "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": true});
    host.cluster.create_pod(NODE, "p", json!({
        "restartPolicy": "Never", "hostname": "web", "subdomain": "shop", "dnsPolicy": "None",
        "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["one.example", "other.example"]}],
        "dnsConfig": {"nameservers": ["192.0.2.53"], "searches": ["example.com"], "options": [{"name": "ndots", "value": "2"}]},
        "securityContext": {"runAsUser": 1000, "runAsGroup": 3000, "supplementalGroups": [4000], "fsGroup": 2000},
        "containers": [container],
    }));
    let mut root = host.shell("c", "exit 0");
    root["securityContext"] = json!({"runAsNonRoot": true});
    host.cluster.create_pod(NODE, "root", json!({"containers": [root]}));

    let ended =
        host.cluster.wait_pod("p", "end", |p| first(p)["state"]["terminated"]["message"].as_str().map(str::to_owned));
    let told = ended.await;
    for expected in [
        "uid=1000 gid=3000 groups=2000,3000,4000",
        "web.shop.default.svc.cluster.local\n",
        "192.0.2.1\tone.example\tother.example\n",
        "nameserver 192.0.2.53",
        "search example.com",
        "ndots:2",
        "CapEff:\t0000000000000000",
        "NoNewPrivs:\t1",
        "Read-only file system",
    ] {
        assert!(told.contains(expected), "no {expected:?} in {told}");
    }
    let waiting = host.cluster.wait_pod("root", "refusal", |p| {
        let waiting = &first(p)["state"]["waiting"];
        (waiting["reason"] == "CreateContainerConfigError").then(|| waiting["message"].clone())
    });
    let message = waiting.await;
    assert!(
        message.as_str().unwrap().starts_with("container has runAsNonRoot and image will run as root"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_pod_gets_another_container_and_other_limits() {
    let host = Host::new("changes").await;
    let _agent = host.agent().await;
    let mut container = host.shell("c", "exec sleep 1000");
    container["resources"] = json!({"limits": {"memory": "32Mi"}});
    host.cluster.create_pod(NODE, "p", json!({"terminationGracePeriodSeconds": 0, "containers": [container]}));
    let before = host.cluster.running("p").await;
    let id = container_id(first(&before));
    let mut debugger = host.shell("debugger", "exec sleep 1000");
    debugger["targetContainerName"] = json!("c");
    host.cluster.change("p", |pod| {
        pod["spec"]["ephemeralContainers"] = json!([debugger]);
        pod["spec"]["containers"][0]["resources"]["limits"]["memory"] = json!("48Mi");
    });
    let added = host.cluster.wait_pod("p", "added container", |p| {
        let status = &p["status"]["ephemeralContainerStatuses"][0];
        status["state"]["running"].is_object().then(|| container_id(status))
    });
    let (processes, _) = exec(&host.runtime, &added.await, &["busybox", "ps"], None, false).await;
    assert_eq!(processes.matches("sleep 1000").count(), 2, "its own and the one it looks at: {processes}");
    host.cluster.wait("event", |o| o.events.iter().any(|e| e["reason"] == "ResizeCompleted").then_some(())).await;
    let details = host.docker.inspect_container(&id, None).await.unwrap();
    assert_eq!(details.host_config.unwrap().memory, Some(48 << 20));
    assert_eq!(container_id(first(&host.cluster.pod("p").unwrap())), id, "it was not restarted");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_part_of_a_volume_is_mounted_and_never_leads_out_of_it() {
    let host = Host::new("parts").await;
    let _agent = host.agent().await;
    let script = "busybox mkdir /v/in; echo inside > /v/in/file; busybox ln -s / /v/out";
    let mut writer = host.shell("writer", script);
    writer["volumeMounts"] = json!([{"name": "v", "mountPath": "/v"}]);
    for part in ["in", "out"] {
        let mut reader = host.shell("reader", "cat /part/file");
        reader["volumeMounts"] = json!([{"name": "v", "mountPath": "/part", "subPath": part}]);
        let volumes = json!([{"name": "v", "emptyDir": {}}]);
        let spec =
            json!({"restartPolicy": "Never", "initContainers": [writer], "containers": [reader], "volumes": volumes});
        host.cluster.create_pod(NODE, part, spec);
    }
    let done = host.cluster.wait_pod("in", "end", |p| (p["status"]["phase"] == "Succeeded").then(|| p.clone()));
    assert_eq!(host.logs(&done.await, 0).await, "inside\n");
    let refused = host.cluster.wait_pod("out", "refusal", |p| {
        let waiting = &first(p)["state"]["waiting"];
        (waiting["reason"] == "CreateContainerConfigError").then(|| waiting["message"].clone())
    });
    assert_eq!(refused.await, "failed to prepare subPath for volumeMount: \"out\": it leads out of the volume");
}
