//! Volumes on the node's own disks and in its memory.

use super::*;

fn mounts_below_kubelet_dir() -> usize {
    std::fs::read_to_string("/proc/self/mounts")
        .unwrap()
        .matches(sandbox_path("KUBUS_KUBELET_DIR").to_str().unwrap())
        .count()
}

#[test]
fn secrets_and_tokens_are_in_memory_and_go_with_their_pod() {
    let cluster = cluster(&[]);
    cluster.run("kubus create secret generic s --from-literal=key=one");
    for name in ["deleted", "purged"] {
        create(&cluster, &pod_with_volume(name, IDLE, json!({"secret": {"secretName": "s"}}), json!({})));
        reaches(&cluster, name, "Running");
    }
    let mounts = cluster.run("kubus exec deleted -- cat /proc/mounts");
    assert!(mounts.contains(" /v tmpfs ro") && mounts.contains("/serviceaccount tmpfs ro"), "{mounts}");
    cluster.run(r#"kubus patch secret s -p '{"stringData":{"key":"two"}}'"#);
    cluster.wait_for("kubus exec deleted -- cat /v/key", LIMIT, |value| value == "two");
    cluster.run("kubus delete pod deleted");
    assert_eq!(mounts_below_kubelet_dir(), 2);
    drop(cluster);
    assert_eq!(mounts_below_kubelet_dir(), 0);
    for directory in [sandbox_path("KUBUS_KUBELET_DIR"), sandbox_path("KUBUS_POD_LOGS_DIR")] {
        assert_eq!(std::fs::read_dir(directory.join("pods")).unwrap().count(), 0);
    }
}

#[test]
fn nested_mounts_survive_updates_and_volumes_are_at_the_kubelet_paths() {
    let cluster = cluster(&[]);
    cluster.run("kubus create configmap c --from-literal=a=1 --from-literal=covered=1");
    cluster.run("kubus create secret generic s --from-literal=key=s");
    create(&cluster, &claim("data", json!({})));
    let missing = sandbox_path("TMPDIR").join("pci-0000:00,1");
    let volumes = json!([
        {"name": "c", "configMap": {"name": "c"}},
        {"name": "s", "secret": {"secretName": "s"}},
        {"name": "disk", "emptyDir": {}},
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "host", "hostPath": {"path": missing}},
        {"name": "unused", "secret": {"secretName": "absent"}},
        merged(json!({"name": "claim"}), claimed("data")),
    ]);
    let mounts = json!([
        {"name": "c", "mountPath": "etc/app"},
        {"name": "s", "mountPath": "/etc/app/tls"},
        {"name": "s", "mountPath": "/etc/app/covered", "subPath": "key"},
        {"name": "s", "mountPath": "/var/run/secrets"},
        {"name": "disk", "mountPath": "/disk:1"},
        {"name": "memory", "mountPath": "/memory", "subPath": "sub"},
        {"name": "host", "mountPath": "/host", "mountPropagation": "HostToContainer"},
        {"name": "claim", "mountPath": "/claim"},
    ]);
    let container = container("c", IDLE, json!({"volumeMounts": mounts}));
    create(&cluster, &pod("p", &[container], json!({"volumes": volumes, "securityContext": {"runAsUser": 5}})));
    reaches(&cluster, "p", "Running");
    cluster.run(r#"kubus patch configmap c -p '{"data":{"a":"2"}}'"#);
    cluster.wait_for("kubus exec p -- cat /etc/app/a /etc/app/tls/key /etc/app/covered", LIMIT, |all| all == "2ss");
    let token = "/var/run/secrets/kubernetes.io/serviceaccount/token";
    assert_eq!(cluster.run(&format!("kubus exec p -- busybox stat -L -c %a:%u {token}")), "600:5\n");

    cluster.run("kubus exec p -- touch /disk:1/file /memory/file /claim/file");
    let volume = cluster.run("kubus get pv -o 'jsonpath={.items[?(@.spec.local)].metadata.name}'");
    let uid = cluster.run("kubus get pod p -o 'jsonpath={.metadata.uid}'");
    let directory = sandbox_path("KUBUS_KUBELET_DIR").join("pods").join(uid.trim());
    let claim = format!("local-volume/{}/file", volume.trim());
    for file in ["configmap/c/a", "secret/s/key", "empty-dir/disk/file", "empty-dir/memory/sub/file", &claim] {
        assert!(directory.join(format!("volumes/kubernetes.io~{file}")).exists(), "{file}");
    }
    cluster.run("kubus delete pod p");
    assert!(!directory.exists() && missing.is_dir());
    assert_eq!(output_of(&cluster, &pod_with_volume("next", "ls /v", claimed("data"), json!({}))), "file\n");
}

#[test]
fn a_container_does_not_restart_on_a_lost_volume() {
    let cluster = cluster(&[]);
    create(&cluster, &claim("data", json!({"storageClassName": "directory"})));
    let script = "cat /v/file; until [ -e /v/stop ]; do sleep 1; done";
    let mut pod = pod_with_volume("p", script, claimed("data"), json!({"restartPolicy": "Always"}));
    pod["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = json!("part");
    create(&cluster, &pod);
    reaches(&cluster, "p", "Running");
    let directory =
        std::path::PathBuf::from(cluster.run("kubus get pv -o 'jsonpath={.items[0].spec.local.path}'").trim());
    let lost = directory.with_file_name(".lost");
    std::fs::rename(&directory, &lost).unwrap();
    std::fs::write(lost.join("part/stop"), "").unwrap();
    shows(&cluster, "pod/p", ".status.containerStatuses[0].state.waiting.message", directory.to_str().unwrap());
    assert!(!directory.exists());

    let restored = directory.with_file_name(".restoring");
    std::fs::create_dir_all(restored.join("part")).unwrap();
    std::fs::write(restored.join("part/file"), "restored\n").unwrap();
    std::fs::rename(restored, directory).unwrap();
    cluster.wait_for("kubus logs p", LIMIT, |log| log == "restored\n");
}

#[test]
fn an_image_volume_has_the_files_of_its_image_and_is_read_only() {
    let cluster = cluster(&[]);
    let script = "cat /v/www/index.html; touch /v/new 2>/dev/null || echo read-only";
    let pod = pod_with_volume("p", script, json!({"image": {"reference": "nginx:1.16.1"}}), json!({}));
    assert_eq!(output_of(&cluster, &pod), "nginx 1.16.1\nread-only\n");
}

#[test]
fn claims_are_cloned_expanded_and_mounted_with_their_options() {
    let cluster = cluster(&["--nodes=2"]);
    let run = |name: &str, script: &str, claim: &str| {
        output_of(&cluster, &pod_with_volume(name, script, claimed(claim), json!({})))
    };
    create(&cluster, &claim("source", json!({})));
    run("writer", "echo data >/v/file", "source");
    create(&cluster, &claim("clone", json!({"dataSource": {"kind": "PersistentVolumeClaim", "name": "source"}})));
    assert_eq!(run("cloned", "echo more >>/v/file; cat /v/file", "clone"), "data\nmore\n");
    assert_eq!(run("reader", "cat /v/file", "source"), "data\n");

    cluster.run(r#"kubus patch pvc source -p '{"spec":{"resources":{"requests":{"storage":"300Mi"}}}}'"#);
    shows(&cluster, "pvc/source", ".status.capacity.storage", "300Mi");

    for (name, option) in [("known", "noexec"), ("unknown", "discard")] {
        let class = merged(
            cluster.json("kubus get storageclass standard"),
            json!({"metadata": {"name": name}, "mountOptions": [option]}),
        );
        create(&cluster, &class);
        create(&cluster, &claim(name, json!({"storageClassName": name})));
    }
    assert!(run("options", "busybox grep ' /v ' /proc/mounts", "known").contains("noexec"));
    create(&cluster, &pod_with_volume("refused", IDLE, claimed("unknown"), json!({})));
    shows(&cluster, "events", ".items[*].message", "\"discard\" does not apply to a directory");
}
