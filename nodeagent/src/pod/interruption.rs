//! Many programs exit with 0 on SIGTERM. If that signal was not the agent's, as when Docker restarts, the exit must not
//! count as finished work. It is reported as that of a program which the signal has killed, so restart policies, init
//! containers and Jobs need no rule of their own.

use super::context::Context;
use super::perform::pod_directory;
use super::restart;
use super::state::{Ended, Intent, PodState, Role, Sandbox, containers, spec};
use crate::record_file;
use crate::runtime::{Exit, Interruption, Observed, RunState, RuntimeError};
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kubus_proto::pod::statuses;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const REASON: &str = "Interrupted";
const MESSAGE: &str =
    "The container exited with 0 after a stop signal, as from a restart of Docker, so its work may be unfinished";
/// The exit code of a process that SIGTERM has killed.
const TERMINATED: i32 = 143;
/// The delay before an unreachable runtime is asked again.
const RETRY: Duration = Duration::from_secs(1);

/// The runtime's evidence goes with the sandbox, possibly before the API has the status. This is for the next agent.
#[derive(Serialize, Deserialize)]
struct Record {
    id: String,
    interruption: Interruption,
}

/// What has interrupted a container whose exit would otherwise count as finished work. It waits for the runtime.
pub(super) async fn find(context: &Context, pod: &Pod, observed: &Observed) -> Option<Interruption> {
    if !is_new_success(pod, observed) {
        return None;
    }
    let directory = pod_directory(context, pod);
    let file = directory.join(format!("interrupted-{}.json", observed.name));
    if let Ok(Some(Record { id, interruption })) = record_file::read(&file)
        && id == observed.id
    {
        return Some(interruption);
    }
    let interruption = loop {
        match context.runtime.interruption(&observed.id).await {
            Ok(found) => break found?,
            Err(RuntimeError::NotFound(_)) => return None,
            Err(error) => {
                tracing::warn!(id = observed.id, %error, "cannot tell whether a container was interrupted; retrying");
                tokio::time::sleep(RETRY).await;
            }
        }
    };
    // Only the volume setup may create the directory, since it records the layout then.
    if directory.exists()
        && let Err(error) = record_file::write(&file, &Record { id: observed.id.clone(), interruption })
    {
        tracing::warn!(%error, "cannot record that a container was interrupted");
    }
    Some(interruption)
}

/// Whether the container has exited with 0, may not run again after that, and the API does not have that exit yet.
fn is_new_success(pod: &Pod, observed: &Observed) -> bool {
    let Some((container, role)) = containers(pod).find(|(container, _)| container.name == observed.name) else {
        return false;
    };
    let policy = container.restart_policy.as_deref().or(spec(pod).restart_policy.as_deref());
    let is_reported = |status: &ContainerStatus| {
        let terminated = status.state.as_ref().and_then(|state| state.terminated.as_ref());
        terminated.is_some_and(|terminated| terminated.exit_code == 0)
            && status.container_id.as_ref().is_some_and(|id| id.ends_with(&observed.id))
    };
    matches!(observed.state, RunState::Exited(Exit { code: 0, .. }))
        && (role == Role::Init || matches!(policy, Some("Never" | "OnFailure")))
        && pod.metadata.deletion_timestamp.is_none()
        && !statuses(pod).any(is_reported)
}

/// How a container's exit counts. `is_stopping` says that this agent had begun to stop the container.
pub(super) fn judge(
    state: &PodState,
    index: usize,
    ended: Ended,
    interruption: Option<Interruption>,
    is_stopping: bool,
) -> Ended {
    let is_foreign = match interruption {
        None => false,
        Some(Interruption::Shutdown) => true,
        // When a sandbox dies, the agent only passes the interruption on.
        Some(Interruption::Signal) => !is_stopping || matches!(state.sandbox, Sandbox::Dead { .. }),
    };
    if !is_foreign || ended.exit.code != 0 || state.intent != Intent::Run || restart::restarts(state, index, &ended) {
        return ended;
    }
    let exit = Exit { code: TERMINATED, ..ended.exit };
    Ended { exit, reason: REASON.to_owned(), message: MESSAGE.to_owned(), ..ended }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::{ImageInfo, Owner};
    use serde_json::json;

    #[test]
    fn only_an_unreported_success_of_finite_work_is_checked() {
        for (policy, name, code, reported_code, expected) in [
            ("Never", "app", 0, None, true),
            ("OnFailure", "app", 0, Some(TERMINATED), true),
            ("Always", "init", 0, None, true),
            ("Always", "app", 0, None, false),
            ("Never", "app", 1, None, false),
            ("Never", "app", 0, Some(0), false),
        ] {
            let terminated = reported_code.map(|code| json!({"exitCode": code}));
            let status = json!({"name": name, "containerID": "docker://id", "state": {"terminated": terminated}});
            let pod = json!({"status": {"containerStatuses": [status]},
                "spec": {"restartPolicy": policy, "initContainers": [{"name": "init"}], "containers": [{"name": "app"}]}});
            let finished_at = jiff::Timestamp::UNIX_EPOCH;
            let observed = Observed {
                id: "id".to_owned(),
                owner: Owner::default(),
                name: name.to_owned(),
                attempt: 0,
                state: RunState::Exited(Exit { code, oom: false, error: String::new(), started_at: None, finished_at }),
                ip: String::new(),
                ipv6: String::new(),
                image: ImageInfo::default(),
                hash: String::new(),
            };
            let found = is_new_success(&serde_json::from_value(pod).expect("a pod"), &observed);
            assert_eq!(found, expected, "{policy} {name} {code} {reported_code:?}");
        }
    }
}
