//! Changes workloads during faults: rolls and scales a Deployment, rolls a StatefulSet, and creates and deletes Jobs.
//! Each has only a few pods.

use super::pods;
use super::workload::send;
use crate::testbed::Testbed;
use kubus_client::{Bus, BusError, Credentials};
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Interval between changes.
const PAUSE: Duration = Duration::from_secs(5);
/// Timeout of one change. Failures are expected during faults and are not retried.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of Jobs.
const JOBS: usize = 4;
/// Pods of the StatefulSet.
const MEMBERS: usize = 2;
const SET: &str = "named";
const NIMBLE: &str = "nimble";
const NIMBLE_REPLICAS: usize = 4;
const SETS: &str = "/apis/apps/v1/namespaces/default/statefulsets";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const JOBS_PATH: &str = "/apis/batch/v1/namespaces/default/jobs";

/// A client that keeps changing workloads.
pub struct Changes {
    bus: Bus,
    stop: Arc<AtomicBool>,
    work: JoinHandle<usize>,
}

/// A StatefulSet whose pods are evicted as soon as their node counts as lost.
pub fn set(name: &str, replicas: usize) -> Value {
    let soon = |taint: &str| json!({"key": taint, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 1});
    let labels = json!({"app": name});
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "serviceName": name, "replicas": replicas, "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {
            "terminationGracePeriodSeconds": 1,
            "tolerations": [soon("node.kubernetes.io/unreachable"), soon("node.kubernetes.io/not-ready")],
            "containers": [{"name": "main", "image": "nginx:1.14.2", "imagePullPolicy": "IfNotPresent"}]}}}})
}

fn job(name: &str) -> Value {
    json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"template": {"spec": {
        "restartPolicy": "OnFailure", "terminationGracePeriodSeconds": 1,
        "containers": [{"name": "main", "image": "busybox", "imagePullPolicy": "IfNotPresent",
            "command": ["sh", "-c", "sleep 2"]}]}}}})
}

/// A Deployment whose pods are replaced as soon as their node counts as lost.
fn nimble() -> Value {
    let mut object = set(NIMBLE, NIMBLE_REPLICAS);
    object["kind"] = json!("Deployment");
    object["spec"].as_object_mut().map(|spec| spec.remove("serviceName"));
    object
}

/// Delete options that also remove a Job's pods, which are orphaned by default.
fn with_pods() -> Value {
    json!({"apiVersion": "v1", "kind": "DeleteOptions", "propagationPolicy": "Background"})
}

fn replicas(count: usize) -> Value {
    json!({"spec": {"replicas": count}})
}

async fn change(bus: &Bus, turn: usize) -> Result<(), BusError> {
    let deployment = format!("{DEPLOYMENTS}/{}", pods::NAME);
    match turn % 6 {
        0 => {
            let annotations = json!({"turn": turn.to_string()});
            let template = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
            send(bus, Method::Patch, &deployment, &template).await?;
            send(bus, Method::Patch, &format!("{SETS}/{SET}"), &template).await
        }
        3 => send(bus, Method::Patch, &deployment, &replicas(pods::REPLICAS - 2 + turn / 6 % 4)).await,
        _ => {
            let name = format!("job-{}", turn % JOBS);
            // The Job does not exist in the first round.
            _ = send(bus, Method::Delete, &format!("{JOBS_PATH}/{name}"), &with_pods()).await;
            send(bus, Method::Post, JOBS_PATH, &job(&name)).await
        }
    }
}

async fn run(bus: Bus, is_over: Arc<AtomicBool>) -> usize {
    let (mut turn, mut succeeded) = (0, 0);
    while !is_over.load(Ordering::Relaxed) {
        turn += 1;
        succeeded += usize::from(change(&bus, turn).await.is_ok());
        tokio::time::sleep(PAUSE).await;
    }
    succeeded
}

impl Changes {
    /// Creates the StatefulSet and the fast-failover Deployment, and starts the changes. Call [`pods::begin`] first.
    pub async fn start(credentials: &Credentials) -> anyhow::Result<Self> {
        let bus = Bus::connect(credentials).await?;
        send(&bus, Method::Post, SETS, &set(SET, MEMBERS)).await?;
        send(&bus, Method::Post, DEPLOYMENTS, &nimble()).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let work = tokio::spawn(run(bus.with_deadline(TIMEOUT), stop.clone()));
        Ok(Self { bus, stop, work })
    }

    /// Stops, restores the replica count and deletes the Jobs. Returns the number of successful changes.
    pub async fn stop(self) -> usize {
        self.stop.store(true, Ordering::Relaxed);
        let succeeded = self.work.await.unwrap_or_default();
        // If this fails, the final pod check reports the wrong replica count.
        let deployment = format!("{DEPLOYMENTS}/{}", pods::NAME);
        _ = send(&self.bus, Method::Patch, &deployment, &replicas(pods::REPLICAS)).await;
        for number in 0..JOBS {
            _ = send(&self.bus, Method::Delete, &format!("{JOBS_PATH}/job-{number}"), &with_pods()).await;
        }
        succeeded
    }
}

/// Waits until all pods of the StatefulSet and the fast-failover Deployment are ready.
pub fn settle(testbed: &Testbed) -> anyhow::Result<()> {
    [("statefulset", SET, MEMBERS), ("deployment", NIMBLE, NIMBLE_REPLICAS)].into_iter().try_for_each(
        |(kind, name, count)| {
            let wanted = format!("{count}/{count}");
            testbed.wait(name, || Ok(testbed.kubus(&["get", kind, name, "--no-headers"])?.contains(&wanted)))
        },
    )
}
