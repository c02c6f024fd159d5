//! Builds the scheduler's events. [`kubus_client::events`] aggregates and rate-limits repeated failures.

use crate::pod::PodInfo;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use kubus_client::events::{Correlator, Limits, RateLimit, SERIES_WINDOW_SECONDS, Series};
use std::sync::Arc;

/// A pod can stay unschedulable indefinitely, so its events get client-go's default rate limit.
const LIMITS: Limits = Limits {
    window_seconds: Some(SERIES_WINDOW_SECONDS),
    rate_limit: Some(RateLimit { burst: 25, refill_seconds: 300 }),
};

/// What happened to a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// It was bound.
    Scheduled,
    /// It could not be scheduled or bound.
    FailedScheduling,
    /// It was preempted.
    Preempted,
}

impl EventKind {
    /// The reason, type and action, as in kube-scheduler.
    fn fields(self) -> (&'static str, &'static str, &'static str) {
        match self {
            EventKind::Scheduled => ("Scheduled", "Normal", "Binding"),
            EventKind::FailedScheduling => ("FailedScheduling", "Warning", "Scheduling"),
            EventKind::Preempted => ("Preempted", "Normal", "Preempting"),
        }
    }
}

/// One event to write.
#[derive(Clone, Debug)]
pub struct EventWrite {
    /// The whole event.
    pub event: Event,
    /// Whether the Event object should already exist with a lower count.
    pub repeated: bool,
}

/// Turns scheduling results into events.
#[derive(Debug)]
pub struct Recorder {
    instance: String,
    /// FailedScheduling events by pod uid and message. The other kinds occur once per pod.
    correlator: Correlator<(Arc<str>, String)>,
}

impl Recorder {
    /// Creates a recorder for the replica named `instance`.
    pub fn new(instance: &str) -> Self {
        Self { instance: instance.to_owned(), correlator: Correlator::new(LIMITS) }
    }

    /// Returns the event to write about `pod`, or `None` if it is rate-limited.
    pub fn record(&mut self, pod: &PodInfo, kind: EventKind, message: String, now: Timestamp) -> Option<EventWrite> {
        let series = match kind {
            EventKind::FailedScheduling => {
                self.correlator.observe(&(pod.uid.clone(), message.clone()), &pod.name, now)?
            }
            EventKind::Scheduled | EventKind::Preempted => Series::new(&pod.name, now),
        };
        let (reason, type_, action) = kind.fields();
        let text = |text: &str| Some(text.to_owned());
        let event = Event {
            reason: text(reason),
            type_: text(type_),
            action: text(action),
            message: Some(message),
            source: Some(EventSource { component: text(&pod.scheduler), ..EventSource::default() }),
            reporting_component: text(&pod.scheduler),
            reporting_instance: Some(format!("{}-{}", pod.scheduler, self.instance)),
            ..series.event(reference(pod))
        };
        Some(EventWrite { event, repeated: series.is_repeat() })
    }
}

/// The reference to a pod in an event.
pub fn reference(pod: &PodInfo) -> ObjectReference {
    let text = |text: &str| Some(text.to_owned());
    ObjectReference {
        api_version: text("v1"),
        kind: text("Pod"),
        namespace: text(&pod.traits.namespace),
        name: text(&pod.name),
        uid: text(&pod.uid),
        resource_version: text(&pod.resource_version).filter(|version| !version.is_empty()),
        ..ObjectReference::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::pod;
    use kubus_client::events::SERIES_LIMIT;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(1_800_000_000 + second).expect("time")
    }

    #[test]
    fn a_repeated_refusal_is_one_event_that_counts() {
        let mut recorder = Recorder::new("scheduler-1");
        let web = pod("web").info();
        let mut refuse = |message: &str, second| {
            let write =
                recorder.record(&web, EventKind::FailedScheduling, message.to_owned(), at(second)).expect("written");
            (write.repeated, write.event.count, write.event.metadata.name.expect("name"))
        };
        let (repeated, count, name) = refuse("no room", 0);
        assert_eq!((repeated, count), (false, Some(1)));
        assert!(name.starts_with("web."));
        assert_eq!(refuse("no room", 5), (true, Some(2), name.clone()));
        assert_eq!(refuse("no room", 10), (true, Some(3), name.clone()));
        let other = refuse("no label", 10);
        assert!((other.0, other.1) == (false, Some(1)) && other.2 != name, "another message is another event");
        let late = refuse("no room", 1_000);
        assert!((late.0, late.1) == (false, Some(1)) && late.2 != name, "an old series is over");
    }

    #[test]
    fn events_carry_what_kubernetes_does() {
        let mut recorder = Recorder::new("scheduler-1");
        let message = "Successfully assigned default/web to n1".to_owned();
        let event = recorder.record(&pod("web").info(), EventKind::Scheduled, message, at(0)).expect("written").event;
        let event = serde_json::to_value(event).expect("json");
        assert_eq!(event["involvedObject"]["kind"], "Pod");
        assert_eq!(event["involvedObject"]["uid"], "uid-web");
        for (field, expected) in [("reason", "Scheduled"), ("type", "Normal"), ("action", "Binding")] {
            assert_eq!(event[field], expected);
        }
        assert_eq!(event["source"]["component"], "default-scheduler");
        assert_eq!(event["reportingComponent"], "default-scheduler");
        assert_eq!(event["reportingInstance"], "default-scheduler-scheduler-1");
        assert_eq!(event["firstTimestamp"], event["lastTimestamp"]);
        assert!(recorder.correlator.series_count() == 0, "what happens once is not remembered");
    }

    #[test]
    fn a_refusal_that_never_ends_is_written_ever_less_often() {
        let mut recorder = Recorder::new("scheduler-1");
        let web = pod("web").info();
        let mut written = Vec::new();
        for second in (0..3_000).step_by(10) {
            let write = recorder.record(&web, EventKind::FailedScheduling, "no room".to_owned(), at(second));
            written.extend(write.and_then(|w| w.event.count));
        }
        let burst: Vec<i32> = (1..=25).collect();
        assert_eq!(written[..25], burst);
        assert_eq!(written[25..], [31, 61, 91, 121, 151, 181, 211, 241, 271], "the count goes on meanwhile");
    }

    #[test]
    fn memory_is_bounded() {
        let mut recorder = Recorder::new("scheduler-1");
        let web = pod("web").info();
        for i in 0..SERIES_LIMIT + 10 {
            recorder.record(&web, EventKind::FailedScheduling, format!("reason {i}"), at(0));
        }
        assert_eq!(recorder.correlator.series_count(), SERIES_LIMIT);
    }
}
