//! Whether a workload's rollout has finished, in the words of `kubectl rollout status`.

use anyhow::{Result, bail};
use serde_json::Value;

/// The progress message for an object, and whether its rollout is finished.
pub fn progress(kind: &str, object: &Value) -> Result<(String, bool)> {
    if kind != "Deployment" && object["spec"]["updateStrategy"]["type"] == "OnDelete" {
        bail!("rollout status is only available for RollingUpdate strategy type");
    }
    match kind {
        "DaemonSet" => Ok(of_daemon_set(object)),
        "StatefulSet" => Ok(of_stateful_set(object)),
        _ => of_deployment(object),
    }
}

fn of_daemon_set(set: &Value) -> (String, bool) {
    let status = &set["status"];
    let name = set["metadata"]["name"].as_str().unwrap_or_default();
    let count = |key: &str| status[key].as_i64().unwrap_or(0);
    if set["metadata"]["generation"].as_i64().unwrap_or(0) > count("observedGeneration") {
        return ("Waiting for daemon set spec update to be observed...".to_owned(), false);
    }
    let waiting = |what: String| (format!("Waiting for daemon set {name:?} rollout to finish: {what}..."), false);
    let (updated, wanted) = (count("updatedNumberScheduled"), count("desiredNumberScheduled"));
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new pods have been updated"));
    }
    let available = count("numberAvailable");
    if available < wanted {
        return waiting(format!("{available} of {wanted} updated pods are available"));
    }
    (format!("daemon set {name:?} successfully rolled out"), true)
}

fn of_stateful_set(set: &Value) -> (String, bool) {
    let status = &set["status"];
    let count = |key: &str| status[key].as_i64().unwrap_or(0);
    let observed = count("observedGeneration");
    if observed == 0 || set["metadata"]["generation"].as_i64().unwrap_or(0) > observed {
        return ("Waiting for statefulset spec update to be observed...".to_owned(), false);
    }
    let wanted = set["spec"]["replicas"].as_i64().unwrap_or(1);
    if count("readyReplicas") < wanted {
        return (format!("Waiting for {} pods to be ready...", wanted - count("readyReplicas")), false);
    }
    let updated = count("updatedReplicas");
    let rolling = &set["spec"]["updateStrategy"]["rollingUpdate"];
    if rolling.is_object() {
        let above = wanted - rolling["partition"].as_i64().unwrap_or(0);
        if updated < above {
            let text = format!(
                "Waiting for partitioned roll out to finish: {updated} out of {above} new pods have been updated..."
            );
            return (text, false);
        }
        return (format!("partitioned roll out complete: {updated} new pods have been updated..."), true);
    }
    let (newest, current) = (&status["updateRevision"], &status["currentRevision"]);
    let text = |revision: &Value| revision.as_str().unwrap_or_default().to_owned();
    if newest != current {
        let revision = text(newest);
        let text =
            format!("waiting for statefulset rolling update to complete {updated} pods at revision {revision}...");
        return (text, false);
    }
    let (count, revision) = (count("currentReplicas"), text(current));
    (format!("statefulset rolling update complete {count} pods at revision {revision}..."), true)
}

fn of_deployment(deployment: &Value) -> Result<(String, bool)> {
    let (spec, status) = (&deployment["spec"], &deployment["status"]);
    let name = deployment["metadata"]["name"].as_str().unwrap_or_default();
    let count = |key: &str| status[key].as_i64().unwrap_or(0);
    if deployment["metadata"]["generation"].as_i64().unwrap_or(0) > count("observedGeneration") {
        return Ok(("Waiting for deployment spec update to be observed...".to_owned(), false));
    }
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let exceeded = |c: &Value| c["type"] == "Progressing" && c["reason"] == "ProgressDeadlineExceeded";
    if conditions.into_iter().any(exceeded) {
        bail!("deployment {name:?} exceeded its progress deadline");
    }
    let (updated, total, available) = (count("updatedReplicas"), count("replicas"), count("availableReplicas"));
    let wanted = spec["replicas"].as_i64().unwrap_or(1);
    let waiting = |what: String| Ok((format!("Waiting for deployment {name:?} rollout to finish: {what}..."), false));
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new replicas have been updated"));
    }
    if total > updated {
        return waiting(format!("{} old replicas are pending termination", total - updated));
    }
    if available < updated {
        return waiting(format!("{available} of {updated} updated replicas are available"));
    }
    Ok((format!("deployment {name:?} successfully rolled out"), true))
}
