//! VolumeOperations on simulated nodes: their queue, their authors' rights, cancellation, and a controller that dies.
#![allow(clippy::unwrap_used)]

use kubus_tests::Cluster;
use kubus_tests::cluster::text;
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
/// Its pod is slow to stop, which keeps a move in its pause.
const DATABASE: &str = "---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {terminationGracePeriodSeconds: 600, containers: [{name: db, image: db,
    lifecycle: {preStop: {sleep: {seconds: 500}}}, volumeMounts: [{name: data, mountPath: /d}]}]}},
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}";

#[test]
fn move_can_be_cancelled_and_outlasts_its_command_and_controller() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=2"]);
    let shows = |line: &str, expected: &str| cluster.wait_for(line, TIMEOUT, |out| out.contains(expected));
    let file = || PathBuf::from(cluster.run("kubus get pv -o jsonpath={.items[0].spec.local.path}")).join("orders");
    cluster.run(&format!("kubus create -f {}", cluster.manifest("db.yaml", DATABASE)));
    shows("kubus get pod db-0", "1/1");
    let original = file();
    std::fs::write(&original, "1").unwrap();
    let source = cluster.run("kubus get pod db-0 -o jsonpath={.spec.nodeName}");
    let nodes = cluster.run("kubus get nodes -o jsonpath={.items[*].metadata.name}");
    let target = nodes.split(' ').find(|node| *node != source).unwrap();
    let create = |name: &str, flags: &str| {
        let operation = serde_json::json!({"apiVersion": "kubus.io/v1alpha1", "kind": "VolumeOperation",
            "metadata": {"name": name}, "spec": {"type": "Move", "claims": ["data-db-0"], "move": {"toNode": target}}});
        cluster.run(&format!("kubus create -f {} {flags}", cluster.manifest("move.json", &operation.to_string())));
    };

    create("first", "");
    shows("kubus get pod db-0", "Terminating");
    cluster.run("kubus create clusterrolebinding tenant --clusterrole=cluster-admin --user=tenant");
    create("second", "--as=tenant");
    shows("kubus get volumeoperation second", "Waiting for volumeoperation/first");
    cluster.run("kubus delete clusterrolebinding tenant");
    cluster.run("kubus delete volumeoperation first --timeout=60s");
    assert!(!cluster.run("kubus volume list").contains("moving"));
    shows("kubus get volumeoperation second", "cannot create pods/eviction");
    shows("kubus get events", "Move of data-db-0 cancelled");

    let kubeconfig = format!("--kubeconfig={}", cluster.kubeconfig().display());
    let drain = || {
        let mut command = cluster.command(&["drain", &source, "--move-volumes-to", target, &kubeconfig]);
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let mut interrupted = drain();
    shows("kubus volume list", "moving");
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    cluster.signal("supervisor", Signal::SIGKILL);
    std::fs::write(&original, "2").unwrap();
    cluster.run("kubus delete pod db-0 --grace-period=1 --timeout=60s");
    let repeated = drain();
    cluster.run("kubus up");
    cluster.wait("the move", TIMEOUT, || (!original.exists()).then_some(()));
    let output = repeated.wait_with_output().unwrap();
    assert!(output.status.success() && text(&output.stderr).contains("under way"), "{}", text(&output.stderr));
    shows("kubus get pod db-0", "1/1");
    assert_eq!(std::fs::read_to_string(file()).unwrap(), "2");
    let holder = "kubus get lease kubus-volume-operations -n kube-system -o jsonpath={.spec.holderIdentity}";
    cluster.wait_for(holder, TIMEOUT, str::is_empty);
}

#[test]
fn operations_process_is_restarted_and_never_outlives_its_supervisor() {
    let cluster = Cluster::up(&["--runtime=sim", "--nodes=1"]);
    // A zombie has no command line.
    let is_running = |id: i32| std::fs::read(format!("/proc/{id}/cmdline")).is_ok_and(|line| !line.is_empty());
    let successor_of = |previous: i32| {
        cluster.wait("a new operations process", TIMEOUT, || {
            let id: i32 =
                std::fs::read_to_string(cluster.home().join("run/operations.pid")).ok()?.trim().parse().ok()?;
            (id != previous && is_running(id)).then_some(id)
        })
    };
    let first = successor_of(0);
    cluster.signal("operations", Signal::SIGKILL);
    let second = successor_of(first);
    let status = cluster.run("kubus status");
    assert!(status.contains(&format!("Process operations: Running (PID {second})")), "{status}");

    cluster.signal("supervisor", Signal::SIGKILL);
    cluster.wait("the end of the operations process", TIMEOUT, || (!is_running(second)).then_some(()));

    cluster.run("kubus up");
    let third = successor_of(second);
    cluster.run("kubus down");
    assert!(!is_running(third));
}
