//! The state of a workload's rollout, as `kubectl rollout status` decides and words it.

use crate::json::{items, number, text};
use serde_json::Value;

/// The reason of a Deployment's condition `Progressing` once its controller has given up.
pub const DEADLINE_EXCEEDED: &str = "ProgressDeadlineExceeded";

/// How far a rollout has come, with the line that `kubectl rollout status` prints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// Its controller is still at work.
    Waiting(String),
    /// It has finished.
    Complete(String),
}

/// Waiting for a rollout would not end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The user replaces the pods.
    #[error("rollout status is only available for RollingUpdate strategy type")]
    OnDelete,
    /// The Deployment of this name has stalled.
    #[error("deployment {0:?} exceeded its progress deadline")]
    DeadlineExceeded(String),
}

/// The state of a Deployment, StatefulSet or DaemonSet.
pub fn state(kind: &str, object: &Value) -> Result<State, Error> {
    if kind != "Deployment" && object["spec"]["updateStrategy"]["type"] == "OnDelete" {
        return Err(Error::OnDelete);
    }
    match kind {
        "DaemonSet" => Ok(daemon_set(object)),
        "StatefulSet" => Ok(stateful_set(object)),
        _ => deployment(object),
    }
}

fn is_observed(object: &Value) -> bool {
    number(&object["metadata"]["generation"]) <= number(&object["status"]["observedGeneration"])
}

fn daemon_set(set: &Value) -> State {
    if !is_observed(set) {
        return State::Waiting("Waiting for daemon set spec update to be observed...".to_owned());
    }
    let name = text(&set["metadata"]["name"]);
    let waiting =
        |what: String| State::Waiting(format!("Waiting for daemon set {name:?} rollout to finish: {what}..."));
    let status = &set["status"];
    let wanted = number(&status["desiredNumberScheduled"]);
    let updated = number(&status["updatedNumberScheduled"]);
    if updated < wanted {
        return waiting(format!("{updated} out of {wanted} new pods have been updated"));
    }
    let available = number(&status["numberAvailable"]);
    if available < wanted {
        return waiting(format!("{available} of {wanted} updated pods are available"));
    }
    State::Complete(format!("daemon set {name:?} successfully rolled out"))
}

fn stateful_set(set: &Value) -> State {
    let status = &set["status"];
    if number(&status["observedGeneration"]) == 0 || !is_observed(set) {
        return State::Waiting("Waiting for statefulset spec update to be observed...".to_owned());
    }
    let wanted = set["spec"]["replicas"].as_i64().unwrap_or(1);
    let ready = number(&status["readyReplicas"]);
    if ready < wanted {
        return State::Waiting(format!("Waiting for {} pods to be ready...", wanted - ready));
    }
    let updated = number(&status["updatedReplicas"]);
    let rolling = &set["spec"]["updateStrategy"]["rollingUpdate"];
    if rolling.is_object() {
        let above = wanted - number(&rolling["partition"]);
        if updated < above {
            return State::Waiting(format!(
                "Waiting for partitioned roll out to finish: {updated} out of {above} new pods have been updated..."
            ));
        }
        return State::Complete(format!("partitioned roll out complete: {updated} new pods have been updated..."));
    }
    let revision = text(&status["updateRevision"]);
    if status["updateRevision"] != status["currentRevision"] {
        return State::Waiting(format!(
            "waiting for statefulset rolling update to complete {updated} pods at revision {revision}..."
        ));
    }
    let current = number(&status["currentReplicas"]);
    State::Complete(format!("statefulset rolling update complete {current} pods at revision {revision}..."))
}

fn deployment(deployment: &Value) -> Result<State, Error> {
    if !is_observed(deployment) {
        return Ok(State::Waiting("Waiting for deployment spec update to be observed...".to_owned()));
    }
    let name = text(&deployment["metadata"]["name"]);
    let status = &deployment["status"];
    let is_exceeded =
        |condition: &Value| condition["type"] == "Progressing" && condition["reason"] == DEADLINE_EXCEEDED;
    if items(&status["conditions"]).any(is_exceeded) {
        return Err(Error::DeadlineExceeded(name.to_owned()));
    }
    let waiting =
        |what: String| State::Waiting(format!("Waiting for deployment {name:?} rollout to finish: {what}..."));
    let wanted = deployment["spec"]["replicas"].as_i64().unwrap_or(1);
    let updated = number(&status["updatedReplicas"]);
    if updated < wanted {
        return Ok(waiting(format!("{updated} out of {wanted} new replicas have been updated")));
    }
    let total = number(&status["replicas"]);
    if total > updated {
        return Ok(waiting(format!("{} old replicas are pending termination", total - updated)));
    }
    let available = number(&status["availableReplicas"]);
    if available < updated {
        return Ok(waiting(format!("{available} of {updated} updated replicas are available")));
    }
    Ok(State::Complete(format!("deployment {name:?} successfully rolled out")))
}
