//! What a node's agent is sent: events of the node's own pods, and not one of other nodes' pods. Counted.

use futures::StreamExt;
use kubus_client::watch::watch;
use kubus_client::{Bus, Credentials};
use kubus_tests::Cluster;
use serde_json::json;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pods of the other node. Each changes more than once until it runs.
const OTHERS: usize = 80;
const SOON: Duration = Duration::from_secs(60);

fn pod(name: &str, node: &str) -> String {
    let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "nginx"}]});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}).to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_is_sent_events_of_its_own_pods_only() {
    let cluster = Cluster::up(&["--nodes", "2", "--runtime", "sim"]);
    let nodes = cluster.run("kubectl get nodes -o name");
    let nodes: Vec<&str> = nodes.lines().map(|name| name.trim_start_matches("node/")).collect();
    let [own, other] = nodes[..] else { panic!("two nodes: {nodes:?}") };
    let create = |name: &str, pods: &[String]| {
        let file = cluster.manifest(name, &pods.join("\n---\n"));
        cluster.run(&format!("kubectl create -f {file}"));
        cluster.run("kubectl wait --for=condition=Ready pod --all --timeout=60s");
    };

    let file = cluster.home().join("credentials").join(format!("node:{own}.json"));
    let agent = Bus::connect(&Credentials::load(&file).expect("credentials")).await.expect("the bus is there");
    let mut events = watch(&agent, "/api/v1/pods", &format!("fieldSelector=spec.nodeName%3D{own}"), None);
    let mut told_until = async |last: &str| {
        loop {
            let event = tokio::time::timeout(SOON, events.next()).await.expect("in time").expect("it goes on");
            let event = event.expect("an event");
            let name = event.object["metadata"]["name"].as_str().unwrap_or_default().to_owned();
            assert!(name.starts_with("own"), "told of {name}");
            if name == last {
                return;
            }
        }
    };
    create("first", &[pod("own-1", own)]);
    told_until("own-1").await;

    let received = || agent.nats().expect("NATS").statistics().in_messages.load(Ordering::Relaxed);
    let before = received();
    let others: Vec<String> = (0..OTHERS).map(|i| pod(&format!("other-{i}"), other)).collect();
    create("others", &others);
    create("last", &[pod("own-2", own)]);
    told_until("own-2").await;
    // Its own pod's events, and bookmarks.
    let count = received() - before;
    println!("{count} messages while {OTHERS} pods began on another node");
    assert!(count < OTHERS as u64, "{count} messages came");
}
