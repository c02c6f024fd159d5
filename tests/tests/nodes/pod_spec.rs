//! Fields of the pod spec that the node enforces or refuses.

use super::*;

#[test]
fn containers_share_the_pod_level_memory_limit() {
    let cluster = cluster(&[]);
    // Each holds 40 MiB, which the limit allows for one of them.
    let hold = |name| container(name, "exec busybox dd if=/dev/zero of=/dev/null bs=40M", json!({}));
    create(
        &cluster,
        &pod(
            "two",
            &[hold("a"), hold("b"), container("idle", IDLE, json!({}))],
            json!({"resources": {"limits": {"memory": "64Mi", "cpu": "300m"}}}),
        ),
    );
    shows(&cluster, "pod/two", ".status.containerStatuses[*].state.terminated.exitCode", "137");
    let id = cluster.containers(false, &["io.kubernetes.container.name=POD"]).remove(0);
    let parent =
        kubus_tests::testbed::command::run(&format!("docker inspect --format {{{{.HostConfig.CgroupParent}}}} {id}"))
            .unwrap();
    let exists = || {
        ["", "/memory"]
            .iter()
            .any(|mount| std::path::Path::new(&format!("/sys/fs/cgroup{mount}{}", parent.trim())).exists())
    };
    assert!(parent.contains("/kubepods/") && exists(), "{parent}");
    cluster.run("kubus delete pod two");
    cluster.wait("the removal of the pod's cgroup", LIMIT, || (!exists()).then_some(()));
}

#[test]
fn a_resize_is_reported_as_the_node_applied_it() {
    let cluster = cluster(&[]);
    let resources = |memory: &str| json!({"resources": {"requests": {"memory": memory}, "limits": {"memory": memory}}});
    let script = "busybox dd if=/dev/zero bs=24M count=1 | sleep 1000";
    create(&cluster, &pod("p", &[container("c", script, resources("64Mi"))], json!({})));
    reaches(&cluster, "p", "Running");
    let resize = |memory| {
        let patch = json!({"spec": {"containers": [merged(json!({"name": "c"}), resources(memory))]}});
        cluster.run(&format!("kubus patch pod p --subresource resize -p '{patch}'"));
    };
    let reported = || cluster.run("kubus get pod p -o jsonpath={.status.containerStatuses[0].resources.limits.memory}");
    let limit =
        || cluster.run("kubus exec p -- sh -c 'cd /sys/fs/cgroup; cat memory.max || cat memory/memory.limit_in_bytes'");

    resize("4000Gi");
    shows(&cluster, "pod/p", ".status.conditions[?(@.type==\"PodResizePending\")].reason", "Infeasible");
    assert_eq!((reported(), limit()), ("64Mi".to_owned(), format!("{}\n", 64 << 20)));
    let usage = "kubus exec p -- sh -c 'cd /sys/fs/cgroup; cat memory.current || cat memory/memory.usage_in_bytes'";
    cluster.wait_for(usage, LIMIT, |bytes| bytes.trim().parse::<u64>().unwrap() > 24 << 20);
    resize("8Mi");
    shows(
        &cluster,
        "pod/p",
        ".status.conditions[?(@.type==\"PodResizeInProgress\")].message",
        "below the current usage",
    );
    assert_eq!(reported(), "64Mi");
    resize("96Mi");
    cluster.wait_for("kubus get pod p -o jsonpath={.status.conditions[*].type}", LIMIT, |types| {
        !types.contains("Resize") && reported() == "96Mi"
    });
    assert_eq!(limit(), format!("{}\n", 96 << 20));
    assert_eq!(cluster.run("kubus get pod p -o jsonpath={.status.containerStatuses[0].restartCount}"), "0");
}

#[test]
fn the_node_rejects_pods_that_it_cannot_run() {
    let cluster = cluster(&[]);
    let port = json!({"ports": [{"containerPort": 80, "hostPort": 8080}]});
    let bound = |name, own, more| pod(name, &[container("c", IDLE, own)], merged(json!({"nodeName": "first"}), more));
    create(&cluster, &bound("holder", port.clone(), json!({})));
    reaches(&cluster, "holder", "Running");
    for (name, own, more, reason) in [
        ("port", port, json!({}), "NodePorts"),
        ("cpu", json!({"resources": {"requests": {"cpu": "4000"}}}), json!({}), "OutOfcpu"),
        ("windows", json!({}), json!({"os": {"name": "windows"}}), "PodOSNotSupported"),
        (
            "sysctl",
            json!({}),
            json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax", "value": "1"}]}}),
            "SysctlForbidden",
        ),
    ] {
        create(&cluster, &bound(name, own, more));
        shows(&cluster, &format!("pod/{name}"), ".status.reason", reason);
    }
    let warning = create(
        &cluster,
        &bound("claims", json!({}), json!({"resourceClaims": [{"name": "gpu", "resourceClaimName": "absent"}]})),
    );
    assert!(warning.contains("spec.resourceClaims"), "{warning}");
    shows(&cluster, "pod/claims", ".status.conditions[*].reason", "UnsupportedField");
    assert_eq!(cluster.containers(true, &["io.kubernetes.pod.name=claims"]), Vec::<String>::new());
}

#[test]
fn all_containers_restart_together_and_share_the_hosts_file() {
    let cluster = cluster(&[]);
    let mounts = json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let rule = json!({"restartPolicy": "Never", "restartPolicyRules": [{"action": "RestartAllContainers", "exitCodes": {"operator": "In", "values": [42]}}]});
    let script = "until [ -e /v/peer ]; do sleep 0.1; done; [ -e /v/once ] || { touch /v/once; exit 42; }; cat /v/inits /etc/hosts";
    let peer = container("peer", "[ -e /v/peer ] || { touch /v/peer; sleep 1000; }", mounts.clone());
    let more = json!({
        "volumes": [{"name": "v", "emptyDir": {}}],
        "initContainers": [container("init", "echo init >>/v/inits", mounts.clone())],
        "hostAliases": [{"ip": "192.0.2.7", "hostnames": ["one", "two"]}],
    });
    let log = output_of(&cluster, &pod("p", &[container("c", script, merged(mounts, rule)), peer], more));
    assert!(
        log.starts_with("init\ninit\n# Kubernetes-managed hosts file.\n") && log.ends_with("192.0.2.7\tone\ttwo\n"),
        "{log}"
    );
    assert_eq!(cluster.run("kubus get pod p -o jsonpath={.status.containerStatuses[*].restartCount}"), "1 1");
}

#[test]
fn a_stalled_pull_fails_at_the_progress_deadline() {
    let cluster = cluster(&[]);
    let registry = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    cluster.run("kubus down");
    let mut up = cluster.command(&["up"]);
    assert!(up.env("KUBUS_NODE_ARGUMENTS", "--image-pull-progress-deadline 5s").output().unwrap().status.success());
    let image = json!({"image": format!("{}/stalled:1", registry.local_addr().unwrap()), "imagePullPolicy": "Always"});
    let containers = ["a", "b", "c", "d"].map(|name| container(name, IDLE, image.clone()));
    create(&cluster, &pod("p", &containers, json!({})));
    let messages = "kubus get pod p -o jsonpath={.status.containerStatuses[*].state.waiting.message}";
    cluster.wait_for(messages, LIMIT, |all| all.matches("no progress for 5 s").count() == containers.len());
}
