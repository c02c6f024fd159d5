//! Stands in for the kubelets of the baseline, as simulated nodes do in Kubus: pods start and stop at once.

use crate::versus::client::Client;
use kubus_tests::https::Connection;
use serde_json::{Value, json};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

const WATCH: &str = "/api/v1/pods?watch=true&fieldSelector=spec.nodeName!%3D";
const WRITERS: u64 = 8;
/// For each writer. The watch waits while a queue is full.
const QUEUED_PODS_LIMIT: usize = 4_096;
/// Shorter than the time after which the client gives up on a silent watch, and the server on an idle connection.
const WAKE_INTERVAL: Duration = Duration::from_secs(30);

/// Dropping the tasks stops them.
pub fn start(admin: &Client) -> JoinSet<anyhow::Result<()>> {
    let mut tasks = JoinSet::new();
    let mut queues = Vec::new();
    for _ in 0..WRITERS {
        let (queue, mut pods) = mpsc::channel::<Value>(QUEUED_PODS_LIMIT);
        queues.push(queue);
        let admin = admin.clone();
        tasks.spawn(async move {
            let mut open = None;
            loop {
                match tokio::time::timeout(WAKE_INTERVAL, pods.recv()).await {
                    Ok(Some(pod)) => {
                        let mut connection = match open.take() {
                            Some(connection) => connection,
                            None => admin.connect().await,
                        };
                        // The pod may be gone already. Any other failure shows as a command that times out.
                        _ = advance(&admin, &mut connection, &pod).await;
                        open = Some(connection);
                    }
                    Ok(None) => return Ok(()),
                    Err(_) => open = None,
                }
            }
        });
    }
    let admin = admin.clone();
    tasks.spawn(async move {
        let hasher = RandomState::new();
        loop {
            let mut watch = admin.watch(WATCH).await?;
            loop {
                let Ok(event) = tokio::time::timeout(WAKE_INTERVAL, watch.next()).await else { continue };
                let Some(mut event) = event else { break };
                if event["type"] == "ADDED" || event["type"] == "MODIFIED" {
                    // One writer has all changes of a pod, in their order.
                    let writer = hasher.hash_one(event["object"]["metadata"]["uid"].as_str()) % WRITERS;
                    queues[writer as usize].send(event["object"].take()).await?;
                }
            }
        }
    });
    tasks
}

async fn advance(admin: &Client, connection: &mut Connection, pod: &Value) -> anyhow::Result<()> {
    let metadata = &pod["metadata"];
    let [namespace, name] = ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    if metadata["deletionGracePeriodSeconds"].as_u64().is_some_and(|seconds| seconds > 0) {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}});
        admin.write(connection, "DELETE", &path, "application/json", &options).await?;
    } else if pod["status"]["phase"] == "Pending" {
        let patch = json!({"status": started(pod)});
        admin.write(connection, "PATCH", &format!("{path}/status"), "application/merge-patch+json", &patch).await?;
    }
    Ok(())
}

fn started(pod: &Value) -> Value {
    if pod["spec"]["restartPolicy"] == "Never" {
        return json!({"phase": "Succeeded"});
    }
    let now = format!("{:.0}", jiff::Timestamp::now());
    let condition = |name| json!({"type": name, "status": "True", "lastTransitionTime": now});
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition);
    let container = &pod["spec"]["containers"][0];
    let [a, b, c, ..] = kubus_proto::rng::random().to_be_bytes();
    json!({"phase": "Running", "podIP": format!("10.{a}.{b}.{c}"), "startTime": now, "conditions": conditions,
        "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "", "ready": true,
            "restartCount": 0, "state": {"running": {"startedAt": now}}}]})
}
