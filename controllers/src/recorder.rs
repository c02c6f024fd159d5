//! Records the controllers' events through [`kubus_client::events`].

use crate::api::ApiServer;
use crate::object::timestamp;
use crate::plan::{Action, EventDraft, Severity, Target};
use kubus_client::events::{self, Limits, OnFailure, RateLimit, SERIES_WINDOW_SECONDS, Series, Sink, WriteError};
use kubus_proto::kinds::event;
use kubus_proto::{Reason, clock};
use serde_json::json;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::mpsc;

/// The capacity of the queue. Further events are dropped, because a controller must not block on them.
const QUEUE_LIMIT: usize = 4_096;
const LIMITS: Limits = Limits { window_seconds: Some(SERIES_WINDOW_SECONDS), rate_limit: None };
/// Events that a workload gets for each of its pods, with a different message each time.
const PER_POD: [&str; 2] = ["SuccessfulCreate", "SuccessfulDelete"];
/// How many of each one workload gets.
const PER_POD_LIMITS: Limits = Limits { rate_limit: Some(RateLimit { burst: 25, refill_seconds: 60 }), ..LIMITS };

/// Queues events. Clones share the queue.
#[derive(Clone, Debug)]
pub struct Recorder {
    queue: mpsc::Sender<EventDraft>,
    per_pod: Arc<Mutex<events::Correlator<(String, &'static str)>>>,
}

impl Recorder {
    /// Returns a recorder and the receiver to pass to [`write_events`].
    pub fn new() -> (Self, mpsc::Receiver<EventDraft>) {
        let (queue, receiver) = mpsc::channel(QUEUE_LIMIT);
        (Self { queue, per_pod: Arc::new(Mutex::new(events::Correlator::new(PER_POD_LIMITS))) }, receiver)
    }

    /// Queues `event` without blocking.
    pub fn record(&self, event: EventDraft) {
        if PER_POD.contains(&event.reason) {
            let mut per_pod = self.per_pod.lock().unwrap_or_else(PoisonError::into_inner);
            if per_pod.observe(&(event.uid.clone(), event.reason), &event.name, clock::now()).is_none() {
                return;
            }
        }
        if let Err(error) = self.queue.try_send(event) {
            tracing::debug!(%error, "dropped an event");
        }
    }
}

/// Writes events until every recorder is dropped.
pub async fn write_events<A: ApiServer>(api: Arc<A>, queue: mpsc::Receiver<EventDraft>) {
    events::write_all(ApiSink(api), queue).await;
}

/// The fields that make two events the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct EventKey {
    component: &'static str,
    uid: String,
    name: String,
    severity: Severity,
    reason: &'static str,
    message: String,
}

impl EventKey {
    fn of(draft: &EventDraft) -> Self {
        Self {
            component: draft.component,
            uid: draft.uid.clone(),
            name: draft.name.clone(),
            severity: draft.severity,
            reason: draft.reason,
            message: draft.message.clone(),
        }
    }
}

struct ApiSink<A>(Arc<A>);

impl<A: ApiServer> Sink for ApiSink<A> {
    type Draft = EventDraft;
    type Key = EventKey;

    const LIMITS: Limits = LIMITS;
    const ATTEMPTS: u32 = 1;
    const ON_FAILURE: OnFailure = OnFailure::Forget;

    fn identify(draft: &EventDraft) -> (EventKey, &str) {
        (EventKey::of(draft), &draft.name)
    }

    async fn write(&self, draft: &EventDraft, series: &Series) -> Result<(), WriteError> {
        match self.0.write(&action(draft, series)).await {
            Ok(_) => Ok(()),
            Err(error) if error.reason() == Some(Reason::NotFound) => Err(WriteError::NotFound),
            // The request has already been retried until its deadline.
            Err(error) => Err(WriteError::Failed(error.to_string())),
        }
    }
}

/// The create or patch that writes `series`.
fn action(draft: &EventDraft, series: &Series) -> Action {
    let (namespace, name) = (events::namespace(&draft.namespace).to_owned(), series.name.clone());
    if series.is_repeat() {
        let target = Target { row: &event::ROW, namespace, name, uid: String::new(), resource_version: None };
        return Action::Patch { target, subresource: "", patch: series.patch() };
    }
    let object = json!({
        "apiVersion": "v1", "kind": "Event",
        "metadata": {"name": name, "namespace": namespace},
        "involvedObject": {
            "apiVersion": draft.api_version, "kind": draft.kind, "namespace": draft.namespace,
            "name": draft.name, "uid": draft.uid, "resourceVersion": draft.resource_version,
        },
        "reason": draft.reason, "message": draft.message,
        "type": match draft.severity { Severity::Normal => "Normal", Severity::Warning => "Warning" },
        "source": {"component": draft.component},
        "reportingComponent": draft.component, "reportingInstance": "",
        "firstTimestamp": timestamp(series.first), "lastTimestamp": timestamp(series.last), "count": series.count,
    });
    Action::Create { row: &event::ROW, namespace, name, object }
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    fn draft(message: &str) -> EventDraft {
        EventDraft {
            component: "replicaset-controller",
            api_version: "apps/v1".into(),
            kind: "ReplicaSet",
            namespace: "ns".into(),
            name: "web".into(),
            uid: "u".into(),
            resource_version: "1".into(),
            severity: Severity::Normal,
            reason: "SuccessfulCreate",
            message: message.into(),
        }
    }

    fn decide(correlator: &mut events::Correlator<EventKey>, now: Timestamp, draft: &EventDraft) -> Action {
        let series = correlator.observe(&EventKey::of(draft), &draft.name, now).expect("no rate limit");
        action(draft, &series)
    }

    #[test]
    fn repetitions_count_up_within_ten_minutes() {
        let mut correlator = events::Correlator::new(LIMITS);
        let at = |s| Timestamp::from_second(s).expect("time");
        let Action::Create { name, object, .. } = decide(&mut correlator, at(0), &draft("a")) else {
            panic!("the first is new");
        };
        assert_eq!(object["involvedObject"]["kind"], "ReplicaSet");
        let Action::Patch { target, patch, .. } = decide(&mut correlator, at(60), &draft("a")) else {
            panic!("the second counts");
        };
        assert_eq!((target.name, &patch["count"]), (name, &json!(2)));
        assert!(matches!(decide(&mut correlator, at(60), &draft("b")), Action::Create { .. }), "another message");
        assert!(matches!(decide(&mut correlator, at(661), &draft("a")), Action::Create { .. }), "too late");
        correlator.forget(&EventKey::of(&draft("a")));
        assert!(matches!(decide(&mut correlator, at(662), &draft("a")), Action::Create { .. }), "forgotten");
    }

    #[test]
    fn large_workload_gets_25_creation_events_and_all_others() {
        let (recorder, queue) = Recorder::new();
        (0..100).for_each(|pod| recorder.record(draft(&format!("Created pod: web-{pod}"))));
        assert_eq!(queue.len(), 25);
        recorder.record(EventDraft { uid: "other".into(), ..draft("") });
        recorder.record(EventDraft { reason: "SuccessfulDelete", ..draft("") });
        (0..30).for_each(|_| recorder.record(EventDraft { reason: "FailedCreate", ..draft("") }));
        assert_eq!(queue.len(), 57);
    }
}
