//! Stops the pods of the volumes that move.

use super::checks::{full_name, is_managed, pods_of};
use crate::offsite::survey::LocalVolume;
use crate::operations::Run;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use kubus_client::{HasMetadata, Unless};
use kubus_host::{Admin, summary};
use kubus_proto::Reason;
use kubus_proto::pod::is_finished;
use serde::de::IgnoredAny;
use serde_json::json;
use std::time::{Duration, Instant};

/// How long a pod may take to go, beyond its grace period.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Evicts the pods that have the volumes now, which may be others than when the copy began, and waits for their end.
pub fn stop(run: &Run<'_>, volumes: &[&LocalVolume], planned: &[Pod]) -> anyhow::Result<()> {
    let admin = &run.job.admin;
    let pods = pods_of(admin, volumes)?;
    let is_planned = |pod: &Pod| planned.iter().any(|planned| planned.uid() == pod.uid());
    if let Some(pod) = pods.iter().find(|pod| !is_managed(pod) && !is_planned(pod)) {
        anyhow::bail!("the pod {} has begun to use it, and no controller would create it again", full_name(pod));
    }
    let names: Vec<String> = pods.iter().map(full_name).collect();
    pods.iter().try_for_each(|pod| evict(admin, pod, false))?;
    for pod in &pods {
        let grace_s = pod.spec.as_ref().and_then(|spec| spec.termination_grace_period_seconds).unwrap_or(0);
        let grace = Duration::from_secs(grace_s.try_into().unwrap_or(0));
        let began = Instant::now();
        let api = admin.namespaced::<Pod>(pod.namespace());
        // A finalizer keeps only the object.
        while api.get_opt(pod.name())?.is_some_and(|found| found.uid() == pod.uid() && !is_finished(&found)) {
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

/// An eviction keeps to the pod's PodDisruptionBudget.
pub fn evict(admin: &Admin, pod: &Pod, is_dry_run: bool) -> anyhow::Result<()> {
    let options = json!({"preconditions": {"uid": pod.uid()}, "dryRun": is_dry_run.then_some(["All"])});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "deleteOptions": options,
        "metadata": {"name": pod.name(), "namespace": pod.namespace()}});
    let api = admin.namespaced::<Pod>(pod.namespace()).subresource::<IgnoredAny>("eviction");
    // Both mean that the pod is gone.
    let evicted = api.create_for(pod.name(), &eviction).unless(Reason::NotFound).unless(Reason::Conflict);
    evicted.map(drop).with_context(|| format!("cannot stop the pod {}", full_name(pod)))
}
