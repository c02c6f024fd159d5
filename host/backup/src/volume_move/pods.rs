//! Stops the pods of the volumes that move.

use super::checks::{full_name, is_managed, pods_of};
use crate::offsite::survey::LocalVolume;
use crate::operations::Run;
use anyhow::{Context, ensure};
use kubus_host::{Admin, summary, unless};
use kubus_proto::Reason;
use kubus_proto::json::text;
use kubus_proto::request::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// How long a pod may take to go, beyond its grace period.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Evicts the pods that have the volumes now, which may be others than when the copy began, and waits for their end.
pub fn stop(run: &Run<'_>, volumes: &[&LocalVolume], planned: &[Value]) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let pods = pods_of(admin, volumes)?;
    let is_planned = |pod: &Value| planned.iter().any(|planned| planned["metadata"]["uid"] == pod["metadata"]["uid"]);
    if let Some(pod) = pods.iter().find(|pod| !is_managed(pod) && !is_planned(pod)) {
        anyhow::bail!("the pod {} has begun to use it, and no controller would create it again", full_name(pod));
    }
    let names: Vec<String> = pods.iter().map(full_name).collect();
    pods.iter().try_for_each(|pod| evict(admin, pod, false))?;
    for pod in &pods {
        let grace = Duration::from_secs(pod["spec"]["terminationGracePeriodSeconds"].as_u64().unwrap_or(0));
        let began = Instant::now();
        let exists = || {
            let found = unless(Reason::NotFound, admin.api(Method::Get, &pod_path(pod), &Value::Null))?;
            anyhow::Ok(found.is_some_and(|found| {
                // A finalizer keeps only the object.
                let has_ended = matches!(text(&found["status"]["phase"]), "Succeeded" | "Failed");
                found["metadata"]["uid"] == pod["metadata"]["uid"] && !has_ended
            }))
        };
        while exists()? {
            ensure!(began.elapsed() < grace.saturating_add(STOP_TIMEOUT), "the pod {} does not stop", full_name(pod));
            run.progress(format!("Stopping {}", summary(&names)));
            run.job.sleep(POLL_INTERVAL)?;
        }
    }
    if !names.is_empty() {
        run.report(format!("* Stopped {}", summary(&names)))?;
    }
    Ok(())
}

fn pod_path(pod: &Value) -> String {
    format!("/api/v1/namespaces/{}/pods/{}", text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"]))
}

/// An eviction keeps to the pod's PodDisruptionBudget.
pub fn evict(admin: &Admin, pod: &Value, is_dry_run: bool) -> anyhow::Result<()> {
    let metadata = &pod["metadata"];
    let options = json!({"preconditions": {"uid": metadata["uid"]}, "dryRun": is_dry_run.then_some(["All"])});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": options,
        "metadata": {"name": metadata["name"], "namespace": metadata["namespace"]}});
    let evicted = admin.api(Method::Post, &format!("{}/eviction", pod_path(pod)), &eviction);
    // Both mean that the pod is gone.
    let evicted = unless(Reason::Conflict, unless(Reason::NotFound, evicted));
    evicted.map(drop).with_context(|| format!("cannot stop the pod {}", full_name(pod)))
}
