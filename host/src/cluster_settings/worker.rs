//! A worker's `ClusterHost`. Its Node owns it, so that both are deleted together.

use super::hosts;
use crate::Home;
use crate::config::spec::ClusterSpec;
use crate::security::identity;
use anyhow::Context;
use k8s_openapi::api::core::v1::Node;
use kubus_api::host::{ClusterHost, worker_name};
use kubus_client::{Api, Bus, Credentials, HasMetadata};
use kubus_os::retry::Backoff;
use serde_json::json;
use std::time::Duration;

const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
/// How often a worker checks that its object still exists. `kubus up` reports a change at once.
const INTERVAL: Duration = Duration::from_secs(600);

/// Reports this worker.
pub async fn publish(spec: &ClusterSpec, home: &Home, bus: &Bus) -> anyhow::Result<()> {
    let node_name = &spec.nodes.first().context("this host has no node")?.name;
    let node = Api::<Node>::all(bus).get_opt(node_name).await?;
    let node = node.context("the node has not registered yet")?;
    let name = worker_name(node_name);
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": node_name, "uid": node.uid()}]);
    let stored = Api::<ClusterHost>::all(bus).get_opt(&name).await?;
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
