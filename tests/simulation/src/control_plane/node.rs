//! Simulated node agents, which start and stop pods and report their status. They check that no pod runs on two nodes
//! and that no two pods of a StatefulSet run under one name.

use crate::history::History;
use crate::runtime::random;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{Node, Pod};
use kubus_client::api::{DeleteOptions, Preconditions};
use kubus_client::watch::{self, Change, Progress};
use kubus_client::{Api, Bus, BusError, HasMetadata, Patch, connection, heartbeat};
use kubus_proto::heartbeat::{HEARTBEAT_INTERVAL_MS, Heartbeat};
use kubus_proto::{clock, rng};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// CPU capacity of each node, in millicores.
pub const CPU_MILLI: i64 = 2_000;
/// Maximum time to start or stop a pod, in milliseconds.
const WORK_MS: u64 = 600;
/// Delay before an API request is retried.
const RETRY: Duration = Duration::from_millis(500);

/// The running pods by node and uid: their namespace and name, and whether that name must be unique.
#[derive(Default)]
pub struct Containers(Mutex<BTreeMap<(String, String), (String, bool)>>);

impl Containers {
    fn running(&self) -> MutexGuard<'_, BTreeMap<(String, String), (String, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn runs(&self, node: &str, uid: &str) -> bool {
        self.running().contains_key(&(node.to_owned(), uid.to_owned()))
    }

    fn start(&self, node: &str, pod: &Pod, history: &History) {
        let uid = pod.uid().to_owned();
        let name = format!("{}/{}", pod.namespace(), pod.name());
        let is_unique = pod.metadata.owner_references.iter().flatten().any(|owner| owner.kind == "StatefulSet");
        let mut running = self.running();
        for ((elsewhere, other), (its_name, _)) in running.iter() {
            if *other == uid || is_unique && *its_name == name {
                history.violation(format!(
                    "{name} ({uid}) starts on {node} while {its_name} ({other}) runs on {elsewhere}"
                ));
            }
        }
        running.insert((node.to_owned(), uid), (name, is_unique));
    }

    fn end(&self, node: &str, uid: &str) {
        self.running().remove(&(node.to_owned(), uid.to_owned()));
    }

    /// The node has lost its power.
    pub fn lose(&self, node: &str) {
        self.running().retain(|(host, _), _| host != node);
    }
}

/// Runs the agent of `node`.
pub async fn run(bus: Bus, node: String, containers: Arc<Containers>, history: Arc<History>) {
    let progress = Progress::default();
    let pods = sync_pods(&bus, &node, &progress, &containers, &history);
    tokio::join!(send_heartbeats(&bus, &node, &progress), register(&bus, &node), pods);
}

/// Like the node agent, it sends an additional heartbeat when it is probed or has reconnected.
async fn send_heartbeats(bus: &Bus, node: &str, progress: &Progress) {
    let probes = heartbeat::probes(bus, progress.clone()).await.expect("a subscription");
    let mut prompts = futures::stream::select(probes, connection::reconnects(bus)).chain(futures::stream::pending());
    let boot_id = rng::uuid();
    for sequence in 0..=u64::MAX {
        let message =
            Heartbeat { node: node.to_owned(), boot_id, sequence, ready: true, message: String::new(), leaving: false };
        // The next heartbeat replaces a lost one.
        _ = heartbeat::report(bus, &message, progress).await;
        _ = tokio::time::timeout(Duration::from_millis(HEARTBEAT_INTERVAL_MS), prompts.next()).await;
    }
}

/// Creates the Node if it is missing. From then on, only the controller manager writes its Ready condition.
async fn register(bus: &Bus, node: &str) {
    let nodes = Api::<Node>::all(bus);
    loop {
        let known = nodes.get_opt(node).await;
        let now = clock::now().to_string();
        let amounts = json!({"cpu": format!("{CPU_MILLI}m"), "memory": "8Gi", "pods": "110"});
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "",
            "lastHeartbeatTime": now, "lastTransitionTime": now});
        let status = json!({"capacity": amounts, "allocatable": amounts, "conditions": [ready]});
        match known {
            Ok(None) => {
                let labels = json!({"kubernetes.io/hostname": node});
                let object = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": node, "labels": labels},
                    "status": status});
                _ = nodes.create(&object).await;
            }
            Ok(Some(_)) => return,
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

