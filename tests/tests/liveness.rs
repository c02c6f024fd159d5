//! Nodes that are silent, or only seem so.

use futures::StreamExt;
use kubus_client::heartbeat::{Probe, inquire};
use kubus_client::{Bus, Credentials};
use kubus_tests::cluster::Cluster;
use nix::sys::signal::Signal;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const GRACE: Duration = Duration::from_secs(5);
const POD: &str = "kubus get pod web -o jsonpath={.status.conditions[*].reason}";
const ENDPOINT: &str =
    "kubus get endpointslices -l kubernetes.io/service-name=web -o jsonpath={.items[*].endpoints[*].conditions.ready}";

async fn relayed_heartbeat(cluster: &Cluster) -> anyhow::Result<()> {
    let bus = Bus::connect(&Credentials::load(&cluster.home().join("credentials/controllers-1.json"))?).await?;
    let mut relayed = bus.nats().expect("a NATS connection").subscribe("kubus.relayed.*").await?;
    inquire(&bus, &[Probe { node: "kubus".to_owned(), pods_revision: 0 }]).await?;
    anyhow::ensure!(tokio::time::timeout(TIMEOUT, relayed.next()).await?.is_some(), "the subscription ended");
    Ok(())
}

#[test]
fn silence_counts_only_with_a_quorum_and_keeps_the_last_endpoint() {
    let cluster = Cluster::up(&["--runtime", "sim", &format!("--node-grace-ms={}", GRACE.as_millis())]);
    cluster.run("kubus run web --image busybox");
    cluster.run("kubus expose pod web --port 80");
    cluster.wait_for(ENDPOINT, TIMEOUT, |ready| ready == "true");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(relayed_heartbeat(&cluster)).expect("the API server forwards a heartbeat");

    cluster.signal("nats-1", Signal::SIGSTOP);
    std::thread::sleep(GRACE + Duration::from_secs(1));
    cluster.signal("nats-1", Signal::SIGCONT);
    cluster.run("kubus create deployment later --image busybox");
    cluster.run("kubus rollout status deployment/later --timeout=60s");
    assert!(!cluster.run("kubus get events -A").contains("NodeNotReady"));

    cluster.signal("nodeagent-sim", Signal::SIGSTOP);
    cluster.wait_for(POD, TIMEOUT, |reasons| reasons.contains("NodeStatusUnknown"));
    cluster.wait_for("kubus get deployment later", TIMEOUT, |table| table.contains("0/1"));
    assert_eq!(cluster.run(ENDPOINT), "true");
    cluster.signal("nodeagent-sim", Signal::SIGCONT);
    cluster.run("kubus wait node/kubus pod/web --for=condition=Ready --timeout=60s");
    assert_eq!(cluster.run(POD).trim(), "");
}
