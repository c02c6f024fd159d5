//! Records an event when a problem appears that the controller manager cannot see, such as a bad Secret.

use crate::rules::Problem;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use kubus_client::events::{Limits, OnFailure, SERIES_WINDOW_SECONDS, Series, Sink, WriteError, write_all};
use kubus_client::{Api, Bus, Patch};
use kubus_proto::Reason;
use kubus_proto::ingress::{HOST_SHARED, REASONS, RESOLVED};
use serde::de::IgnoredAny;
use std::collections::BTreeSet;
use tokio::sync::mpsc;

/// Events that wait to be written. Further ones are queued after the next change.
const QUEUE_LIMIT: usize = 1_024;

pub struct Reporter {
    queue: mpsc::Sender<Problem>,
    reported: BTreeSet<Problem>,
}

/// Returns the reporter, and the future that writes its events.
pub fn start(bus: Bus) -> (Reporter, impl Future<Output = ()>) {
    let (queue, problems) = mpsc::channel(QUEUE_LIMIT);
    (Reporter { queue, reported: BTreeSet::new() }, write_all(Writer(bus), problems))
}

impl Reporter {
    /// Takes all current problems, and reports the new ones and the conflicts that have ended.
    pub fn update(&mut self, mut problems: BTreeSet<Problem>) {
        for ended in self.reported.difference(&problems).filter(|problem| REASONS.contains(&problem.reason)) {
            _ = self.queue.try_send(Problem { reason: RESOLVED, ..ended.clone() });
        }
        problems.retain(|problem| self.reported.contains(problem) || self.queue.try_send(problem.clone()).is_ok());
        self.reported = problems;
    }

    /// Reports the conflicts again. `kubus why` ignores old events, since a controller that stops resolves none.
    pub fn repeat(&self) {
        for problem in
            self.reported.iter().filter(|problem| REASONS.contains(&problem.reason) && problem.reason != HOST_SHARED)
        {
            _ = self.queue.try_send(problem.clone());
        }
    }
}

struct Writer(Bus);

impl Sink for Writer {
    type Draft = Problem;
    type Key = Problem;

    const LIMITS: Limits = Limits { window_seconds: Some(SERIES_WINDOW_SECONDS), rate_limit: None };
    const ATTEMPTS: u32 = 1;
    const ON_FAILURE: OnFailure = OnFailure::Forget;

    fn identify(problem: &Problem) -> (Problem, &str) {
        (problem.clone(), &problem.subject.key.1)
    }

    async fn write(&self, problem: &Problem, series: &Series) -> Result<(), WriteError> {
        let Problem { subject, reason, message } = problem.clone();
        let (namespace, name) = subject.key.clone();
        let is_warning = ![RESOLVED, HOST_SHARED].contains(&reason);
        if is_warning && !series.is_repeat() {
            tracing::warn!(namespace, ingress = name, reason, "{message}");
        }
        let events = Api::<Event>::namespaced(&self.0, &namespace).cast::<IgnoredAny>();
        let group = if subject.kind == "Ingress" { "networking.k8s.io" } else { kubus_proto::gateway_api::GROUP };
        let about = ObjectReference {
            api_version: Some(format!("{group}/v1")),
            kind: Some(subject.kind.to_owned()),
            namespace: Some(namespace),
            name: Some(name),
            uid: subject.uid.clone(),
            ..Default::default()
        };
        let written = if series.is_repeat() {
            events.patch(&series.name, Patch::Merge(&series.patch())).await
        } else {
            let event = Event {
                type_: Some(if is_warning { "Warning" } else { "Normal" }.to_owned()),
                reason: Some(reason.to_owned()),
                message: Some(message),
                source: Some(EventSource { component: Some("ingress-controller".to_owned()), host: None }),
                ..series.event(about)
            };
            events.create(&event).await
        };
        match written {
            Ok(_) => Ok(()),
            Err(error) if error.reason() == Some(Reason::NotFound) => Err(WriteError::NotFound),
            Err(error) => Err(WriteError::Failed(error.to_string())),
        }
    }
}
