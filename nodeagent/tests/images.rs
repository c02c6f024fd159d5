//! Image garbage collection removes only unused images that the node pulled.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use crate::support::FakeCluster;
use kubus_nodeagent::agent::{Agent, AgentConfig};
use kubus_nodeagent::image::collection::Policy;
use kubus_nodeagent::image::collector;
use kubus_nodeagent::runtime::HostCounters;
use kubus_nodeagent::runtime::sim::{SimConfig, SimRuntime};
use kubus_proto::usage::DiskUsage;
use serde_json::json;
use std::sync::Arc;

#[tokio::test]
async fn a_full_disk_costs_the_images_that_nobody_uses() {
    let (cluster, dir, runtime) =
        (FakeCluster::new(), tempfile::tempdir().unwrap(), SimRuntime::new(SimConfig::default()));
    let config = AgentConfig { node: "n".to_owned(), data_dir: dir.path().to_owned(), ..AgentConfig::default() };
    let agent = Agent::start(config, Arc::new(runtime.clone()), cluster.node("n")).await.unwrap();
    for name in ["kept", "gone"] {
        let image = format!("remote/{name}:1");
        cluster.create_pod("n", name, json!({"containers": [{"name": "c", "image": image}]}));
        cluster.running(name).await;
    }
    cluster.create_pod("n", "here", json!({"containers": [{"name": "c", "image": "local:1"}]}));
    cluster.running("here").await;
    for name in ["gone", "here"] {
        cluster.delete(name, 0);
        cluster.gone(name).await;
    }
    let disk = DiskUsage { capacity_bytes: 100 << 20, available_bytes: 100 << 20, ..DiskUsage::default() };
    let policy = Policy { min_age_s: 0, ..Policy::default() };
    runtime.set_host(HostCounters { image_disk: disk, ..HostCounters::default() });
    collector::collect(agent.context(), policy).await.unwrap();
    assert_eq!(runtime.pulled().len(), 2, "there is room");

    // An image of the simulation has a mebibyte, and nineteen are wanted.
    let full = DiskUsage { available_bytes: 1 << 20, ..disk };
    runtime.set_host(HostCounters { image_disk: full, ..HostCounters::default() });
    let error = collector::collect(agent.context(), policy).await.unwrap_err().to_string();
    assert!(error.contains("(99% of 100.0 MiB used)") && error.contains("(freed 1048576 bytes)"), "{error}");
    assert_eq!(runtime.pulled(), ["remote/kept:1".to_owned()].into());
}
