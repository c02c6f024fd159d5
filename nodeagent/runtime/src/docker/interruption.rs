//! Finds out whether a container exited because it was told to stop. Docker does not record that with the container.
//!
//! The daemon's recent events show the signals that it has sent, but a restart forgets them. A daemon that shuts down
//! sends SIGTERM to all containers at once, and nothing else makes a sandbox exit with 0. That evidence lasts.

use super::{DockerRuntime, failure, listing};
use crate::{Exit, Interruption, RunState, RuntimeError};
use bollard::Docker;
use bollard::query_parameters::EventsOptions;
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use std::collections::HashMap;
use std::time::Duration;

/// SIGINT, SIGQUIT and SIGTERM, as events name them. Others usually ask a program to reload.
const STOP_SIGNALS: [&str; 3] = ["2", "3", "15"];
/// A daemon whose clock is behind keeps the list of past events open.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(5);
/// How much earlier than its sandbox a container may exit in a shutdown. The daemon starts a process for each signal,
/// so the time grows with the number of containers.
const SPREAD: SignedDuration = SignedDuration::from_secs(2);
const SPREAD_PER_CONTAINER: SignedDuration = SignedDuration::from_millis(50);

pub(super) async fn find(runtime: &DockerRuntime, id: &str) -> Result<Option<Interruption>, RuntimeError> {
    let docker = &runtime.docker;
    let details = docker.inspect_container(id, None).await.map_err(|error| failure(id, error))?;
    let network = details.host_config.as_ref().and_then(|config| config.network_mode.clone()).unwrap_or_default();
    let observed = listing::observed(details);
    let RunState::Exited(exit) = &observed.state else { return Ok(None) };
    // First, so that the next request fails if the daemon has gone away during this one.
    let signals = signals(docker, id, exit).await;
    if let Some(sandbox) = network.strip_prefix("container:")
        && let Some(sandbox) = exit_of(docker, sandbox).await?
        && is_shutdown(exit, &sandbox, listing::list(runtime).await?.len())
    {
        return Ok(Some(Interruption::Shutdown));
    }
    let has_own_signal = !observed.image.stop_signal.is_empty();
    let is_stop = |signal: &String| has_own_signal || STOP_SIGNALS.contains(&signal.as_str());
    Ok(signals.iter().any(is_stop).then_some(Interruption::Signal))
}

/// `None` if the container runs or is gone.
async fn exit_of(docker: &Docker, id: &str) -> Result<Option<Exit>, RuntimeError> {
    match listing::inspect(docker, id).await.map(|observed| observed.state) {
        Ok(RunState::Exited(exit)) => Ok(Some(exit)),
        Ok(RunState::Created | RunState::Running { .. }) | Err(RuntimeError::NotFound(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The numbers of the signals that the daemon remembers having sent to the container.
async fn signals(docker: &Docker, id: &str, exit: &Exit) -> Vec<String> {
    let filters = [("container", id), ("event", "kill")];
    let filters = HashMap::from(filters.map(|(key, value)| (key.to_owned(), vec![value.to_owned()])));
    let until = Timestamp::now().max(exit.finished_at);
    let until = format!("{}.{:09}", until.as_second(), until.subsec_nanosecond());
    let options = EventsOptions { filters: Some(filters), since: Some("1".to_owned()), until: Some(until) };
    docker
        .events(Some(options))
        .take_until(tokio::time::sleep(EVENTS_TIMEOUT))
        .take_while(|event| std::future::ready(event.is_ok()))
        .filter_map(|event| std::future::ready(event.ok().and_then(|event| event.actor?.attributes?.remove("signal"))))
        .collect()
        .await
}

/// Whether a container was still running when its sandbox was told to stop, as far as their exits show.
fn is_shutdown(container: &Exit, sandbox: &Exit, container_count: usize) -> bool {
    let spread = SPREAD + SPREAD_PER_CONTAINER.saturating_mul(container_count.try_into().unwrap_or(i32::MAX));
    sandbox.code == 0 && sandbox.finished_at.duration_since(container.finished_at) <= spread
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shutdown_interrupts_only_the_containers_that_it_found_running() {
        let exit = |code, second| {
            let finished_at = Timestamp::from_second(second).expect("a time");
            Exit { code, oom: false, error: String::new(), started_at: None, finished_at }
        };
        for (container_s, sandbox_code, container_count, expected) in [
            (100, 0, 2, true),
            (109, 0, 2, true),
            (99, 0, 2, true),
            (95, 0, 2, false),
            (95, 0, 200, true),
            (100, 137, 2, false),
        ] {
            let found = is_shutdown(&exit(0, container_s), &exit(sandbox_code, 100), container_count);
            assert_eq!(found, expected, "{container_s} {sandbox_code} {container_count}");
        }
    }
}
