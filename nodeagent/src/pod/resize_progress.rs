//! The resizes that the runtime has not applied yet. Until it has, the pod's status shows the old resources. Pure.

use super::state::{Intent, PodState, Run, Running, containers};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PodStatus, ResourceRequirements};
use std::collections::BTreeMap;

/// The pause before a failed resize is tried again.
const RETRY: SignedDuration = SignedDuration::from_secs(5);

/// A request to the runtime.
pub struct Attempt {
    /// The container's index in the pod.
    pub index: usize,
    /// Its id.
    pub id: String,
    /// What it is to have.
    pub resources: Option<ResourceRequirements>,
}

#[derive(Default)]
struct Unfinished {
    /// What the container has.
    applied: Option<ResourceRequirements>,
    is_in_flight: bool,
    /// The last error, and when to try again.
    failure: Option<(String, Timestamp)>,
}

/// Unfinished resizes by container id.
#[derive(Default)]
pub struct ResizeProgress(BTreeMap<String, Unfinished>);

fn running<'a>(state: &'a PodState, id: &str) -> Option<(usize, &'a Running)> {
    state.containers.iter().enumerate().find_map(|(index, container)| match &container.run {
        Run::Running(running) if running.id == id => Some((index, running)),
        _ => None,
    })
}

/// Whether a container is being restarted for a resize. Between its two runs only `was_resizing` tells that from other
/// restarts.
pub fn restarts_for_resize(state: &PodState, was_resizing: bool) -> bool {
    state.intent == Intent::Run
        && containers(&state.pod).zip(&state.containers).any(|((spec, _), container)| match &container.run {
            Run::Running(running) => running.stop.is_some() && running.resources != spec.resources,
            Run::Ended(ended) => was_resizing && ended.replaced,
            Run::Idle | Run::Starting => was_resizing && container.last.as_ref().is_some_and(|last| last.replaced),
        })
}

impl ResizeProgress {
    /// Notes that a container which has `applied` is to be resized.
    pub fn begin(&mut self, id: String, applied: Option<ResourceRequirements>) {
        self.0.entry(id).or_insert(Unfinished { applied, ..Unfinished::default() }).failure = None;
    }

    /// Forgets finished resizes and returns the attempts that are due, at most one at a time for each container.
    pub fn due(&mut self, state: &PodState, now: Timestamp) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        self.0.retain(|id, resize| {
            let Some((index, running)) = running(state, id) else { return false };
            if !resize.is_in_flight && running.resources == resize.applied {
                return false;
            }
            if !resize.is_in_flight && resize.failure.as_ref().is_none_or(|(_, retry_at)| *retry_at <= now) {
                resize.is_in_flight = true;
                attempts.push(Attempt { index, id: id.clone(), resources: running.resources.clone() });
            }
            true
        });
        attempts
    }

    /// Takes the result of an attempt.
    pub fn finish(&mut self, attempt: Attempt, result: Result<(), String>, now: Timestamp) {
        let Some(resize) = self.0.get_mut(&attempt.id) else { return };
        resize.is_in_flight = false;
        resize.failure = result.err().map(|error| (error, now + RETRY));
        if resize.failure.is_none() {
            resize.applied = attempt.resources;
        }
    }

    /// When the next retry is due.
    pub fn retry_at(&self) -> Option<Timestamp> {
        self.0
            .values()
            .filter(|resize| !resize.is_in_flight)
            .filter_map(|resize| Some(resize.failure.as_ref()?.1))
            .min()
    }

    /// `None` if nothing is unfinished; else the last error, if there is one.
    pub fn in_progress(&self) -> Option<Option<String>> {
        (!self.0.is_empty()).then(|| self.0.values().find_map(|resize| Some(resize.failure.as_ref()?.0.clone())))
    }

    /// Puts the applied resources into the container statuses.
    pub fn amend(&self, status: &mut PodStatus) {
        for container in status.init_container_statuses.iter_mut().chain(&mut status.container_statuses).flatten() {
            let id = container.container_id.as_deref().and_then(|id| id.strip_prefix("docker://"));
            if let Some(resize) = id.and_then(|id| self.0.get(id)) {
                container.resources.clone_from(&resize.applied);
            }
        }
    }
}
