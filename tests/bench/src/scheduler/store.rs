//! End-to-end scheduling throughput, from pod creation to a committed binding.

use super::workload::{Workload, node};
use crate::api::{CONFIG_MAPS, expect_ok};
use crate::measurement::print_value;
use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt};
use kubus_client::Bus;
use kubus_proto::request::Method;
use kubus_proto::{ApiRequest, codec};
use kubus_tests::Cluster;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Concurrent creates.
const CREATES_IN_FLIGHT: usize = 64;
/// Timeout of one measurement.
const LIMIT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_millis(50);
/// A long node grace period, so that the agentless nodes are not marked lost during a measurement.
const NODE_GRACE_MS: &str = "3600000";
/// The pod collection.
const PODS: &str = "/api/v1/namespaces/default/pods";

/// Measures the workloads that need only nodes, with one API server.
pub async fn measure(nodes: usize, pods: usize) -> anyhow::Result<()> {
    println!(
        "\nEnd to end, pod creation to committed binding: 1 API server, {nodes} nodes without agents, {pods} pods"
    );
    for workload in [Workload::Plain, Workload::NodeAffinity, Workload::PodAffinity, Workload::Spread, Workload::Mixed]
    {
        let cluster = Cluster::up(&["--nodes", "0", "--runtime", "sim", "--node-grace-ms", NODE_GRACE_MS]);
        let bus = cluster.bus().await;
        create(&bus, "/api/v1/nodes", (0..nodes).map(node)).await?;
        let all = owned(&bus, (0..pods).map(|i| workload.pod(i)).collect()).await?;
        let begin = Instant::now();
        create(&bus, PODS, all.into_iter()).await?;
        let created = begin.elapsed();
        while has_pending(&bus).await? {
            ensure!(begin.elapsed() < LIMIT, "{}: not all pods are bound after {LIMIT:?}", workload.name());
            tokio::time::sleep(POLL).await;
        }
        let bound = begin.elapsed();
        // A deleted pod would also no longer be pending.
        let left = count(&bus).await?;
        ensure!(left == pods, "{}: only {left} of {pods} pods exist at the end", workload.name());
        let rate = |span: Duration| pods as f64 / span.as_secs_f64();
        let text = format!("{:.0} pods/s bound, {:.0} pods/s created", rate(bound), rate(created));
        print_value(workload.name(), text);
    }
    Ok(())
}

async fn create(bus: &Bus, path: &str, objects: impl Iterator<Item = Value>) -> anyhow::Result<()> {
    let creates = objects.map(|object| async move {
        let body = codec::encode(&object)?.into();
        expect_ok(bus.clone(), ApiRequest { body, ..ApiRequest::new(Method::Post, path) }).await
    });
    futures::stream::iter(creates).buffer_unordered(CREATES_IN_FLIGHT).try_collect().await
}

/// Gives each application's pods an existing owner. The garbage collector would delete pods whose owner is missing.
async fn owned(bus: &Bus, mut pods: Vec<Value>) -> anyhow::Result<Vec<Value>> {
    let mut owners: BTreeMap<String, Value> = BTreeMap::new();
    for pod in &mut pods {
        let app = pod["metadata"]["labels"]["app"].as_str().context("a pod has no app label")?;
        let owner = match owners.get(app) {
            Some(owner) => owner.clone(),
            None => {
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": app}});
                let body = codec::encode(&object)?.into();
                let request = ApiRequest { body, ..ApiRequest::new(Method::Post, CONFIG_MAPS) };
                let made: Value = codec::decode(&bus.request_ok(request).await?)?;
                let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": app,
                    "uid": made["metadata"]["uid"], "controller": true});
                owners.insert(app.to_owned(), owner.clone());
                owner
            }
        };
        pod["metadata"]["ownerReferences"] = json!([owner]);
    }
    Ok(pods)
}

/// Lists pods with `limit=1` and the extra query `fields`.
async fn first_page(bus: &Bus, fields: &str) -> anyhow::Result<Value> {
    let query = format!("limit=1{fields}");
    let page = bus.request_ok(ApiRequest { query, ..ApiRequest::new(Method::Get, PODS) }).await?;
    Ok(codec::decode(&page)?)
}

/// Whether any pod is still unscheduled.
async fn has_pending(bus: &Bus) -> anyhow::Result<bool> {
    let page = first_page(bus, "&fieldSelector=spec.nodeName%3D").await?;
    Ok(page["items"].as_array().is_some_and(|items| !items.is_empty()))
}

/// The number of pods.
async fn count(bus: &Bus) -> anyhow::Result<usize> {
    let page = first_page(bus, "").await?;
    let more = usize::try_from(page["metadata"]["remainingItemCount"].as_u64().unwrap_or(0))?;
    Ok(page["items"].as_array().map_or(0, Vec::len) + more)
}
