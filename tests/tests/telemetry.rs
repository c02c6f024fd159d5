//! Stored logs and usage on real containers, and their export to a real Prometheus.

use kubus_tests::cluster::text;
use kubus_tests::{Cluster, images};
use nix::sys::signal::Signal;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const SOON: Duration = Duration::from_secs(90);
/// The sandbox has its own network.
const PROMETHEUS: &str = "127.0.0.1:19090";

/// It counts until it is told to stop, and then writes a line without a newline.
const COUNTER: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: counter, namespace: shop, labels: {app: counter}}
spec:
  containers:
  - name: app
    image: busybox
    imagePullPolicy: IfNotPresent
    command: [sh, -c, "trap 'printf bye; exit' TERM; i=0; while true; do echo line $i; i=$((i+1)); sleep 0.1; done"]
"#;

struct Receiver(Child);

impl Drop for Receiver {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

fn create_namespace(cluster: &Cluster) {
    cluster.run("kubus create namespace shop");
    cluster.run("kubus create rolebinding reader -n shop --clusterrole=view --user=reader");
}

#[test]
fn logs_and_usage_outlive_their_pod_and_a_crash_of_the_agent() {
    run_and_delete_a_pod();
}

/// Checks the stored logs and usage at each step.
fn run_and_delete_a_pod() -> Cluster {
    images::ensure();
    let export = format!("--export-metrics=http://{PROMETHEUS}/api/v1/write");
    let cluster =
        Cluster::up_with_variables(&[("KUBUS_NODE_ARGUMENTS", &export)], &["--control-planes", "1", "--nodes", "1"]);
    create_namespace(&cluster);
    cluster.wait_for("kubus get serviceaccount default -n shop", SOON, |_| true);
    cluster.run(&format!("kubus apply -f {}", cluster.manifest("counter.yml", COUNTER)));
    let context = "kubus logs -n shop -l app=counter --search '^line 3$' -C 1";
    let found = cluster.wait_for(context, SOON, |out| out.contains("line 4"));
    assert_eq!(found, "[pod/counter/app] line 2\n[pod/counter/app] line 3\n[pod/counter/app] line 4\n");
    let followed = cluster.run("kubus logs -n shop --search line --tail 0 -f --limit-bytes 100");
    assert!(followed.starts_with("[pod/counter/app] line ") && !followed.contains("line 3\n"), "{followed}");

    cluster.run("kubus create rolebinding late -n shop --clusterrole=view --user=late");
    assert_eq!(cluster.run(&format!("{context} --as late")), found);

    let counted = cluster.run("kubus logs -n shop --search '^line [0-4]$' --exclude 1 --exclude 2 --count");
    assert_eq!(counted, "POD       LINES\ncounter   3\n");

    cluster.signal("nodeagent-kubus", Signal::SIGKILL);
    let warnings = text(&cluster.kubus(&["logs", "-A", "--search", "line"]).stderr);
    assert!(warnings.contains("no logs from node kubus"), "{warnings}");
    cluster.run("kubus up");
    cluster.wait_for("kubus top pod -n shop --since 5m --as reader", SOON, |out| out.contains("counter"));
    cluster.run("kubus delete pod counter -n shop");

    // Each line once, and the last words too.
    let log = cluster.run("kubus logs counter -n shop --as reader");
    let expected: String = (0..log.lines().count() - 1).map(|number| format!("line {number}\n")).collect();
    assert_eq!(log, expected + "bye\n");
    cluster.run("kubus create rolebinding newcomer -n shop --clusterrole=view --user=newcomer");
    assert_eq!(cluster.run("kubus logs -n shop --search line --as newcomer"), "");
    assert!(cluster.run("kubus top workload -n shop --suggest").contains("Pod/counter"));
    assert!(cluster.run("kubus top node --since 5m").contains("kubus"));
    for line in [
        "logs -n shop --search line --as stranger",
        "logs -A --search line --as reader",
        "top pod -A --since 1h --as reader",
    ] {
        assert!(cluster.fails(&format!("kubus {line}")).contains("Forbidden"), "{line}");
    }

    // The users of a later namespace of that name get none of it.
    cluster.run("kubus delete namespace shop");
    create_namespace(&cluster);
    assert_eq!(cluster.run("kubus logs -n shop --search line --as reader"), "");
    assert!(cluster.fails("kubus logs counter -n shop --as reader").contains("NotFound"));
    assert_eq!(cluster.run("kubus logs counter -n shop"), log);
    cluster
}

#[test]
fn usage_of_a_deleted_pod_reaches_a_prometheus_that_was_down() {
    let cluster = run_and_delete_a_pod();
    // The receiver was down for the pod's whole life.
    let receiver = Command::new("prometheus")
        .args(["--web.enable-remote-write-receiver", &format!("--web.listen-address={PROMETHEUS}")])
        .arg(format!("--config.file={}", cluster.manifest("prometheus.yml", "{}")))
        .arg(format!("--storage.tsdb.path={}", cluster.home().join("prometheus").display()))
        .stderr(Stdio::null())
        .spawn();
    let _receiver = Receiver(receiver.expect("Prometheus starts"));
    let query = |expression: &str| {
        let url = format!("http://{PROMETHEUS}/api/v1/query?query={expression}");
        let response = Command::new("curl").args(["--silent", "--globoff", "--noproxy", "*", &url]).output();
        text(&response.expect("curl runs").stdout)
    };
    let history = cluster.wait("Prometheus has the pod's usage", SOON, || {
        Some(query("max_over_time(kubus_usage_container_memory_bytes[1h])%3E0"))
            .filter(|response| response.contains(r#""pod":"counter""#))
    });
    let uid = cluster.json("get namespace kube-system")["metadata"]["uid"].take();
    assert!(history.contains(&format!(r#""cluster":{uid}"#)), "{history}");
    // Without a stale marker this takes five minutes.
    cluster.wait("the pod's series has ended", SOON, || {
        query("kubus_usage_container_memory_bytes").contains(r#""result":[]"#).then_some(())
    });
}
