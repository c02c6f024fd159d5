//! The resizes that the runtime has not applied yet. Until it has, the pod's status shows the old resources. Pure.

use super::resources::{desired, desired_of_pod, reported};
use super::state::{ContainerState, Intent, PodState, Run, Running, Sandbox, containers};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus, ResourceRequirements};
use std::collections::BTreeMap;

/// The pause before a failed resize is tried again.
const RETRY: SignedDuration = SignedDuration::from_secs(5);

/// A request to the runtime.
pub struct Attempt {
    /// The container's index in the pod and its id; `None` for the pod's cgroup.
    pub container: Option<(usize, String)>,
    /// What its status shows afterwards.
    pub resources: Option<ResourceRequirements>,
}

/// The resize of one cgroup.
#[derive(Default)]
struct Resize {
    /// What the cgroup has.
    applied: Option<ResourceRequirements>,
    /// The spec changed after the last attempt began.
    is_stale: bool,
    is_in_flight: bool,
    /// The last error, and when to try again.
    failure: Option<(String, Timestamp)>,
}

impl Resize {
    fn is_finished(&self) -> bool {
        !self.is_stale && !self.is_in_flight && self.failure.is_none()
    }

    fn invalidate(&mut self) {
        self.is_stale = true;
        self.failure = None;
    }

    /// Whether an attempt starts now.
    fn start(&mut self, now: Timestamp) -> bool {
        let is_due = self.is_stale || self.failure.as_ref().is_some_and(|(_, retry_at)| *retry_at <= now);
        if !is_due || self.is_in_flight {
            return false;
        }
        self.is_stale = false;
        self.is_in_flight = true;
        true
    }
}

/// The resizes of one pod.
pub struct ResizeProgress {
    /// The unfinished ones, by container id.
    containers: BTreeMap<String, Resize>,
    pod: Resize,
    /// The resources that `pod` leads to.
    pod_target: Option<ResourceRequirements>,
}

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
            Run::Running(running) => running.stop.is_some() && running.resources != desired(&state.pod, spec),
            Run::Ended(ended) => was_resizing && ended.replaced,
            Run::Idle | Run::Starting => was_resizing && container.last.as_ref().is_some_and(|last| last.replaced),
        })
}

impl ResizeProgress {
    /// Starts from the pod-level resources that an earlier agent reported.
    pub fn new(pod: &Pod) -> Self {
        let applied = pod.status.as_ref().and_then(|status| status.resources.clone());
        Self { containers: BTreeMap::new(), pod_target: applied.clone(), pod: Resize { applied, ..Resize::default() } }
    }

    /// Notes that a container which has `applied` is to be resized.
    pub fn begin(&mut self, id: String, applied: Option<ResourceRequirements>) {
        self.containers.entry(id).or_insert(Resize { applied, ..Resize::default() }).invalidate();
        self.pod.invalidate();
    }

    /// Forgets finished resizes and returns the attempts that are due, at most one at a time for each cgroup.
    pub fn due(&mut self, state: &PodState, now: Timestamp) -> Vec<Attempt> {
        let mut attempts = Vec::new();
        self.containers.retain(|id, resize| {
            let Some((index, running)) = running(state, id) else { return false };
            if resize.start(now) {
                let declared = containers(&state.pod).nth(index).and_then(|(spec, _)| spec.resources.as_ref());
                let resources = running.resources.as_ref().map(|resources| reported(resources, declared));
                attempts.push(Attempt { container: Some((index, id.clone())), resources });
            }
            !resize.is_finished()
        });
        if state.adopted {
            attempts.extend(self.due_for_pod(state, now));
        }
        attempts
    }

    fn due_for_pod(&mut self, state: &PodState, now: Timestamp) -> Option<Attempt> {
        let target = desired_of_pod(&state.pod);
        if target != self.pod_target {
            self.pod_target = target;
            self.pod.invalidate();
        }
        if !matches!(state.sandbox, Sandbox::Ready(_)) && !state.containers.iter().any(ContainerState::is_live) {
            // The next sandbox or container sets the limits as it starts.
            self.pod = Resize { applied: self.pod_target.clone(), ..Resize::default() };
        }
        // The pod's cgroup can shrink only after those of its containers.
        let is_starting = state.containers.iter().any(|container| matches!(container.run, Run::Starting));
        if !self.containers.is_empty() || is_starting || restarts_for_resize(state, false) {
            // A retry then follows their progress, and needs no timer.
            self.pod.is_stale |= self.pod.failure.take().is_some();
            return None;
        }
        self.pod.start(now).then(|| Attempt { container: None, resources: self.pod_target.clone() })
    }

    fn unfinished(&self) -> impl Iterator<Item = &Resize> {
        self.containers.values().chain([&self.pod]).filter(|resize| !resize.is_finished())
    }

    /// Takes the result of an attempt.
    pub fn finish(&mut self, attempt: Attempt, result: Result<(), String>, now: Timestamp) {
        let resize = match &attempt.container {
            Some((_, id)) => self.containers.get_mut(id),
            None => Some(&mut self.pod),
        };
        let Some(resize) = resize else { return };
        resize.is_in_flight = false;
        resize.failure = result.err().map(|error| (error, now + RETRY));
        if resize.failure.is_none() {
            resize.applied = attempt.resources;
        }
    }

    /// When the next retry is due.
    pub fn retry_at(&self) -> Option<Timestamp> {
        self.unfinished()
            .filter(|resize| !resize.is_in_flight)
            .filter_map(|resize| Some(resize.failure.as_ref()?.1))
            .min()
    }

    /// `None` if nothing is unfinished; else the last error, if there is one.
    pub fn in_progress(&self) -> Option<Option<String>> {
        self.unfinished().next().map(|_| self.unfinished().find_map(|resize| Some(resize.failure.as_ref()?.0.clone())))
    }

    /// Puts the applied resources into the statuses of the pod and its containers.
    pub fn amend(&self, status: &mut PodStatus) {
        status.resources.clone_from(&self.pod.applied);
        status.allocated_resources = self.pod_target.as_ref().and_then(|target| target.requests.clone());
        for container in status.init_container_statuses.iter_mut().chain(&mut status.container_statuses).flatten() {
            let id = container.container_id.as_deref().and_then(|id| id.strip_prefix("docker://"));
            if let Some(resize) = id.and_then(|id| self.containers.get(id)) {
                container.resources.clone_from(&resize.applied);
            }
        }
    }
}