fn is_ready_pod(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Watches the node's pods and syncs them one step at a time.
async fn sync_pods(bus: &Bus, node: &str, progress: &Progress, containers: &Containers, history: &History) {
    let own = Api::<Pod>::all(bus).fields(&format!("spec.nodeName={node}"));
    let mut changes = watch::changes(own.watch_with(progress.clone()));
    let mut pods = BTreeMap::<String, Pod>::new();
    let mut due = BTreeMap::<String, Instant>::new();
    let soon = || Instant::now() + Duration::from_millis(random() % WORK_MS);
    loop {
        let next = due.iter().min_by_key(|(_, at)| **at).map(|(uid, at)| (uid.clone(), *at));
        let at = next.as_ref().map_or_else(|| Instant::now() + Duration::from_secs(60), |(_, at)| *at);
        tokio::select! {
            biased;
            change = changes.next() => {
                let (seen, gone) = match change {
                    Some(Ok(Change::All(all))) => {
                        let is_gone = |uid: &&String| all.iter().all(|pod| pod.uid() != uid.as_str());
                        let gone: Vec<String> = pods.keys().filter(is_gone).cloned().collect();
                        (all, gone)
                    }
                    Some(Ok(Change::Applied(pod))) => (vec![pod], Vec::new()),
                    Some(Ok(Change::Deleted(pod))) => (Vec::new(), vec![pod.uid().to_owned()]),
                    Some(Err(_)) => continue,
                    None => return,
                };
                for uid in gone {
                    pods.remove(&uid);
                    containers.end(node, &uid);
                }
                for pod in seen {
                    due.entry(pod.uid().to_owned()).or_insert_with(soon);
                    pods.insert(pod.uid().to_owned(), pod);
                }
            }
            () = tokio::time::sleep_until(at) => {
                let Some((uid, _)) = next else { continue };
                due.remove(&uid);
                let Some(pod) = pods.get(&uid) else { continue };
                let api = Api::<Pod>::namespaced(bus, pod.namespace());
                match step(&api, node, pod, containers, history).await {
                    Ok(true) => _ = due.insert(uid, soon()),
                    Ok(false) => {}
                    Err(_) => _ = due.insert(uid, Instant::now() + RETRY),
                }
            }
        }
    }
}

/// Succeeds also if the pod has been deleted or replaced.
fn unless_gone<T>(result: Result<T, BusError>) -> Result<(), BusError> {
    match result {
        Err(BusError::Api(error)) if matches!(error.code(), 404 | 409) => Ok(()),
        other => other.map(drop),
    }
}

/// Takes the next step for a pod. Returns whether another step is needed.
async fn step(
    api: &Api<Pod>,
    node: &str,
    pod: &Pod,
    containers: &Containers,
    history: &History,
) -> Result<bool, BusError> {
    let uid = pod.uid();
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    let is_over = matches!(phase, "Succeeded" | "Failed");
    if pod.metadata.deletion_timestamp.is_some() {
        containers.end(node, uid);
        let preconditions = Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None });
        let options = DeleteOptions { grace_period_seconds: Some(0), preconditions, ..DeleteOptions::default() };
        return unless_gone(api.delete(pod.name(), &options).await).map(|()| false);
    }
    if is_over {
        return Ok(false);
    }
    let ends = pod.label("job-name").is_some();
    if !containers.runs(node, uid) {
        containers.start(node, pod, history);
        report_status(api, pod, "Running", json!({"running": {"startedAt": clock::now().to_string()}})).await?;
        return Ok(ends);
    }
    if ends {
        let now = clock::now().to_string();
        let ended = json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}});
        report_status(api, pod, "Succeeded", ended).await?;
        containers.end(node, uid);
    } else if phase != "Running" || !is_ready_pod(pod) {
        // The status update was lost, or the pod was marked not ready while the node was unreachable.
        report_status(api, pod, "Running", json!({"running": {"startedAt": clock::now().to_string()}})).await?;
    }
    Ok(false)
}

async fn report_status(api: &Api<Pod>, pod: &Pod, phase: &str, state: Value) -> Result<(), BusError> {
    let (now, is_ready) = (clock::now().to_string(), phase == "Running");
    let condition = |kind: &str, holds: bool| json!({"type": kind, "status": if holds { "True" } else { "False" }, "lastTransitionTime": now});
    let status = json!({
        "phase": phase, "startTime": now, "podIP": "10.0.0.9",
        "conditions": [condition("Initialized", true), condition("ContainersReady", is_ready), condition("Ready", is_ready)],
        "containerStatuses": [{"name": "c", "image": "i", "imageID": "", "ready": is_ready, "restartCount": 0, "state": state}],
    });
    let patch = json!({"metadata": {"uid": pod.uid()}, "status": status});
    unless_gone(api.patch_status(pod.name(), Patch::Strategic(&patch)).await)
}
