//! A worker's `ClusterHost`. Its Node owns it, so that both are deleted together.

use super::{api, hosts};
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::security::identity;
use anyhow::Context;
use kubus_api::host::{ClusterHost, worker_name};
use kubus_client::{Bus, Credentials};
use kubus_os::retry::Backoff;
use serde_json::{Value, json};
use std::time::Duration;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// How often a worker checks that its object still exists. `kubus up` reports a change at once.
const INTERVAL: Duration = Duration::from_secs(600);

/// Reports this worker.
pub async fn publish(spec: &ClusterSpec, home: &Home, bus: &Bus) -> anyhow::Result<()> {
    let node_name = &spec.nodes.first().context("this host has no node")?.name;
    let node: Option<Value> = api::get(bus, &format!("/api/v1/nodes/{node_name}")).await?;
    let node = node.context("the node has not registered yet")?;
    let name = worker_name(node_name);
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node["metadata"]["uid"]}]);
    let stored: Option<ClusterHost> = api::get(bus, &ClusterHost::path_of("", &name)).await?;
    let mut host = match stored.filter(|host| json!(host.metadata.owner_references) == owners) {
        Some(host) => host,
        None => hosts::apply(bus, &name, owners).await?,
    };
    hosts::report(bus, &mut host, spec, home, None).await
}

/// Runs in the supervisor until it is dropped.
pub async fn follow(home: Home) {
    let mut delay = RETRY_BACKOFF.first;
    let mut printed = String::new();
    loop {
        tokio::time::sleep(delay).await;
        let result = connect_and_publish(&home).await;
        delay = if result.is_ok() { INTERVAL } else { RETRY_BACKOFF.after(delay).min(RETRY_BACKOFF.limit) };
        let error = result.err().map(|error| format!("{error:#}")).unwrap_or_default();
        if !error.is_empty() && error != printed {
            eprintln!("Cannot report this host, retrying: {error}");
        }
        printed = error;
    }
}

async fn connect_and_publish(home: &Home) -> anyhow::Result<()> {
    let spec = ClusterSpec::existing(home)?;
    let bus = Bus::connect(&Credentials::load(&home.credentials(&identity::own_node(&spec)?))?).await?;
    publish(&spec, home, &bus).await
}
