//! `kubus rollout status`.

use super::undone;
use crate::context::Context;
use crate::error::{CliError, Result};
use crate::fail;
use crate::selection::Selected;
use crate::watching::wait_until;
use kubus_proto::KindRow;
use kubus_proto::rollout::{self, State};
use serde_json::Value;
use std::time::Duration;

const TIMED_OUT: &str = "timed out waiting for the condition";

/// Prints each new state of the rollout until it finishes. Fails if a guard has taken the release back.
pub(super) async fn run(
    selected: &Selected,
    watch: bool,
    timeout: Option<Duration>,
    revision: u64,
    context: &Context,
) -> Result<()> {
    if revision > 0 && selected.row.kind != "Deployment" {
        context.console.error_line("Warning: --revision has no effect: only a Deployment's revision can be pinned");
    }
    let progress =
        |row: &KindRow, object: &Value| check_revision(row, object, revision).and_then(|()| progress(row, object));
    if !watch {
        undone::check(selected, context).await?;
        context.console.line(&progress(selected.row, &selected.object)?.0);
        return Ok(());
    }
    let following = async {
        let mut last = String::new();
        let mut generation = selected.object["metadata"]["generation"].clone();
        let mut is_done = false;
        while !is_done {
            undone::check(selected, context).await?;
            wait_until(context, selected.row, selected.namespace(), selected.name(), None, TIMED_OUT, |object| {
                let Some(object) = object else { fail!("object has been deleted") };
                // The new spec may be a guard's undo, whose rollout must not pass for that of the release.
                if object["metadata"]["generation"] != generation {
                    generation = object["metadata"]["generation"].clone();
                    return Ok(true);
                }
                let text;
                (text, is_done) = progress(selected.row, object)?;
                if text != last {
                    context.console.line(&text);
                    last = text;
                }
                Ok(is_done)
            })
            .await?;
        }
        Ok(())
    };
    match timeout.filter(|timeout| !timeout.is_zero()) {
        Some(timeout) => tokio::time::timeout(timeout, following).await.map_err(|_| CliError::message(TIMED_OUT))?,
        None => following.await,
    }
}

/// Fails if a Deployment's latest revision is not the `pinned` one.
fn check_revision(row: &KindRow, object: &Value, pinned: u64) -> Result<()> {
    let running = object["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str().unwrap_or("0");
    if pinned > 0 && row.kind == "Deployment" && running != pinned.to_string() {
        fail!("desired revision ({pinned}) is different from the running revision ({running})");
    }
    Ok(())
}

fn progress(row: &KindRow, object: &Value) -> Result<(String, bool)> {
    match rollout::state(row.kind, object) {
        Ok(State::Waiting(line)) => Ok((line, false)),
        Ok(State::Complete(line)) => Ok((line, true)),
        Err(error) => Err(CliError::message(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kubus_proto::kinds::{daemon_set, deployment, stateful_set};
    use serde_json::json;

    #[test]
    fn states_are_told_in_kubectls_words() {
        let object = |generation: i64, updated: i64, total: i64, available: i64| {
            json!({"metadata": {"name": "web", "generation": generation}, "spec": {"replicas": 3}, "status": {
                "observedGeneration": 1, "updatedReplicas": updated, "replicas": total, "availableReplicas": available}})
        };
        for (object, expected) in [
            (object(2, 0, 0, 0), ("Waiting for deployment spec update to be observed...", false)),
            (
                object(1, 1, 3, 3),
                (
                    "Waiting for deployment \"web\" rollout to finish: 1 out of 3 new replicas have been updated...",
                    false,
                ),
            ),
            (
                object(1, 3, 4, 3),
                ("Waiting for deployment \"web\" rollout to finish: 1 old replicas are pending termination...", false),
            ),
            (
                object(1, 3, 3, 2),
                ("Waiting for deployment \"web\" rollout to finish: 2 of 3 updated replicas are available...", false),
            ),
            (object(1, 3, 3, 3), ("deployment \"web\" successfully rolled out", true)),
        ] {
            let (text, done) = progress(&deployment::ROW, &object).expect("progress");
            assert_eq!((text.as_str(), done), expected);
        }
        let mut late = object(1, 1, 3, 3);
        late["status"]["conditions"] = json!([{"type": "Progressing", "reason": "ProgressDeadlineExceeded"}]);
        assert!(progress(&deployment::ROW, &late).is_err());
    }

    #[test]
    fn other_sets_have_words_of_their_own() {
        let daemon = |updated: i64, available: i64| {
            json!({"metadata": {"name": "d", "generation": 1}, "status": {"observedGeneration": 1,
                "desiredNumberScheduled": 2, "updatedNumberScheduled": updated, "numberAvailable": available}})
        };
        let stateful = |ready: i64, updated: i64, rolling: Value| {
            json!({"metadata": {"name": "s", "generation": 1}, "spec": {"replicas": 3, "updateStrategy": {
                "type": "RollingUpdate", "rollingUpdate": rolling}}, "status": {"observedGeneration": 1,
                "readyReplicas": ready, "updatedReplicas": updated, "currentReplicas": 3, "currentRevision": "s-1",
                "updateRevision": "s-1"}})
        };
        for (row, object, text, done) in [
            (
                &daemon_set::ROW,
                daemon(1, 2),
                "Waiting for daemon set \"d\" rollout to finish: 1 out of 2 new pods have been updated...",
                false,
            ),
            (
                &daemon_set::ROW,
                daemon(2, 1),
                "Waiting for daemon set \"d\" rollout to finish: 1 of 2 updated pods are available...",
                false,
            ),
            (&daemon_set::ROW, daemon(2, 2), "daemon set \"d\" successfully rolled out", true),
            (&stateful_set::ROW, stateful(1, 0, json!(null)), "Waiting for 2 pods to be ready...", false),
            (
                &stateful_set::ROW,
                stateful(3, 1, json!({"partition": 1})),
                "Waiting for partitioned roll out to finish: 1 out of 2 new pods have been updated...",
                false,
            ),
            (
                &stateful_set::ROW,
                stateful(3, 2, json!({"partition": 1})),
                "partitioned roll out complete: 2 new pods have been updated...",
                true,
            ),
            (
                &stateful_set::ROW,
                stateful(3, 3, json!(null)),
                "statefulset rolling update complete 3 pods at revision s-1...",
                true,
            ),
        ] {
            assert_eq!(progress(row, &object).expect("progress"), (text.to_owned(), done));
        }
        let by_hand = json!({"spec": {"updateStrategy": {"type": "OnDelete"}}});
        assert!(progress(&daemon_set::ROW, &by_hand).is_err());
    }
}
