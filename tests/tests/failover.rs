//! A node dies without warning, on real containers with three control planes.

use kubus_tests::{Cluster, images};
use nix::sys::signal::Signal;
use std::time::Duration;

const SOON: Duration = Duration::from_secs(60);
const REPLICAS: usize = 5;
const LOST: &str = "kubus-m03";
/// By default, a pod tolerates a lost node for 300 s.
const DEPLOYMENT: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      tolerations:
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 2}
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 2}
      containers: [{name: web, image: 'nginx:1.14.2'}]
";

/// The name, status and node of each pod.
fn pods(cluster: &Cluster) -> Vec<(String, String, String)> {
    let table = cluster.run("kubus get pod -o wide --no-headers");
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.map(|words| (words[0].to_owned(), words[2].to_owned(), words[words.len() - 3].to_owned())).collect()
}

#[test]
fn pods_of_a_lost_node_are_replaced_and_not_moved_back_at_once() {
    images::ensure();
    let cluster = Cluster::up(&["--control-planes", "3", "--nodes", "3", "--node-grace-ms", "4000"]);
    cluster.run(&format!("kubus apply -f {}", cluster.manifest("web.yaml", DEPLOYMENT)));
    cluster.run(&format!("kubus scale deployment/web --replicas={REPLICAS}"));
    cluster.run("kubus rollout status deployment/web --timeout=90s");
    let before = pods(&cluster);
    let on_lost: Vec<_> = before.iter().filter(|(.., node)| node == LOST).map(|(pod, ..)| pod.clone()).collect();
    assert!(!on_lost.is_empty(), "spread over the nodes: {before:?}");

    cluster.signal(&format!("nodeagent-{LOST}"), Signal::SIGKILL);
    let label = format!("kubus.node={LOST}");
    let ids = cluster.containers(false, &[&label]);
    assert!(!ids.is_empty(), "the lost node has containers");
    std::process::Command::new("docker").arg("kill").args(ids).output().expect("docker runs");

    cluster.wait_for(&format!("kubus get node {LOST}"), SOON, |out| out.contains("NotReady"));
    cluster.wait("pods of the lost node terminate and are replaced", SOON, || {
        let pods = pods(&cluster);
        let running = pods.iter().filter(|(_, status, node)| status == "Running" && node != LOST).count();
        let terminating = pods.iter().filter(|(pod, status, _)| status == "Terminating" && on_lost.contains(pod));
        (running == REPLICAS && terminating.count() == on_lost.len()).then_some(())
    });
    let survivors: Vec<_> = pods(&cluster).into_iter().filter(|(.., node)| node != LOST).collect();

    cluster.run(&format!("kubus node start {LOST}"));
    cluster.wait("the stale pods are gone", SOON, || {
        pods(&cluster).iter().all(|(pod, ..)| !on_lost.contains(pod)).then_some(())
    });
    assert_eq!(pods(&cluster), survivors, "no pod moves before the node has settled");
    cluster.wait("no container of the stale pods is left", SOON, || {
        cluster.containers(true, &[&label]).is_empty().then_some(())
    });

    cluster.run("kubus delete deployment --all");
    cluster.wait_for("kubus get pod,rs --no-headers", SOON, str::is_empty);
    cluster.wait("no container is left", SOON, || cluster.containers(true, &[]).is_empty().then_some(()));
}
