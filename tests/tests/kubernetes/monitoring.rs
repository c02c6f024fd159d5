//! What monitoring software meets: the kubelet's statistics field by field, and each method over both HTTP versions.

use super::node::{Dns, Kubernetes, NODE_ADDRESS, NODE_NAME};
use super::{TIMEOUT, known_differences};
use kubus_tests::cluster::text;
use kubus_tests::https::Https;
use kubus_tests::{Cluster, images};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_secs(1);
const METHODS: [&str; 8] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"];
/// The fields that appear last, once a node has measured its pod.
const SLOWEST: [&str; 4] = [
    "summary.node.cpu.usageNanoCores",
    "summary.pods.containers.cpu.usageNanoCores",
    "summary.pods.containers.rootfs.usedBytes",
    "summary.pods.volume.usedBytes",
];

fn leaves(path: &str, value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            members.iter().for_each(|(key, member)| leaves(&format!("{path}.{key}"), member, found))
        }
        Value::Array(items) => items.iter().for_each(|item| leaves(path, item, found)),
        _ => _ = found.insert(path.to_owned()),
    }
}

/// The paths in the summary, and the metric names of the machine and of the rest, of a node with one pod.
async fn fields(client: &Https, node: &str) -> BTreeSet<String> {
    let container = json!({
        "name": "c", "image": "busybox", "imagePullPolicy": "Never", "command": ["sleep", "1000"],
        "resources": {"limits": {"cpu": "100m", "memory": "50Mi"}},
    });
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]}});
    client.create("/api/v1/namespaces/default/pods", &pod).await;
    let proxy = format!("/api/v1/nodes/{node}/proxy");
    let mut found = BTreeSet::new();
    // The kubelet measures volumes every one to two minutes.
    let deadline = Instant::now() + 2 * TIMEOUT;
    while !SLOWEST.iter().all(|field| found.contains(*field)) {
        assert!(Instant::now() < deadline, "{node} reports only {found:?}");
        tokio::time::sleep(POLL).await;
        let summary = client.get(&format!("{proxy}/stats/summary")).await;
        leaves("summary", &serde_json::from_slice(&summary.body).unwrap_or_default(), &mut found);
    }
    for endpoint in ["cadvisor", "resource"] {
        let metrics = client.get(&format!("{proxy}/metrics/{endpoint}")).await.text();
        for line in metrics.lines().filter(|line| !line.starts_with('#')) {
            let name = line.split(['{', ' ']).next().unwrap_or_default();
            found.insert(format!(
                "{endpoint} {name}{}",
                if line.contains(r#"id="/""#) { " of the machine" } else { "" }
            ));
        }
    }
    found
}

/// The status code, which must be the same in both versions. curl fails on a protocol error.
fn status(cluster: &Cluster, method: &str, url: &str) -> String {
    let [first, second] = ["--http1.1", "--http2"].map(|version| {
        let mut curl = Command::new("curl");
        curl.args(
            "-sSk -m 30 --noproxy * --cert pki/admin.crt --key pki/admin.key -o /dev/null -w %{http_code}".split(' '),
        );
        curl.arg(if method == "HEAD" { "--head".to_owned() } else { format!("-X{method}") });
        let output = curl.args([version, url]).current_dir(cluster.home()).output().expect("curl runs");
        assert!(output.status.success(), "{method} {url} {version}: {}", text(&output.stderr));
        text(&output.stdout)
    });
    assert_eq!(first, second, "{method} {url}");
    first
}

#[tokio::test]
async fn statistics_and_methods_agree_with_kubernetes() {
    images::ensure();
    let cluster = Cluster::up(&["--node-name", "first"]);
    let reference = Kubernetes::start(&cluster, Dns::None).await;
    let kubus = cluster.https(1);
    // First, because a DELETE of /metrics resets those of kube-apiserver.
    let seats = r#"apiserver_flowcontrol_nominal_limit_seats{priority_level="catch-all"}"#;
    assert!(reference.client.get("/metrics").await.text().contains(seats));
    assert!(kubus.get("/metrics").await.text().contains(seats));
    for (client, path) in [(&reference.client, "/metrics"), (&kubus, "/metrics/apiserver-1")] {
        // An administrator's requests are exempt.
        client.showing(None).get("/version").await;
        let metrics = client.get(path).await.text();
        assert!(metrics.contains(seats));
        for name in ["dispatched_requests_total", "current_executing_requests", "current_inqueue_requests"] {
            assert!(metrics.contains(&format!("apiserver_flowcontrol_{name}{{flow_schema=")), "{path} lacks {name}");
        }
    }

    let (ours, theirs) = tokio::join!(fields(&kubus, "first"), fields(&reference.client, NODE_NAME));
    let mut found: Vec<String> = theirs.difference(&ours).cloned().collect();

    // The reference's `podLogsDir` is outside /var/log.
    for (client, node, directory) in [(&kubus, "first", "pods"), (&reference.client, NODE_NAME, "containers")] {
        let listing = client.get(&format!("/api/v1/nodes/{node}/proxy/logs/")).await.text();
        assert!(listing.contains(&format!("{directory}/</a>")), "{node}: {listing}");
    }
    cluster.run("kubus create clusterrole proxy --verb=get --resource=nodes/proxy");
    cluster.run("kubus create clusterrolebinding proxy --clusterrole=proxy --user=monitor");
    let refused = kubus.ask("GET", "/api/v1/nodes/first/proxy/logs/", &["impersonate-user: monitor"], "").await;
    assert!(refused.code == 403 && refused.text().contains("nodes/log"), "{}", refused.text());

    let address = cluster.run("kubus get node first -o jsonpath={.status.addresses[0].address}");
    let apis = [kubus.port, reference.client.port].map(|port| format!("localhost:{port}"));
    let kubelets = [address.as_str(), NODE_ADDRESS].map(|address| format!("{address}:10250"));
    for (name, servers, paths) in [
        ("api", apis, &["healthz", "metrics", "version", "api", "api/v1/namespaces", "api/v1/nodes/absent"][..]),
        ("kubelet", kubelets, &["healthz", "metrics", "pods", "stats/summary", "absent"]),
    ] {
        for (path, method) in paths.iter().flat_map(|path| METHODS.map(|method| (path, method))) {
            let [ours, theirs] =
                servers.each_ref().map(|server| status(&cluster, method, &format!("https://{server}/{path}")));
            found.extend((ours != theirs).then(|| format!("{name} {method} /{path}: {ours}, expected {theirs}")));
        }
    }
    let known = known_differences("monitoring_differences.txt");
    found.retain(|line| !known.is_match(line));
    assert!(found.is_empty(), "missing or different:\n{}", found.join("\n"));
}
