//! The part of a pod's task that applies resizes and reports their progress.

use super::{Task, instant};
use crate::pod::perform;
use crate::pod::resize_progress::restarts_for_resize;
use crate::pod::status::{RESIZE_IN_PROGRESS, condition, status};
use futures::FutureExt;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodStatus;
use kubus_proto::pod_resources::RESIZE_PENDING;

impl Task {
    /// Starts the resizes that are due.
    pub(super) fn resize(&mut self, now: Timestamp) {
        for attempt in self.resizes.due(&self.state, now) {
            let (context, pod) = (self.context.clone(), self.state.pod.clone());
            let resized = async move {
                let result = match &attempt.container {
                    Some((index, id)) => perform::resize(&context, &pod, *index, id).await,
                    None => perform::limit_pod(&context, &pod).await,
                };
                (attempt, result)
            };
            self.resizing.push(resized.boxed());
        }
        let retry = self.resizes.retry_at().map(|at| instant(at, now));
        self.wake = self.wake.into_iter().chain(retry).min();
    }

    /// The status of the state, with what only this task knows.
    pub(super) fn next_status(&self, now: Timestamp) -> PodStatus {
        let mut next = status(&self.state, &self.status, &self.context.node.host_ip, now);
        self.identities.report(&mut next, &self.status);
        self.resizes.amend(&mut next);
        crate::pod::volumes::report_mounts(&self.state.pod, &mut next, self.context.runtime.has_recursive_read_only());
        let pending = self.context.allocations().pending(self.state.uid());
        let pending = pending.map(|pending| (RESIZE_PENDING, (true, Some(pending.reason), Some(pending.message))));
        let was_resizing = self.status.conditions.iter().flatten().any(|c| c.type_ == RESIZE_IN_PROGRESS);
        let in_progress = self.resizes.in_progress().or(restarts_for_resize(&self.state, was_resizing).then_some(None));
        let in_progress = in_progress.map(|error| (RESIZE_IN_PROGRESS, (true, error.as_ref().map(|_| "Error"), error)));
        let conditions = next.conditions.get_or_insert_default();
        for (kind, verdict) in pending.into_iter().chain(in_progress) {
            conditions.push(condition(kind, verdict, &self.status, &self.state, now));
        }
        let blocked = conditions.iter_mut().find(|c| c.type_ == "PodReadyToStartContainers" && c.status == "False");
        if let Some((blocked, refusal)) = blocked.zip(self.refusal.clone()) {
            (blocked.reason, blocked.message) = (Some("UnsupportedField".to_owned()), Some(refusal));
        }
        next
    }
}
