//! The Events of Problem objects. They are in the namespace `default`, whose users may not see other namespaces'
//! problems, so they name no object and no cause.

use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use kubus_api::problems::{Problem, ProblemSpec, Severity};
use kubus_api::{API_VERSION, Kind};
use kubus_client::events::{self, Limits, OnFailure, Series, Sink, WriteError};
use kubus_client::{Api, Bus, BusError};
use serde::de::IgnoredAny;

/// The most Events that wait to be written. More are dropped, because a notification must not wait for them.
pub const EVENTS_LIMIT: usize = 512;
const COMPONENT: &str = "problem-controller";

/// A problem has been opened or resolved.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transition {
    id: String,
    uid: String,
    pub reason: &'static str,
    is_warning: bool,
}

impl Transition {
    pub fn between(before: Option<&Problem>, after: &Problem, uid: String) -> Option<Self> {
        (before.map(Problem::is_open) != Some(after.is_open())).then(|| Self {
            id: after.id.clone(),
            uid,
            reason: if after.is_open() { "Opened" } else { "Resolved" },
            is_warning: after.is_open() && after.severity > Severity::Info,
        })
    }

    fn to_event(&self, series: &Series) -> Event {
        let object = ObjectReference {
            api_version: Some(API_VERSION.to_owned()),
            kind: Some(ProblemSpec::KIND.to_owned()),
            name: Some(self.id.clone()),
            uid: Some(self.uid.clone()),
            ..ObjectReference::default()
        };
        Event {
            type_: Some(if self.is_warning { "Warning" } else { "Normal" }.to_owned()),
            reason: Some(self.reason.to_owned()),
            message: Some(format!("The problem was {}; see: kubus problems {}", self.reason.to_lowercase(), self.id)),
            source: Some(EventSource { component: Some(COMPONENT.to_owned()), host: None }),
            ..series.event(object)
        }
    }
}

pub struct EventSink(pub Bus);

impl Sink for EventSink {
    type Draft = Transition;
    type Key = Transition;

    const LIMITS: Limits = Limits { window_seconds: None, rate_limit: None };
    const ATTEMPTS: u32 = 3;
    const ON_FAILURE: OnFailure = OnFailure::Forget;

    fn identify(draft: &Transition) -> (Transition, &str) {
        (draft.clone(), &draft.id)
    }

    async fn write(&self, draft: &Transition, series: &Series) -> Result<(), WriteError> {
        let api = Api::<Event>::namespaced(&self.0, events::namespace("")).cast::<IgnoredAny>();
        match api.create(&draft.to_event(series)).await {
            Ok(_) => Ok(()),
            Err(BusError::Api(error)) => Err(WriteError::Failed(error.to_string())),
            Err(error) => Err(WriteError::Unavailable(error.to_string())),
        }
    }
}
